package audit

import (
	"bytes"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
	"math"
	"slices"
)

const (
	// blockBytes is the maximum size of a block. A block can be larger only if it holds a single revision.
	blockBytes = 64 << 10
	// partBlocks limits how many blocks of one log a reader holds in memory at a time.
	partBlocks = 3
)

// A block is a range of lines in a segment that can be read independently. A revision never spans blocks.
type block struct {
	// until is the position of the last line, or math.MaxUint64 in the last block of a segment.
	until uint64
	// start and end are offsets in the segment's data, or in its file once the segment is sealed.
	start, end int64
	owners     ownerFilter
}

// An ownerFilter is a Bloom filter for the names of tenants and organizations.
type ownerFilter [256]byte

// bitsOf returns the indexes of the two bits that represent owner in an ownerFilter.
func bitsOf(owner []byte) [2]uint32 {
	const bits = uint32(8 * len(ownerFilter{}))
	sum := crc32.Checksum(owner, castagnoli)
	return [2]uint32{sum % bits, sum / bits % bits}
}

func (f *ownerFilter) add(owner []byte) {
	for _, bit := range bitsOf(owner) {
		f[bit/8] |= 1 << (bit % 8)
	}
}

func (f *ownerFilter) mayHave(owner string) bool {
	bits := bitsOf([]byte(owner))
	return f[bits[0]/8]&(1<<(bits[0]%8)) != 0 && f[bits[1]/8]&(1<<(bits[1]%8)) != 0
}

// extendBlocks divides data into blocks. It works incrementally: to index data that has grown, pass the
// previous result, which is updated in place. Pass nil on the first call.
func extendBlocks(blocks []block, data []byte) []block {
	if blocks == nil {
		blocks = []block{{until: math.MaxUint64}}
	}
	b := &blocks[len(blocks)-1]
	for line := range bytes.Lines(data[b.end:]) {
		if b.end > b.start && b.end-b.start+int64(len(line)) > blockBytes {
			// This process wrote or verified both lines, so positionOf cannot fail.
			last, _, _ := positionOf(lastLine(data[:b.end]))
			if next, _, _ := positionOf(line); next.at > last.at {
				b.until = last.at
				blocks = append(blocks, block{until: math.MaxUint64, start: b.end, end: b.end})
				b = &blocks[len(blocks)-1]
			}
		}
		b.end += int64(len(line))
		b.owners.add(textField(line, tenantStart))
		for organization := range Organizations(line) {
			b.owners.add(organization)
		}
	}
	return blocks
}

// selectBlocks returns the blocks in p's range that may contain records of r.Owners, oldest first. If more
// than limit blocks match, it keeps the ones nearest to r.At, and shrinks p's range to match.
func (p *Part) selectBlocks(blocks []block, r Request, limit int) []block {
	var found []block
	for i, b := range blocks {
		isInRange := b.until > p.After && (i == 0 || blocks[i-1].until < p.Until)
		if isInRange && (len(r.Owners) == 0 || len(blocks) == 1 || slices.ContainsFunc(r.Owners, blocks[i].owners.mayHave)) {
			found = append(found, b)
		}
	}
	switch excess := len(found) - limit; {
	case excess <= 0:
		return found
	case r.IsNewest:
		p.After = found[excess-1].until
		return found[excess:]
	}
	p.Until = found[limit-1].until
	return found[:limit]
}

// readBlocks returns the bytes of the blocks.
func readBlocks(from io.ReaderAt, blocks []block) ([]byte, error) {
	var data []byte
	for _, b := range blocks {
		start := len(data)
		data = append(data, make([]byte, b.end-b.start)...)
		if _, err := from.ReadAt(data[start:], b.start); err != nil && b.end > b.start {
			return nil, err
		}
	}
	return data, nil
}

// A sealed file has one zstd frame per block. If there are several blocks, the file starts with a skippable
// frame (RFC 8878, section 3.1.2) that holds a compressed index. For each block, the index stores the last
// position, the compressed size and the owner filter.
const (
	indexMagic  = "\x50\x2a\x4d\x18"
	headerBytes = len(indexMagic) + 4
	entryBytes  = 8 + 8 + len(ownerFilter{})
)

// packBlocks compresses lines into the format of a sealed segment file.
func packBlocks(lines []byte) []byte {
	encoder := newEncoder()
	var frames, index []byte
	for _, b := range extendBlocks(nil, lines) {
		start := len(frames)
		frames = encoder.EncodeAll(lines[b.start:b.end], frames)
		index = binary.LittleEndian.AppendUint64(index, b.until)
		index = binary.LittleEndian.AppendUint64(index, uint64(len(frames)-start))
		index = append(index, b.owners[:]...)
	}
	if len(index) == entryBytes {
		return frames
	}
	index = encoder.EncodeAll(index, nil)
	return slices.Concat(binary.LittleEndian.AppendUint32([]byte(indexMagic), uint32(len(index))), index, frames)
}

// readIndex returns the blocks of a sealed file of the given size. A file with a single block has no index,
// so that block's owner filter is empty.
func readIndex(file io.ReaderAt, size int64) ([]block, error) {
	header, err := readBlocks(file, []block{{end: int64(headerBytes)}})
	if err != nil || !bytes.HasPrefix(header, []byte(indexMagic)) {
		return []block{{until: math.MaxUint64, end: size}}, err
	}

	end := int64(headerBytes) + int64(binary.LittleEndian.Uint32(header[len(indexMagic):]))
	index, err := readBlocks(file, []block{{start: int64(headerBytes), end: min(end, size)}})
	if err == nil {
		index, err = Decompress(index)
	}

	blocks := make([]block, 0, len(index)/entryBytes)
	for ; len(index) >= entryBytes; index = index[entryBytes:] {
		start := end
		end += int64(binary.LittleEndian.Uint64(index[8:]))
		blocks = append(blocks, block{until: binary.LittleEndian.Uint64(index), start: start, end: end, owners: ownerFilter(index[16:])})
	}
	if err == nil && end != size {
		err = errors.New("the size of the file does not match its index")
	}
	return blocks, err
}
