package store

import "sync/atomic"

// A page stores the names and tuple sets of pageObjects consecutive objects in one array of 64-bit words.
//
// A tuple set is a posting list, as in an inverted index. It lists the tuple versions of one shape that have
// the same object (a forward tuple set) or the same subject (a reverse tuple set). That object or subject
// owns the tuple set. The elements are called postings, and are ordered from oldest to newest.
//
// Each object has a header of four words, which holds up to two tuple sets as pairs of a key and a value. An
// object with more tuple sets keeps all of them in a block. Blocks and lists of postings are in the page's
// body. The layouts are:
//
//	header  the name's textRef and a Bloom filter of the keys | two keys | two values
//	block   the number of tuple sets and the capacity | a ShapeMask for each direction |
//	        the keys, two per word | the values | a hash table, if the block is large
//	list    the reference of the counters, the capacity and the length | the postings
//
// A key is a tupleSetKey. A value is either the tuple set's only posting, or a tag (isList or bigList)
// combined with the location of the postings. If an object has a block, the second value in its header is
// instead the tag isBlock combined with the block's capacity and position.
//
// For example, doc:a starts with the tuple doc:a#parent@folder:x. Its posting is stored directly in the
// header, so reading it touches one cache line. The tuple doc:a#viewer@user:ann has another shape, and takes
// the header's second value. Adding the viewer user:bob moves both viewers into a list in the body. Adding
// doc:a#owner@user:ann creates a third tuple set, so all three keys and values move into a block.
//
// The single writer uses atomic stores for all words that readers can reach, and it never reuses a word of
// the body. When a page is full, the writer copies it into a larger page and swaps the pointer. Readers may
// continue on the old page, which is complete for every revision that they can read.
type page struct {
	headers []uint64
	// body holds the blocks and lists. Its first word is unused, so that position 0 can mean "none".
	body []uint64

	// Only the writer accesses the remaining fields.

	// used is the number of allocated words in the body. garbage is how many of them are no longer
	// referenced.
	used, garbage int
	// written is the newest revision at which a posting was added.
	written uint64
}

const (
	pageBits    = 12
	pageObjects = 1 << pageBits
	headerWords = 4
	// headerTupleSets is the number of tuple sets that fit into a header.
	headerTupleSets = 2
	// blockHead is the number of words in a block before its keys.
	blockHead = 3

	// The top three bits of a tuple set's value are its tag. The tags are ordered, so values can be
	// classified by comparison: single posting < isList < isBlock < bigList.
	tagShift = 61
	// isList tags the position of a list in the page's body.
	isList = 1 << 63
	// bigList tags the reference of a bigTupleSet.
	bigList = isList | 1<<62
	// isBlock tags the position of a block in the page's body.
	isBlock = isList | 1<<61

	// maxListed is the maximum number of postings in a list within a page. A longer tuple set becomes a
	// bigTupleSet.
	maxListed = 1024
)

// These are the indexes of the words in an object's header.
const (
	wordName = iota
	wordKeys
	wordFirst
	wordSecond
)

// A tupleSetKey identifies one of an object's tuple sets by its shape and direction. It is never 0, because
// shape IDs start at 1, and it is far below 1<<31.
type tupleSetKey uint32

func keyOf(shape ShapeID, dir direction) tupleSetKey { return tupleSetKey(shape)<<1 | tupleSetKey(dir) }

func (k tupleSetKey) shape() ShapeID { return ShapeID(k >> 1) }
func (k tupleSetKey) dir() direction { return direction(k & 1) }

// maskIn returns the mask bit for k's shape, or 0 if k's direction is not dir. It is branch-free.
func (k tupleSetKey) maskIn(dir direction) ShapeMask {
	return ShapeMask(k&1^tupleSetKey(dir)^1) << (k >> 1 & 63)
}

// bit returns k's bit in the Bloom filter in an object's header. Several keys share each bit.
func (k tupleSetKey) bit() uint64 { return 1 << (k % (64 - textBits)) }

// A posting is one element of a tuple set. Its upper 32 bits hold the ObjectID at the other end of the tuple,
// and its lower 31 bits refer to the tuple version.
//
// The remaining bit is a mark. It is set if the version has metadata: a deletion, a caveat or an expiry. A
// reader can use an unmarked posting without loading the version.
type posting uint64

// marked is the bit of a posting that is set if the tuple version has metadata. It is never cleared.
const marked = 1 << 31

func (p posting) other() ObjectID { return ObjectID(p >> 32) }
func (p posting) ref() uint32     { return uint32(p) &^ marked }
func (p posting) isMarked() bool  { return p&marked != 0 }

func load(w *uint64) uint64     { return atomic.LoadUint64(w) }
func store(w *uint64, v uint64) { atomic.StoreUint64(w, v) }

// blockAt decodes the block at the given position in the page's body. It returns the positions of the block's
// keys and values, and the number of tuple sets in the block.
func (p *page) blockAt(block uint64) (keys, values uint64, sets uint32) {
	head := load(&p.body[block])
	return block + blockHead, block + valuesAt(head&(1<<32-1)), uint32(head >> 32)
}

// valuesAt returns the offset of the values in a block with the given capacity. The values follow the keys,
// because a lookup reads the keys first.
func valuesAt(capacity uint64) uint64 { return blockHead + (capacity+1)/2 }

// value returns the value of an object's tuple set with the given key, or 0 if there is no such tuple set.
// The object's header starts at p.headers[at].
func (p *page) value(at int, key tupleSetKey) uint64 {
	r := p.headers[at : at+headerWords : at+headerWords]
	if load(&r[wordName])&key.bit() == 0 {
		return 0
	}
	second := load(&r[wordSecond])
	if second>>tagShift == isBlock>>tagShift {
		return p.blockValue(uint64(uint32(second)), key)
	}
	switch keys := load(&r[wordKeys]); key {
	case tupleSetKey(keys):
		return load(&r[wordFirst])
	case tupleSetKey(keys >> 32):
		return second
	}
	return 0
}

// blockValue returns the value of the tuple set with the given key in a block, or 0 if there is no such tuple
// set. It checks the block's shape mask before it searches the keys.
func (p *page) blockValue(block uint64, key tupleSetKey) uint64 {
	if load(&p.body[block+1+uint64(key.dir())])>>(key.shape()&63)&1 == 0 {
		return 0
	}
	if at := p.blockPosition(block, key); at != 0 {
		return load(&p.body[at])
	}
	return 0
}

// blockPosition searches a block for key. It returns the position of the tuple set's value in the page's
// body, or 0 if the block has no such tuple set.
func (p *page) blockPosition(block uint64, key tupleSetKey) uint64 {
	keys, values, sets := p.blockAt(block)
	if sets > maxSearchedTupleSets {
		_, content := p.slotOf(block, key)
		if content == 0 {
			return 0
		}
		return values + uint64(uint32(content))
	}
	for i := uint32(0); i < sets; i++ {
		if tupleSetKey(load(&p.body[keys+uint64(i>>1)])>>(32*(i&1))) == key {
			return values + uint64(i)
		}
	}
	return 0
}

// mask returns the shapes of an object's tuple sets in the given direction. The object's header starts at
// p.headers[at].
func (p *page) mask(at int, dir direction) (m ShapeMask) {
	second := load(&p.headers[at+wordSecond])
	if second>>tagShift == isBlock>>tagShift {
		return ShapeMask(load(&p.body[uint32(second)+1+uint32(dir)]))
	}
	for k := load(&p.headers[at+wordKeys]); k != 0; k >>= 32 {
		m |= tupleSetKey(k).maskIn(dir)
	}
	return m
}

// tupleSetCount returns how many tuple sets an object has. The object's header starts at p.headers[at].
func (p *page) tupleSetCount(at int) (n int) {
	second := load(&p.headers[at+wordSecond])
	if second>>tagShift == isBlock>>tagShift {
		return int(load(&p.body[uint32(second)]) >> 32)
	}
	for k := load(&p.headers[at+wordKeys]); k != 0; k >>= 32 {
		n++
	}
	return n
}

// keyAt returns the key of an object's i-th tuple set. i must be less than an earlier result of
// tupleSetCount. A tuple set keeps its index when it moves into a block or another page.
func (p *page) keyAt(at, i int) tupleSetKey {
	word := &p.headers[at+wordKeys]
	if second := load(&p.headers[at+wordSecond]); second>>tagShift == isBlock>>tagShift {
		word = &p.body[int(uint32(second))+blockHead+i/2]
	}
	return tupleSetKey(load(word) >> (32 * (i & 1)))
}

// isOverflow reports whether key identifies one of the object's overflow tuple sets. These are the sets
// beyond the first scannedTupleSets. Only the writer may call isOverflow.
func (p *page) isOverflow(at int, key tupleSetKey) bool {
	second := p.headers[at+wordSecond]
	if second>>tagShift != isBlock>>tagShift {
		return false
	}
	block := uint64(uint32(second))
	_, values, sets := p.blockAt(block)
	return sets > scannedTupleSets && p.blockPosition(block, key) >= values+scannedTupleSets
}

// tupleSets calls yield for each of an object's tuple sets. The object's header starts at p.headers[at]. Only
// the writer may call tupleSets.
func (p *page) tupleSets(at int, yield func(key tupleSetKey, value *uint64)) {
	r := p.headers[at : at+headerWords]
	if r[wordSecond]>>tagShift != isBlock>>tagShift {
		for i := range headerTupleSets {
			if k := tupleSetKey(r[wordKeys] >> (32 * i)); k != 0 {
				yield(k, &r[wordFirst+i])
			}
		}
		return
	}
	block := uint64(uint32(r[wordSecond]))
	keys, values, n := p.blockAt(block)
	for i := range n {
		yield(tupleSetKey(p.body[keys+uint64(i>>1)]>>(32*(i&1))), &p.body[values+uint64(i)])
	}
}

// A block with capacity for at most maxSearchedTupleSets tuple sets is searched linearly. A larger block ends
// with a hash table that uses linear probing. The upper half of each slot holds a tupleSetKey, and the lower
// half holds the tuple set's index within the block. A free slot is 0.
const maxSearchedTupleSets = 64

// indexWords returns the number of slots in the hash table of a block with the given capacity.
func indexWords(capacity int) int {
	if capacity <= maxSearchedTupleSets {
		return 0
	}
	return capacity + capacity/2
}

// slotOf looks up key in a block's hash table, and returns the slot and its content. If the key is missing,
// the content is 0 and the slot is where the key should be inserted.
func (p *page) slotOf(block uint64, key tupleSetKey) (slot *uint64, content uint64) {
	capacity := uint64(uint32(load(&p.body[block])))
	slots := p.body[block+valuesAt(capacity)+capacity:][:indexWords(int(capacity))]
	i := homeSlot(uint32(mix(mixSeed, uint64(key), 0)>>32), len(slots))
	for range slots {
		content = load(&slots[i])
		if content == 0 || tupleSetKey(content>>32) == key {
			return &slots[i], content
		}
		i++
		if i == len(slots) {
			i = 0
		}
	}
	panic("store: the hash table of a block has no free slot")
}

// putInIndex adds a tuple set to a block's hash table. The caller must store the tuple set's value first.
func (p *page) putInIndex(block int, key tupleSetKey, position int) {
	slot, _ := p.slotOf(uint64(block), key)
	store(slot, uint64(key)<<32|uint64(position))
}
