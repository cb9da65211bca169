package store

// newPage returns a page with room for that many records, and words in the
// body.
func newPage(records, words int) *page {
	w := make([]uint64, records*recordWords+1+words)
	n := records * recordWords
	return &page{records: w[:n:n], body: w[n:], used: 1}
}

// alloc allocates n words of the body and returns their position, 0 if the page
// is full.
func (p *page) alloc(n int) int {
	at := p.used
	if at+n > len(p.body) {
		return 0
	}
	p.used += n
	return at
}

// unused returns the number of words of the body that are free or garbage.
func (p *page) unused() int { return len(p.body) - p.used + p.garbage }

// setName initializes a record.
func (p *page) setName(at int, name textRef) {
	store(&p.records[at+wordName], uint64(name)<<(64-textBits))
}

// row returns the value of a row, nil if there is none.
func (p *page) row(at int, key rowKey) *uint64 {
	r := p.records[at : at+recordWords]
	if second := r[wordSecond]; second>>61 == isBlock>>61 {
		block := uint64(uint32(second))
		if i := p.blockRow(block, key); i != 0 {
			return &p.body[i]
		}
		return nil
	}
	switch keys := r[wordKeys]; key {
	case rowKey(keys):
		return &r[wordFirst]
	case rowKey(keys >> 32):
		return &r[wordSecond]
	}
	return nil
}

// addRow adds a row to a node. It returns the number of words that the page is
// short of, 0 on success.
func (p *page) addRow(at int, key rowKey, value uint64) (missing int) {
	r := p.records[at : at+recordWords]
	keys, second := r[wordKeys], r[wordSecond]
	switch {
	case second>>61 == isBlock>>61:
		missing = p.addToBlock(r, key, value)
	case keys == 0:
		store(&r[wordFirst], value)
		store(&r[wordKeys], uint64(key))
	case keys>>32 == 0:
		store(&r[wordSecond], value)
		store(&r[wordKeys], uint64(key)<<32|keys)
	default:
		const capacity = 4
		block := p.alloc(blockWords(capacity))
		if block == 0 {
			return blockWords(capacity)
		}
		p.body[block] = capacity
		p.putInBlock(block, rowKey(keys), r[wordFirst])
		p.putInBlock(block, rowKey(keys>>32), second)
		p.putInBlock(block, key, value)
		store(&r[wordSecond], blockOf(block, capacity))
	}
	if missing == 0 {
		store(&r[wordName], r[wordName]|key.bit())
	}
	return missing
}

// addToBlock adds a row to the block of a record, which it copies first if the
// block is full.
func (p *page) addToBlock(r []uint64, key rowKey, value uint64) (missing int) {
	old := int(uint32(r[wordSecond]))
	rows, capacity := p.body[old]>>32, int(uint32(p.body[old]))
	if int(rows) < capacity {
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
	copy(to[valuesAt(uint64(bigger)):], from[valuesAt(uint64(capacity)):])
	to[0] = rows<<32 | uint64(bigger)
	p.putInBlock(block, key, value)
	store(&r[wordSecond], blockOf(block, bigger))
	p.garbage += blockWords(capacity)
	return 0
}

// blockOf returns the value that refers to a block. It includes the capacity,
// so that prefetchBlock can fetch the whole block at once.
func blockOf(block, capacity int) uint64 {
	return isBlock | uint64(min(capacity, maxBlockCapacity))<<32 | uint64(block)
}

// maxBlockCapacity is the largest capacity that fits into a value.
const maxBlockCapacity = 1<<16 - 1

func blockWords(capacity int) int { return blockHead + capacity + (capacity+1)/2 }

// putInBlock adds a row to a block that is not full.
func (p *page) putInBlock(block int, key rowKey, value uint64) {
	rows, capacity := int(p.body[block]>>32), int(uint32(p.body[block]))
	store(&p.body[block+int(valuesAt(uint64(capacity)))+rows], value)
	keys := &p.body[block+blockHead+rows>>1]
	store(keys, *keys|uint64(key)<<(32*(rows&1)))
	mask := &p.body[block+1+int(key.dir())]
	store(mask, *mask|uint64(key.shape().Mask()))
	store(&p.body[block], uint64(rows+1)<<32|uint64(capacity))
}

// listHead is the first word of a list: its counters, capacity and length.
type listHead uint64

func headOf(counters uint32, capacity, n int) listHead {
	return listHead(uint64(counters)<<32 | uint64(capacity)<<16 | uint64(n))
}

func (h listHead) counters() uint32 { return uint32(h >> 32) }
func (h listHead) capacity() int    { return int(h >> 16 & 0xffff) }
func (h listHead) len() int         { return int(h & 0xffff) }

// appendTo appends a posting to the row with that value, which has fewer than
// maxListed. It returns the number of words that the page is short of, 0 on
// success.
func (p *page) appendTo(value *uint64, x posting) (missing int) {
	if *value < isList {
		at := p.alloc(3)
		if at == 0 {
			return 3
		}
		p.body[at], p.body[at+1], p.body[at+2] = uint64(headOf(0, 2, 2)), *value, uint64(x)
		store(value, isList|uint64(at))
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
	capacity := min(n+n/2+1, maxListed)
	at := p.alloc(1 + capacity)
	if at == 0 {
		return 1 + capacity
	}
	copy(p.body[at+1:], p.body[list+1:list+1+n])
	p.body[at+1+n] = uint64(x)
	p.body[at] = uint64(headOf(h.counters(), capacity, n+1))
	store(value, isList|uint64(at))
	p.garbage += 1 + h.capacity()
	return 0
}

// grown returns a copy of p with room for that many records, and more
// additional words in the body.
func (p *page) grown(records, extra int) *page {
	to := newPage(records, len(p.body)-1+extra)
	copy(to.records, p.records)
	copy(to.body, p.body[:p.used])
	to.used, to.garbage, to.written = p.used, p.garbage, p.written
	return to
}

// repacked returns a copy of p without garbage, and with more additional words
// in the body.
func (p *page) repacked(extra int) *page {
	inUse := 0
	for at := 0; at < len(p.records); at += recordWords {
		inUse += p.wordsOf(at)
	}
	to := newPage(len(p.records)/recordWords, inUse+extra)
	to.written = p.written
	for at := 0; at < len(p.records); at += recordWords {
		to.copyNode(p, at)
	}
	return to
}

// wordsOf returns how many words of the body a node needs in a repacked page.
func (p *page) wordsOf(at int) (n int) {
	rows := 0
	p.rows(at, func(_ rowKey, value *uint64) {
		rows++
		if v := *value; v >= isList && v < isBlock {
			n += 1 + listHead(p.body[uint32(v)]).len()
		}
	})
	if rows > 2 {
		n += blockWords(rows)
	}
	return n
}

// copyNode copies a node to the same position of another page, which has room
// for it. A block is followed by its lists.
func (p *page) copyNode(from *page, at int) {
	r, old := p.records[at:at+recordWords], from.records[at:at+recordWords]
	r[wordName], r[wordKeys] = old[wordName], old[wordKeys]
	if old[wordSecond]>>61 != isBlock>>61 {
		r[wordFirst], r[wordSecond] = p.copyList(from, old[wordFirst]), p.copyList(from, old[wordSecond])
		return
	}
	rows := int(from.body[uint32(old[wordSecond])] >> 32)
	block := p.alloc(blockWords(rows))
	p.body[block] = uint64(rows)
	from.rows(at, func(key rowKey, value *uint64) { p.putInBlock(block, key, p.copyList(from, *value)) })
	r[wordSecond] = blockOf(block, rows)
}

// copyList copies the list that v refers to, if any, and returns the new value.
func (p *page) copyList(from *page, v uint64) uint64 {
	if v < isList || v >= isBlock {
		return v
	}
	list := int(uint32(v))
	h := listHead(from.body[list])
	at := p.alloc(1 + h.len())
	p.body[at] = uint64(headOf(h.counters(), h.len(), h.len()))
	copy(p.body[at+1:], from.body[list+1:list+1+h.len()])
	return isList | uint64(at)
}
