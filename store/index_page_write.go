package store

// newPage returns an empty page with capacity for the given numbers of object headers and body words.
func newPage(headers, words int) *page {
	w := make([]uint64, headers*headerWords+1+words)
	n := headers * headerWords
	return &page{headers: w[:n:n], body: w[n:], used: 1}
}

// alloc allocates n words of the body and returns their position, or 0 if the page is too full.
func (p *page) alloc(n int) int {
	start := p.used
	if start+n > len(p.body) {
		return 0
	}
	p.used += n
	return start
}

// unused returns the number of words of the body that are free or garbage.
func (p *page) unused() int { return len(p.body) - p.used + p.garbage }

// setName stores a reference to an object's name in the header that starts at p.headers[at].
func (p *page) setName(at int, name textRef) {
	store(&p.headers[at+wordName], uint64(name)<<(64-textBits))
}

// tupleSet returns a pointer to the value of an object's tuple set, or nil if the object has no set with that
// key. The object's header starts at p.headers[at]. Only the writer may call tupleSet.
func (p *page) tupleSet(at int, key tupleSetKey) *uint64 {
	r := p.headers[at : at+headerWords]
	if second := r[wordSecond]; second>>tagShift == isBlock>>tagShift {
		block := uint64(uint32(second))
		if i := p.blockPosition(block, key); i != 0 {
			return &p.body[i]
		}
		return nil
	}
	switch keys := r[wordKeys]; key {
	case tupleSetKey(keys):
		return &r[wordFirst]
	case tupleSetKey(keys >> 32):
		return &r[wordSecond]
	}
	return nil
}

// addTupleSet adds a tuple set to the object whose header starts at p.headers[at]. It returns 0 on success.
// If the page is too full, it changes nothing and returns the number of words that it needs.
//
// It stores the value, then the key, and then the Bloom filter bit. This order ensures that a reader that
// finds the key also finds the value.
func (p *page) addTupleSet(at int, key tupleSetKey, value uint64) (missing int) {
	r := p.headers[at : at+headerWords]
	keys, second := r[wordKeys], r[wordSecond]
	switch {
	case second>>tagShift == isBlock>>tagShift:
		missing = p.addToBlock(r, key, value)
	case keys == 0:
		store(&r[wordFirst], value)
		store(&r[wordKeys], uint64(key))
	case keys>>32 == 0:
		store(&r[wordSecond], value)
		store(&r[wordKeys], uint64(key)<<32|keys)
	default:
		// The header is full, so move its two tuple sets into a block and add the new one there.
		const capacity = 4
		block := p.alloc(blockWords(capacity))
		if block == 0 {
			return blockWords(capacity)
		}

		p.body[block] = capacity
		p.putInBlock(block, tupleSetKey(keys), r[wordFirst])
		p.putInBlock(block, tupleSetKey(keys>>32), second)
		p.putInBlock(block, key, value)
		store(&r[wordSecond], blockOf(block, capacity))
	}

	if missing == 0 {
		store(&r[wordName], r[wordName]|key.bit())
	}
	return missing
}

// addToBlock adds a tuple set to an object's block. r is the object's header. A full block is first replaced
// with a larger copy. The result is 0 on success, or the number of words needed if the page is too full.
func (p *page) addToBlock(r []uint64, key tupleSetKey, value uint64) (missing int) {
	old := int(uint32(r[wordSecond]))
	sets := p.body[old] >> 32
	capacity := int(uint32(p.body[old]))
	if int(sets) < capacity {
		p.putInBlock(old, key, value)
		return 0
	}

	bigger := capacity + capacity/2 + 1
	block := p.alloc(blockWords(bigger))
	if block == 0 {
		return blockWords(bigger)
	}

	from, to := p.body[old:old+blockWords(capacity)], p.body[block:block+blockWords(bigger)]
	copy(to, from[:valuesAt(uint64(capacity))])
	copy(to[valuesAt(uint64(bigger)):], from[valuesAt(uint64(capacity)):][:capacity])
	to[0] = sets<<32 | uint64(bigger)
	for i := 0; bigger > maxSearchedTupleSets && i < capacity; i++ {
		p.putInIndex(block, tupleSetKey(to[blockHead+i/2]>>(32*(i&1))), i)
	}

	p.putInBlock(block, key, value)
	store(&r[wordSecond], blockOf(block, bigger))
	p.garbage += blockWords(capacity)
	return 0
}

// blockOf returns the header word that refers to a block. The word includes the block's capacity, so
// that prefetchBlock knows how much to fetch without reading the block.
func blockOf(block, capacity int) uint64 {
	return isBlock | uint64(min(capacity, maxBlockCapacity))<<32 | uint64(block)
}

// maxBlockCapacity is the largest block capacity that can be encoded in a header word.
const maxBlockCapacity = 1<<16 - 1

// blockWords returns the size, in words, of a block that can hold capacity tuple sets.
func blockWords(capacity int) int {
	return blockHead + capacity + (capacity+1)/2 + indexWords(capacity)
}

// putInBlock adds a tuple set to a block that is not full. It stores the block's new length last, which
// publishes the tuple set to readers.
func (p *page) putInBlock(block int, key tupleSetKey, value uint64) {
	sets := int(p.body[block] >> 32)
	capacity := int(uint32(p.body[block]))
	store(&p.body[block+int(valuesAt(uint64(capacity)))+sets], value)
	keys := &p.body[block+blockHead+sets>>1]
	store(keys, *keys|uint64(key)<<(32*(sets&1)))
	mask := &p.body[block+1+int(key.dir())]
	store(mask, *mask|uint64(key.shape().Mask()))
	if capacity > maxSearchedTupleSets {
		p.putInIndex(block, key, sets)
	}
	store(&p.body[block], uint64(sets+1)<<32|uint64(capacity))
}

// A listHead is the first word of a posting list. It holds a reference to the tuple set's counters (32 bits),
// the list's capacity (16 bits) and its length (16 bits).
type listHead uint64

func headOf(counters uint32, capacity, n int) listHead {
	return listHead(uint64(counters)<<32 | uint64(capacity)<<16 | uint64(n))
}

func (h listHead) counters() uint32 { return uint32(h >> 32) }
func (h listHead) capacity() int    { return int(h >> 16 & 0xffff) }
func (h listHead) len() int         { return int(h & 0xffff) }

// appendTo appends a posting to the tuple set that *value refers to. The set must have fewer than maxListed
// postings. appendTo returns 0 on success. If the page is too full, it changes nothing and returns the number
// of words that it needs.
func (p *page) appendTo(value *uint64, x posting) (missing int) {
	if *value < isList {
		// The tuple set has a single posting. It becomes a list: a head and two postings.
		list := p.alloc(3)
		if list == 0 {
			return 3
		}
		p.body[list] = uint64(headOf(0, 2, 2))
		p.body[list+1] = *value
		p.body[list+2] = uint64(x)
		store(value, isList|uint64(list))
		return 0
	}

	list := int(uint32(*value))
	h := listHead(p.body[list])
	n := h.len()
	if n < h.capacity() {
		store(&p.body[list+1+n], uint64(x))
		store(&p.body[list], uint64(headOf(h.counters(), h.capacity(), n+1)))
		return 0
	}

	// The list is full, so copy it into a larger one. The old list stays in place as garbage, because readers
	// may still be using it.
	capacity := min(n+n/2+1, maxListed)
	newList := p.alloc(1 + capacity)
	if newList == 0 {
		return 1 + capacity
	}

	copy(p.body[newList+1:], p.body[list+1:list+1+n])
	p.body[newList+1+n] = uint64(x)
	p.body[newList] = uint64(headOf(h.counters(), capacity, n+1))
	store(value, isList|uint64(newList))
	p.garbage += 1 + h.capacity()
	return 0
}

// grown returns a larger copy of p. The copy holds the given number of object headers, and has moreWords
// additional words in its body.
func (p *page) grown(headers, moreWords int) *page {
	to := newPage(headers, len(p.body)-1+moreWords)
	copy(to.headers, p.headers)
	copy(to.body, p.body[:p.used])
	to.used = p.used
	to.garbage = p.garbage
	to.written = p.written
	return to
}

// A packing is a policy for spare capacity when a page is repacked. Given the length and capacity of a list
// or block, it returns the capacity of the copy.
type packing func(n, capacity int) int

// tight is the packing that leaves no spare capacity. It is for pages that are no longer being written.
func tight(n, _ int) int { return n }

// keepCapacity is a packing that preserves the spare capacity of long lists and blocks. If they were packed
// tightly, the next append would have to copy them. The resulting garbage would soon force the whole page to
// be repacked again.
func keepCapacity(n, capacity int) int {
	const maxTight = 64
	if n <= maxTight {
		return n
	}
	return capacity
}

// repacked returns a copy of p that has no garbage and has freeWords free words in its body.
func (p *page) repacked(pack packing, freeWords int) *page {
	inUse := 0
	for at := 0; at < len(p.headers); at += headerWords {
		inUse += p.wordsOf(at, pack)
	}
	to := newPage(len(p.headers)/headerWords, inUse+freeWords)
	to.written = p.written
	for at := 0; at < len(p.headers); at += headerWords {
		to.copyObject(p, at, pack)
	}
	return to
}

// wordsOf returns the number of body words that an object needs in a repacked page. The object's header
// starts at p.headers[at].
func (p *page) wordsOf(at int, pack packing) (n int) {
	p.tupleSets(at, func(_ tupleSetKey, value *uint64) {
		if v := *value; v >= isList && v < isBlock {
			h := listHead(p.body[uint32(v)])
			n += 1 + pack(h.len(), h.capacity())
		}
	})
	if second := p.headers[at+wordSecond]; second>>tagShift == isBlock>>tagShift {
		n += blockWords(p.packedCapacity(second, pack))
	}
	return n
}

// packedCapacity returns the capacity of a block in a repacked page. word is the header word that refers
// to the block.
func (p *page) packedCapacity(word uint64, pack packing) int {
	head := p.body[uint32(word)]
	return pack(int(head>>32), int(uint32(head)))
}

// copyObject copies one object's header, block and lists from another page into p. The header starts at
// headers[at] in both pages. p must have enough free space, and must not be visible to readers yet.
func (p *page) copyObject(from *page, at int, pack packing) {
	r := p.headers[at : at+headerWords]
	old := from.headers[at : at+headerWords]
	r[wordName], r[wordKeys] = old[wordName], old[wordKeys]
	if old[wordSecond]>>tagShift != isBlock>>tagShift {
		r[wordFirst] = p.copyList(from, old[wordFirst], pack)
		r[wordSecond] = p.copyList(from, old[wordSecond], pack)
		return
	}
	capacity := from.packedCapacity(old[wordSecond], pack)
	block := p.alloc(blockWords(capacity))
	p.body[block] = uint64(capacity)
	from.tupleSets(at, func(key tupleSetKey, value *uint64) { p.putInBlock(block, key, p.copyList(from, *value, pack)) })
	r[wordSecond] = blockOf(block, capacity)
}

// copyList copies a posting list from another page into p. It takes a tuple set value that refers to the
// list, and returns a value that refers to the copy. A value that does not refer to a list is returned
// unchanged.
func (p *page) copyList(from *page, v uint64, pack packing) uint64 {
	if v < isList || v >= isBlock {
		return v
	}
	list := int(uint32(v))
	h := listHead(from.body[list])
	capacity := pack(h.len(), h.capacity())
	newList := p.alloc(1 + capacity)
	p.body[newList] = uint64(headOf(h.counters(), capacity, h.len()))
	copy(p.body[newList+1:], from.body[list+1:list+1+h.len()])
	return isList | uint64(newList)
}
