package store

import (
	"cmp"
	"fmt"
	"runtime"
	"slices"
	"sync"
)

// buildRows builds all rows from the facts after a snapshot has been read,
// which is faster than adding facts one by one. The pages have no unused space.
// All processors take part; for the time of the call they need up to 12 bytes
// per fact and 96 MiB each. It returns an error if two versions of a tuple do
// not follow each other.
func (g *generation) buildRows() error {
	count := min(runtime.GOMAXPROCS(0), 1+int(g.facts.len())/factsPerSection)
	b := builder{g: g, postings: make([]int, g.nodes.pages()+1)}
	b.batchSize = min(max(2*int(g.facts.len())/(4*count), minBuildBatch), maxBuildBatch)
	for ref := uint32(1); ref <= g.facts.len(); ref++ {
		f := g.facts.at(ref)
		b.postings[f.object>>pageBits]++
		b.postings[f.subject>>pageBits]++
	}
	var workers sync.WaitGroup
	for range count {
		workers.Go(b.work)
	}
	workers.Wait()
	return b.err
}

// A worker sorts a quarter of its postings per batch, within these bounds; a
// batch is larger only if a single page is. Each batch reads all facts.
const (
	minBuildBatch = 64 << 10
	maxBuildBatch = 4 << 20
)

// builder builds ranges of pages. Each range takes one pass over all facts.
type builder struct {
	g         *generation
	postings  []int // number per page
	batchSize int   // postings per batch

	mu   sync.Mutex // guards the fields below and what pages share: counters, long rows, pair index
	next int        // first page that no worker has claimed
	err  error
}

// rowEntry is a posting and the row that it belongs to.
type rowEntry struct {
	node ObjectID
	key  rowKey
	x    posting
}

func (b *builder) work() {
	var all, sorted []rowEntry
	for {
		from, to := b.claim()
		if from == to {
			return
		}
		ends := make([]int, to-from) // start, and after distribute end, of each page's part of all
		n := 0
		for i := range ends {
			ends[i] = n
			n += b.postings[from+i]
		}
		all = slices.Grow(all[:0], n)[:n]
		b.distribute(all, ends, from)
		start := 0
		for i, end := range ends {
			sorted = sortEntries(all[start:end], sorted)
			if err := b.build(from+i, sorted); err != nil {
				b.mu.Lock()
				b.err = cmp.Or(b.err, err)
				b.mu.Unlock()
				return
			}
			start = end
		}
	}
}

// claim returns the next range of pages for a worker, an empty one at the end.
func (b *builder) claim() (from, to int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	from, to = b.next, b.next
	for n := 0; to < b.g.nodes.pages() && (to == from || n+b.postings[to] <= b.batchSize); to++ {
		n += b.postings[to]
	}
	b.next = to
	return from, to
}

// distribute sorts the postings of a range of pages by page. On entry, ends
// holds where each page's part begins; on return, where it ends.
func (b *builder) distribute(all []rowEntry, ends []int, from int) {
	g := b.g
	for ref := uint32(1); ref <= g.facts.len(); ref++ {
		f := g.facts.at(ref)
		x := posting(ref)
		if f.extra.Load() != 0 {
			x |= marked
		}
		if k := int(f.object>>pageBits) - from; k >= 0 && k < len(ends) {
			all[ends[k]] = rowEntry{f.object, keyOf(f.shape, forward), posting(f.subject)<<32 | x}
			ends[k]++
		}
		if k := int(f.subject>>pageBits) - from; k >= 0 && k < len(ends) {
			all[ends[k]] = rowEntry{f.subject, keyOf(f.shape, reverse), posting(f.object)<<32 | x}
			ends[k]++
		}
	}
}

// sortEntries sorts a page's postings by node and row. It keeps the order
// within a row. The result reuses the memory of to.
func sortEntries(ps, to []rowEntry) []rowEntry {
	var ends [pageNodes]int
	for i := range ps {
		ends[ps[i].node&(pageNodes-1)]++
	}
	n := 0
	for i := range ends {
		ends[i], n = n, n+ends[i]
	}
	to = slices.Grow(to[:0], n)[:n]
	for i := range ps {
		end := &ends[ps[i].node&(pageNodes-1)]
		to[*end] = ps[i]
		*end++
	}
	start := 0
	for _, end := range ends {
		if end-start > 1 {
			slices.SortStableFunc(to[start:end], func(a, b rowEntry) int { return cmp.Compare(a.key, b.key) })
		}
		start = end
	}
	return to
}

// build builds page k from its sorted postings.
func (b *builder) build(k int, ps []rowEntry) error {
	old := (*b.g.nodes.dir.Load())[k].Load()
	p := newPage(len(old.records)/recordWords, wordsFor(ps))
	for at := 0; at < len(p.records); at += recordWords {
		p.records[at+wordName] = old.records[at+wordName]
	}
	for node := range runs(ps, func(a, b *rowEntry) bool { return a.node == b.node }) {
		if err := b.buildNode(p, node); err != nil {
			return err
		}
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.g.nodes.put(k, p)
	return nil
}

func sameRow(a, b *rowEntry) bool { return a.node == b.node && a.key == b.key }

// runs splits ps into runs of elements that are the same.
func runs(ps []rowEntry, same func(a, b *rowEntry) bool) func(yield func([]rowEntry) bool) {
	return func(yield func([]rowEntry) bool) {
		for i := 0; i < len(ps); {
			j := i + 1
			for j < len(ps) && same(&ps[i], &ps[j]) {
				j++
			}
			if !yield(ps[i:j]) {
				return
			}
			i = j
		}
	}
}

// wordsFor returns how many words sorted postings need in a page's body.
func wordsFor(ps []rowEntry) (words int) {
	for node := range runs(ps, func(a, b *rowEntry) bool { return a.node == b.node }) {
		rows := 0
		for row := range runs(node, sameRow) {
			if rows++; len(row) > 1 && len(row) <= maxListed {
				words += 1 + len(row)
			}
		}
		if rows > 2 {
			words += blockWords(rows)
		}
	}
	return words
}

// buildNode builds all rows of one node.
func (b *builder) buildNode(p *page, ps []rowEntry) error {
	at := int(ps[0].node&(pageNodes-1)) * recordWords
	rows := 0
	for range runs(ps, sameRow) {
		rows++
	}
	r := p.records[at : at+recordWords]
	block := 0
	if rows > 2 {
		block = p.alloc(blockWords(rows))
		p.body[block] = uint64(rows)
		r[wordSecond] = blockOf(block, rows)
	}
	for row := range runs(ps, sameRow) {
		value, err := b.buildRow(p, row)
		if err != nil {
			return err
		}
		if r[wordName] |= row[0].key.bit(); rows > 2 {
			p.putInBlock(block, row[0].key, value)
		} else {
			p.addRow(at, row[0].key, value)
		}
	}
	return nil
}

// buildRow builds a row and returns its value.
func (b *builder) buildRow(p *page, row []rowEntry) (value uint64, err error) {
	if len(row) == 1 {
		return uint64(row[0].x), nil
	}
	if key := row[0].key; key.dir() == forward {
		if err := b.checkVersionChain(row); err != nil {
			return 0, err
		}
	}
	if len(row) > maxListed {
		return b.buildBigRow(row), nil
	}
	list := p.alloc(1 + len(row))
	to := p.body[list+1 : list+1+len(row)]
	for i := range row {
		to[i] = uint64(row[i].x)
	}
	var counters uint32
	if len(row) >= smallRow {
		b.mu.Lock()
		counters = b.indexLongRow(row, postings{page: p, list: uint32(list) + 1, n: int32(len(to))})
		b.mu.Unlock()
	}
	p.body[list] = uint64(headOf(counters, len(row), len(row)))
	return isList | uint64(list), nil
}

// checkVersionChain checks that each version of a tuple refers to the version before it.
// tenantLoader.fact sets these references only for tuples of which a version
// has ended, so a tuple with two live versions is found here.
func (b *builder) checkVersionChain(row []rowEntry) error {
	byNode := row
	if !slices.IsSortedFunc(row, func(a, b rowEntry) int { return cmp.Compare(a.x.node(), b.x.node()) }) {
		byNode = slices.Clone(row)
		slices.SortFunc(byNode, func(a, b rowEntry) int {
			return cmp.Or(cmp.Compare(a.x.node(), b.x.node()), cmp.Compare(a.x.ref(), b.x.ref()))
		})
	}
	for i := 1; i < len(byNode); i++ {
		older, x := byNode[i-1].x, byNode[i].x
		if x.node() == older.node() && b.g.extra(b.g.facts.at(x.ref())).older != older.ref() {
			return fmt.Errorf("tuple version %d does not follow version %d", x.ref(), older.ref())
		}
	}
	return nil
}

// indexLongRow adds what a long row keeps outside its page: its counters and its
// entries in the pair index. It returns the counters' reference.
func (b *builder) indexLongRow(row []rowEntry, r postings) (counters uint32) {
	if row[0].key.dir() == forward && len(row) > maxScanned {
		for i := range row {
			b.g.addPair(row[i].x.ref())
		}
	}
	return b.g.addCounters(r)
}

// buildBigRow stores a row outside its page, because it is too long, and returns its
// value.
func (b *builder) buildBigRow(row []rowEntry) (value uint64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	ref, big := b.g.bigRows.next()
	for i := range row {
		big.add(row[i].x)
	}
	big.counters = b.indexLongRow(row, postings{big: big.chunks.Load(), n: int32(len(row))})
	b.g.bigRows.publish()
	return bigList | uint64(ref)
}
