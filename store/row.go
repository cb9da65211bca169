package store

import "sync/atomic"

// postings is a reader's snapshot of a row, oldest first. The row may have
// grown since, by postings that are newer than every view of the reader.
type postings struct {
	one  uint64 // the only posting, if list is 0 and big is nil
	page *page
	big  *[]*bigChunk
	list uint32 // position of the first posting in page
	n    int32
}

func (r *postings) at(i int32) posting {
	switch {
	case r.list != 0:
		return posting(load(&r.page.body[r.list+uint32(i)]))
	case r.big != nil:
		return posting(load(&(*r.big)[i>>bigBits][i&(bigNodes-1)]))
	}
	return posting(r.one)
}

// indexOf returns the index of the posting of ref, which must be in the row. Rows
// are ordered by reference.
func (r *postings) indexOf(ref uint32) int32 {
	from, to := int32(0), r.n-1
	for from < to {
		if mid := (from + to) / 2; r.at(mid).ref() < ref {
			from = mid + 1
		} else {
			to = mid
		}
	}
	return from
}

// bigRow holds the postings and counters of a row that is too long for its
// page. One writer, lock-free readers.
type bigRow struct {
	chunks   atomic.Pointer[[]*bigChunk]
	n        atomic.Uint32
	counters uint32 // writer only
}

const (
	bigBits  = 10
	bigNodes = 1 << bigBits
)

type bigChunk [bigNodes]uint64

func (b *bigRow) add(x posting) {
	n := b.n.Load()
	chunks := b.chunks.Load()
	if k := int(n >> bigBits); chunks == nil || k == len(*chunks) {
		var grown []*bigChunk
		if chunks != nil {
			grown = *chunks
		}
		grown = append(grown, new(bigChunk))
		chunks = &grown
		b.chunks.Store(chunks)
	}
	store(&(*chunks)[n>>bigBits][n&(bigNodes-1)], uint64(x))
	b.n.Store(n + 1)
}

// postings returns the postings of the row with value v in page p.
func (g *generation) postings(p *page, v uint64) postings {
	switch {
	case v < isList:
		if v == 0 {
			return postings{}
		}
		return postings{one: v, n: 1}
	case v < isBlock:
		list := uint32(v)
		return postings{page: p, list: list + 1, n: int32(listHead(load(&p.body[list])).len())}
	}
	b := g.bigRows.at(uint32(v))
	n := int32(b.n.Load()) // must be read before chunks, which then hold at least n postings
	return postings{big: b.chunks.Load(), n: n}
}

// row returns the postings of a node's row.
func (g *generation) row(n ObjectID, key rowKey) postings {
	p, at := g.nodes.at(n)
	return g.postings(p, p.value(at, key))
}

// link appends a posting to a row and returns the reference of the row's
// counters, 0 if it has none.
func (g *generation) link(n ObjectID, key rowKey, x posting) (counters uint32) {
	for {
		p, at := g.nodes.at(n)
		before := p.unused()
		counters, missing := g.linkIn(p, at, key, x)
		g.nodes.unused += p.unused() - before
		if missing == 0 {
			p.written = g.log.newestRev()
			return counters
		}
		g.nodes.enlarge(int(n>>pageBits), missing)
	}
}

// linkIn appends a posting to a row of page p. missing is the number of words
// that the page is short of, 0 on success.
func (g *generation) linkIn(p *page, at int, key rowKey, x posting) (counters uint32, missing int) {
	value := p.row(at, key)
	switch {
	case value == nil:
		return 0, p.addRow(at, key, uint64(x))
	case *value < isList:
		return 0, p.appendTo(value, x)
	case *value >= isBlock:
		b := g.bigRows.at(uint32(*value))
		b.add(x)
		return b.counters, 0
	}
	list := int(uint32(*value))
	h := listHead(p.body[list])
	if h.len() == maxListed {
		g.convertToBigRow(p, value, x)
		return h.counters(), 0
	}
	if h.len() == smallRow-1 && h.counters() == 0 {
		ref := g.addCounters(postings{page: p, list: uint32(list) + 1, n: smallRow - 1})
		h = headOf(ref, h.capacity(), h.len())
		store(&p.body[list], uint64(h))
	}
	return h.counters(), p.appendTo(value, x)
}

// convertToBigRow moves a list that has become too long out of its page, and appends a
// posting.
func (g *generation) convertToBigRow(p *page, value *uint64, x posting) {
	list := int(uint32(*value))
	h := listHead(p.body[list])
	ref, b := g.bigRows.next()
	b.counters = h.counters()
	for _, y := range p.body[list+1 : list+1+h.len()] {
		b.add(posting(y))
	}
	b.add(x)
	g.bigRows.publish()
	store(value, bigList|uint64(ref))
	p.garbage += 1 + h.capacity()
}

// mark marks the posting of ref, because the fact has got an extra.
func (g *generation) mark(n ObjectID, key rowKey, ref uint32) {
	p, at := g.nodes.at(n)
	value := p.row(at, key)
	r := g.postings(p, *value)
	switch i := r.indexOf(ref); {
	case r.list != 0:
		x := &p.body[r.list+uint32(i)]
		store(x, *x|marked)
	case r.big != nil:
		x := &(*r.big)[i>>bigBits][i&(bigNodes-1)]
		store(x, *x|marked)
	default:
		store(value, r.one|marked)
	}
}
