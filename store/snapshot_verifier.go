package store

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
)

// maxFormatLine limits the length of the first line of a snapshot, in bytes.
const maxFormatLine = 64

// A SnapshotVerifier is an io.Writer that verifies the checksums of the snapshot written to it. It does not
// decompress the sections, so it is fast and needs almost no memory. The zero value is ready for use. It is
// not safe for concurrent use.
type SnapshotVerifier struct {
	// head collects the format line, and then the frame header of each section.
	head      []byte
	hasFormat bool
	// remaining is the number of payload bytes still expected in the current section.
	remaining int
	// sum is the checksum of the current section so far.
	sum uint32
	// hasEnded is set after the last section.
	hasEnded bool

	// section and offset are the number and the position of the current section.
	section int
	offset  int64
	written int64
	err     error
}

// Write verifies the next bytes of the snapshot. The error is a *CorruptError, and every later call
// returns it again.
func (v *SnapshotVerifier) Write(p []byte) (int, error) {
	for rest := p; len(rest) > 0 && v.err == nil; {
		n, err := v.consume(rest)
		v.written += int64(n)
		rest = rest[n:]
		if err == nil && v.isSectionComplete() {
			err = v.endSection()
		}
		v.fail(err)
	}
	if v.err != nil {
		return 0, v.err
	}
	return len(p), nil
}

// Close returns a *CorruptError unless a complete and intact snapshot has been written.
func (v *SnapshotVerifier) Close() error {
	if v.err == nil && !v.hasEnded {
		v.fail(io.ErrUnexpectedEOF)
	}
	return v.err
}

// consume reads from p up to the end of the format line, a frame header or a payload. It returns
// the number of bytes that it has read.
func (v *SnapshotVerifier) consume(p []byte) (int, error) {
	switch {
	case v.hasEnded:
		return 0, errors.New("there is data after the last section")
	case !v.hasFormat:
		v.head = append(v.head, p[0])
		if p[0] != '\n' && len(v.head) < maxFormatLine {
			return 1, nil
		}
		var err error
		_, v.offset, err = readFormatLine(bufio.NewReader(bytes.NewReader(v.head)))
		v.hasFormat = true
		v.head = v.head[:0]
		return 1, err
	case len(v.head) < frameBytes:
		n := min(len(p), frameBytes-len(v.head))
		v.head = append(v.head, p[:n]...)
		if len(v.head) == frameBytes {
			v.remaining = int(min(binary.LittleEndian.Uint32(v.head[framePackedAt:]), maxSectionBytes))
			v.sum = crc32.Checksum(v.head[:frameSumAt], castagnoli)
		}
		return n, nil
	}

	n := min(len(p), v.remaining)
	v.sum = crc32.Update(v.sum, castagnoli, p[:n])
	v.remaining -= n
	return n, nil
}

func (v *SnapshotVerifier) isSectionComplete() bool {
	return v.hasFormat && len(v.head) == frameBytes && v.remaining == 0
}

// endSection compares the checksum of the current section, and begins the next one.
func (v *SnapshotVerifier) endSection() error {
	if v.sum != binary.LittleEndian.Uint32(v.head[frameSumAt:]) {
		return errors.New("checksum does not match")
	}
	v.hasEnded = sectionKind(v.head[0]) == sectionEnd
	v.head = v.head[:0]
	v.section++
	v.offset = v.written
	return nil
}

// fail records err as a CorruptError for the current section. It does nothing if err is nil.
func (v *SnapshotVerifier) fail(err error) {
	if err == nil {
		return
	}
	kind := sectionEnd
	if v.hasFormat && len(v.head) > 0 {
		kind = sectionKind(v.head[0])
	}
	v.err = &CorruptError{Section: v.section, Kind: kind.String(), Offset: v.offset, Err: err}
}
