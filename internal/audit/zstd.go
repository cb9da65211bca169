package audit

import (
	"fmt"

	"github.com/klauspost/compress/zstd"
)

// maxSegment bounds the memory for reading a segment. One revision can exceed segmentBytes; the
// proposer keeps it below this limit.
const maxSegment = 1 << 30

// Compress compresses lines for a file or another node.
func Compress(lines []byte) []byte {
	encoder, err := zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1))
	if err != nil {
		panic(err) // cannot happen with constant options
	}
	return encoder.EncodeAll(lines, nil)
}

// Decompress is the inverse of Compress.
func Decompress(data []byte) ([]byte, error) {
	decoder, err := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxMemory(maxSegment))
	if err != nil {
		panic(err) // cannot happen with constant options
	}
	defer decoder.Close()
	lines, err := decoder.DecodeAll(data, nil)
	if err != nil {
		return nil, fmt.Errorf("decompress the audit trail: %w", err)
	}
	return lines, nil
}
