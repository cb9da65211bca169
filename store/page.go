package store

import "sync/atomic"

// A page stores what is known about pageNodes nodes in one array of words. Each
// node has a record of four words, which contains its first two rows. The body
// behind the records contains the rest: blocks of further rows, and lists of
// postings.
//
//	record  name (textBits bits) and a filter of the row keys, two keys, two values
//	value   of a row: its only posting, or isList or bigList with the position of its postings.
//	        The second value of a record may be isBlock instead, with the position and capacity
//	        of a block that has all rows
//	block   number of rows and capacity, a ShapeMask per direction, keys (two per word), values
//	list    counters, capacity and length, then the postings, oldest first
//
// The single writer changes words by atomic stores and appends; it never moves
// anything within a page. When a page is full, the writer copies what is in use
// into a larger one and swaps the pointer. Readers continue on the old page,
// which is complete for every revision that they can read.
type page struct {
	records []uint64
	body    []uint64 // the first word is unused, so that 0 is no position
	// Writer only: used words of the body, how many of them nothing refers to
	// any more, and the newest revision at which a posting was added.
	used, garbage int
	written       uint64
}

const (
	pageBits    = 12
	pageNodes   = 1 << pageBits
	recordWords = 4
	blockHead   = 3

	isList  = 1 << 63
	bigList = isList | 1<<62
	isBlock = isList | 1<<61

	// maxListed is the length up to which a row is stored in its page.
	maxListed = 1024
)

const (
	wordName = iota
	wordKeys
	wordFirst
	wordSecond
)

// rowKey identifies a row of a node: a shape and a direction. It is never 0,
// because shapes count from 1, and it is far below 1<<31.
type rowKey uint32

func keyOf(shape ShapeID, dir direction) rowKey { return rowKey(shape)<<1 | rowKey(dir) }

func (k rowKey) shape() ShapeID { return ShapeID(k >> 1) }
func (k rowKey) dir() direction { return direction(k & 1) }

// maskIn returns the mask of k's shape if k has that direction, else 0.
func (k rowKey) maskIn(dir direction) ShapeMask {
	return ShapeMask(k&1^rowKey(dir)^1) << (k >> 1 & 63)
}

// bit is k's bit in the filter of a record.
func (k rowKey) bit() uint64 { return 1 << (k % (64 - textBits)) }

// posting is one element of a row: a fact and the node at its other end. It is
// marked if the fact has an extra, which may make it invisible, conditional or
// expiring. An unmarked posting can be used without reading the fact.
type posting uint64

const marked = 1 << 31

func (p posting) node() ObjectID { return ObjectID(p >> 32) }
func (p posting) ref() uint32    { return uint32(p) &^ marked }
func (p posting) isMarked() bool { return p&marked != 0 }

func load(w *uint64) uint64     { return atomic.LoadUint64(w) }
func store(w *uint64, v uint64) { atomic.StoreUint64(w, v) }

// blockAt returns the positions of a block's keys and values, and its number of
// rows.
func (p *page) blockAt(block uint64) (keys, values uint64, rows uint32) {
	head := load(&p.body[block])
	return block + blockHead, block + valuesAt(head&(1<<32-1)), uint32(head >> 32)
}

// valuesAt returns the offset of the values in a block with that capacity. The
// keys come first, because they are read first.
func valuesAt(room uint64) uint64 { return blockHead + (room+1)/2 }

// value returns the value of a node's row, 0 if there is none. at is the index
// of the node's record.
func (p *page) value(at int, key rowKey) uint64 {
	r := p.records[at : at+recordWords : at+recordWords]
	if load(&r[wordName])&key.bit() == 0 {
		return 0
	}
	second := load(&r[wordSecond])
	if second>>61 == isBlock>>61 {
		return p.blockValue(uint64(uint32(second)), key)
	}
	switch keys := load(&r[wordKeys]); key {
	case rowKey(keys):
		return load(&r[wordFirst])
	case rowKey(keys >> 32):
		return second
	}
	return 0
}

func (p *page) blockValue(block uint64, key rowKey) uint64 {
	if load(&p.body[block+1+uint64(key.dir())])>>(key.shape()&63)&1 == 0 {
		return 0
	}
	if at := p.blockRow(block, key); at != 0 {
		return load(&p.body[at])
	}
	return 0
}

// blockRow returns the position of a row's value in a block, 0 if there is
// none.
func (p *page) blockRow(block uint64, key rowKey) uint64 {
	keys, values, rows := p.blockAt(block)
	for i := uint32(0); i < rows; i++ {
		if rowKey(load(&p.body[keys+uint64(i>>1)])>>(32*(i&1))) == key {
			return values + uint64(i)
		}
	}
	return 0
}

// mask returns the shapes of the rows that a node has in one direction.
func (p *page) mask(at int, dir direction) (m ShapeMask) {
	second := load(&p.records[at+wordSecond])
	if second>>61 == isBlock>>61 {
		return ShapeMask(load(&p.body[uint32(second)+1+uint32(dir)]))
	}
	for k := load(&p.records[at+wordKeys]); k != 0; k >>= 32 {
		m |= rowKey(k).maskIn(dir)
	}
	return m
}

// rows calls yield for each row of a node. Writer only.
func (p *page) rows(at int, yield func(key rowKey, value *uint64)) {
	r := p.records[at : at+recordWords]
	if r[wordSecond]>>61 != isBlock>>61 {
		for i := range 2 {
			if k := rowKey(r[wordKeys] >> (32 * i)); k != 0 {
				yield(k, &r[wordFirst+i])
			}
		}
		return
	}
	block := uint64(uint32(r[wordSecond]))
	keys, values, n := p.blockAt(block)
	for i := range n {
		yield(rowKey(p.body[keys+uint64(i>>1)]>>(32*(i&1))), &p.body[values+uint64(i)])
	}
}
