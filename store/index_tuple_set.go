package store

import "sync/atomic"

// postings is a read-only view of one tuple set, oldest posting first. Its length is fixed when the tuple set
// is looked up. Postings that are added later belong to revisions that the reader cannot see anyway.
type postings struct {
	// one holds the posting of a tuple set that has only one. It is used if list is 0 and big is nil.
	one  uint64
	page *page
	// big holds the postings if the tuple set is a bigTupleSet.
	big *[]*bigChunk
	// list is the index in page.body at which the postings start, or 0 if they are not stored there.
	list uint32
	// n is the number of postings.
	n int32
}

// at returns posting i, where 0 is the oldest.
func (p *postings) at(i int32) posting {
	switch {
	case p.list != 0:
		return posting(load(&p.page.body[p.list+uint32(i)]))
	case p.big != nil:
		return posting(load(&(*p.big)[i>>bigBits][i&(bigChunkLen-1)]))
	}
	return posting(p.one)
}

// indexOf returns the index of the posting for the tuple version ref, which must be in the tuple set. It uses
// a binary search, because tuple sets are ordered by reference.
func (p *postings) indexOf(ref uint32) int32 {
	from, to := int32(0), p.n-1
	for from < to {
		if mid := (from + to) / 2; p.at(mid).ref() < ref {
			from = mid + 1
		} else {
			to = mid
		}
	}
	return from
}

// A bigTupleSet holds a tuple set with more than maxListed postings, which is too long for a page. There may
// be one writer, and readers need no lock.
type bigTupleSet struct {
	chunks atomic.Pointer[[]*bigChunk]
	// n is the number of postings. The writer raises it only after it has stored the new posting and
	// its chunk.
	n atomic.Uint32
	// counters is the reference of the tuple set's counters. It is set before readers can find the tuple set.
	counters uint32
}

const (
	bigBits     = 10
	bigChunkLen = 1 << bigBits
)

type bigChunk [bigChunkLen]uint64

// add appends x to the tuple set, and adds a chunk if the last one is full.
func (b *bigTupleSet) add(x posting) {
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
	store(&(*chunks)[n>>bigBits][n&(bigChunkLen-1)], uint64(x))
	b.n.Store(n + 1)
}

// postings decodes the tuple set value v, which comes from page p, and returns the tuple set's postings.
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
	b := g.bigTupleSets.at(uint32(v))
	// Load the length before the chunks. The writer stores them in the opposite order, so the chunks then
	// hold at least n postings.
	n := int32(b.n.Load())
	return postings{big: b.chunks.Load(), n: n}
}

// tupleSet returns the postings of one of obj's tuple sets. The result is empty if the tuple set does not
// exist.
func (g *generation) tupleSet(obj ObjectID, key tupleSetKey) postings {
	p, at := g.objects.at(obj)
	return g.postings(p, p.value(at, key))
}

// link appends x to one of obj's tuple sets, creating the tuple set and enlarging the page if necessary. It
// returns the reference of the tuple set's counters, or 0 if the tuple set has none.
func (g *generation) link(obj ObjectID, key tupleSetKey, x posting) (counters uint32) {
	for {
		p, at := g.objects.at(obj)
		before := p.unused()
		counters, missing := g.linkIn(p, at, key, x)
		g.objects.unused += p.unused() - before
		if missing == 0 {
			p.written = g.log.newestRev()
			return counters
		}
		g.objects.enlarge(int(obj>>pageBits), missing)
	}
}

// linkIn tries to append x to one of an object's tuple sets. The object's header starts at p.headers[at]. If
// the page is too full, the second result is the number of words needed. Otherwise it is 0.
func (g *generation) linkIn(p *page, at int, key tupleSetKey, x posting) (counters uint32, missing int) {
	value := p.tupleSet(at, key)
	switch {
	case value == nil:
		return 0, p.addTupleSet(at, key, uint64(x))
	case *value < isList:
		return 0, p.appendTo(value, x)
	case *value >= isBlock:
		b := g.bigTupleSets.at(uint32(*value))
		b.add(x)
		return b.counters, 0
	}

	list := int(uint32(*value))
	h := listHead(p.body[list])
	if h.len() == maxListed {
		g.convertToBigTupleSet(p, value, x)
		return h.counters(), 0
	}

	// The tuple set gets stored counters when it is about to reach smallTupleSet postings.
	if h.len() == smallTupleSet-1 && h.counters() == 0 {
		ref := g.addCounters(postings{page: p, list: uint32(list) + 1, n: smallTupleSet - 1})
		h = headOf(ref, h.capacity(), h.len())
		store(&p.body[list], uint64(h))
	}
	return h.counters(), p.appendTo(value, x)
}

// convertToBigTupleSet moves a posting list out of its page into a new bigTupleSet, and appends x. It updates
// *value to refer to the new set.
func (g *generation) convertToBigTupleSet(p *page, value *uint64, x posting) {
	list := int(uint32(*value))
	h := listHead(p.body[list])
	ref, b := g.bigTupleSets.next()
	b.counters = h.counters()
	for _, y := range p.body[list+1 : list+1+h.len()] {
		b.add(posting(y))
	}
	b.add(x)
	g.bigTupleSets.publish()
	store(value, bigList|uint64(ref))
	p.garbage += 1 + h.capacity()
}

// mark flags a version's posting in one of obj's tuple sets, so that readers know to load the version's
// metadata. The writer calls it when the version gains metadata.
func (g *generation) mark(obj ObjectID, key tupleSetKey, ref uint32) {
	p, at := g.objects.at(obj)
	value := p.tupleSet(at, key)
	r := g.postings(p, *value)
	switch i := r.indexOf(ref); {
	case r.list != 0:
		x := &p.body[r.list+uint32(i)]
		store(x, *x|marked)
	case r.big != nil:
		x := &(*r.big)[i>>bigBits][i&(bigChunkLen-1)]
		store(x, *x|marked)
	default:
		store(value, r.one|marked)
	}
}
