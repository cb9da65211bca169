package store

import (
	"cmp"
	"fmt"
	"runtime"
	"slices"
	"sync"
)

// buildTupleSets builds all tuple sets in bulk, after a generation's tuple versions have been loaded from a
// snapshot. This is faster than adding the versions one at a time, and it leaves no unused space in the
// pages.
//
// The work is spread over several CPUs. It temporarily needs up to 12 bytes per version, and at most about 96 MiB
// per CPU. It returns an error if a version of a tuple is not linked to the previous version.
func (g *generation) buildTupleSets() error {
	const postingsPerVersion = 2
	workerCount, batchSize := planBuild(postingsPerVersion*int(g.versions.len()), runtime.GOMAXPROCS(0))

	b := builder{g: g, postings: make([]int, g.objects.pages()+1), batchSize: batchSize}
	for ref := uint32(1); ref <= g.versions.len(); ref++ {
		ver := g.versions.at(ref)
		b.postings[ver.object>>pageBits]++
		b.postings[ver.subject>>pageBits]++
	}

	var workers sync.WaitGroup
	for range workerCount {
		workers.Go(b.work)
	}
	workers.Wait()
	return b.err
}

// minBuildBatch and maxBuildBatch bound the number of postings that a worker sorts at a time. Small batches
// save memory but cost time, because every batch has to scan all tuple versions. A batch always includes at
// least one whole page.
const (
	minBuildBatch = 64 << 10
	maxBuildBatch = 4 << 20
)

// planBuild returns the number of workers and the batch size for the given number of postings. It aims for four
// batches per worker, so that the workers together hold only a quarter of the postings at a time. Batches have a
// minimum size, so this leaves some CPUs of a large machine unused.
func planBuild(postings, cpus int) (workers, batchSize int) {
	const minWorkers, batchesPerWorker = 2, 4
	held := postings / batchesPerWorker
	workers = min(max(held/minBuildBatch, minWorkers), cpus)
	return workers, min(max(held/workers, minBuildBatch), maxBuildBatch)
}

// A builder holds the state that the workers of buildTupleSets share. Each worker repeatedly claims a
// range of pages, collects their postings in one pass over all tuple versions, and builds the pages.
type builder struct {
	g *generation
	// postings holds the number of postings that each page will have.
	postings []int
	// batchSize is the number of postings that a worker claims at a time.
	batchSize int

	// mu guards the fields below. It also guards the parts of g that all pages share: the tuple set counters,
	// the big tuple sets and the pair index.
	mu sync.Mutex
	// next is the first page that no worker has claimed.
	next int
	// err is the first error of any worker.
	err error
}

// A tupleSetEntry is a posting together with the owner and key of its tuple set.
type tupleSetEntry struct {
	owner   ObjectID
	key     tupleSetKey
	posting posting
}

// work builds batches of pages until all pages are built or an error occurs.
func (b *builder) work() {
	var entries, sorted []tupleSetEntry
	for {
		from, to := b.claim()
		if from == to {
			return
		}

		// Divide the entries slice into one segment per page. Each element of ends initially holds the start
		// of its segment. The distribute call advances it to the end.
		ends := make([]int, to-from)
		n := 0
		for i := range ends {
			ends[i] = n
			n += b.postings[from+i]
		}
		entries = slices.Grow(entries[:0], n)[:n]
		b.distribute(entries, ends, from)

		start := 0
		for i, end := range ends {
			sorted = sortEntries(entries[start:end], sorted)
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

// claim reserves the pages in [from, to) for the calling worker. The range is empty when no page is left.
func (b *builder) claim() (from, to int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	from, to = b.next, b.next
	for n := 0; to < b.g.objects.pages() && (to == from || n+b.postings[to] <= b.batchSize); to++ {
		n += b.postings[to]
	}
	b.next = to
	return from, to
}

// distribute collects the postings of a range of pages into entries, grouped by page. The range is [from,
// from+len(ends)), and ends holds one write position per page. On entry, each position is the start of the
// page's segment in entries. On return, it is the end.
func (b *builder) distribute(entries []tupleSetEntry, ends []int, from int) {
	g := b.g
	for ref := uint32(1); ref <= g.versions.len(); ref++ {
		ver := g.versions.at(ref)
		x := posting(ref)
		if ver.meta.Load() != 0 {
			x |= marked
		}
		if k := int(ver.object>>pageBits) - from; k >= 0 && k < len(ends) {
			entries[ends[k]] = tupleSetEntry{owner: ver.object, key: keyOf(ver.shape, forward), posting: posting(ver.subject)<<32 | x}
			ends[k]++
		}
		if k := int(ver.subject>>pageBits) - from; k >= 0 && k < len(ends) {
			entries[ends[k]] = tupleSetEntry{owner: ver.subject, key: keyOf(ver.shape, reverse), posting: posting(ver.object)<<32 | x}
			ends[k]++
		}
	}
}

// sortEntries sorts the entries of one page by owner, using a counting sort, and then by tuple set key. The
// sort is stable, so the postings in each tuple set stay in creation order. The second argument is a buffer
// to reuse for the result.
func sortEntries(entries, sorted []tupleSetEntry) []tupleSetEntry {
	var ends [pageObjects]int
	for i := range entries {
		ends[entries[i].owner&(pageObjects-1)]++
	}

	// Turn each owner's count into the start of its segment. Copying the entries advances it to the end.
	n := 0
	for i := range ends {
		ends[i], n = n, n+ends[i]
	}

	sorted = slices.Grow(sorted[:0], n)[:n]
	for i := range entries {
		end := &ends[entries[i].owner&(pageObjects-1)]
		sorted[*end] = entries[i]
		*end++
	}

	start := 0
	for _, end := range ends {
		if end-start > 1 {
			slices.SortStableFunc(sorted[start:end], func(a, b tupleSetEntry) int { return cmp.Compare(a.key, b.key) })
		}
		start = end
	}
	return sorted
}

// build builds page k from its sorted postings.
func (b *builder) build(k int, sorted []tupleSetEntry) error {
	old := (*b.g.objects.dir.Load())[k].Load()
	p := newPage(len(old.headers)/headerWords, wordsFor(sorted))
	for at := 0; at < len(p.headers); at += headerWords {
		p.headers[at+wordName] = old.headers[at+wordName]
	}

	for entries := range runs(sorted, sameOwner) {
		if err := b.buildObject(p, entries); err != nil {
			return err
		}
	}

	b.mu.Lock()
	defer b.mu.Unlock()
	b.g.objects.put(k, p)
	return nil
}

func sameOwner(a, b *tupleSetEntry) bool    { return a.owner == b.owner }
func sameTupleSet(a, b *tupleSetEntry) bool { return a.owner == b.owner && a.key == b.key }

// runs splits entries into groups of adjacent equal elements, and yields each group. It calls same to compare
// two elements.
func runs(entries []tupleSetEntry, same func(a, b *tupleSetEntry) bool) func(yield func([]tupleSetEntry) bool) {
	return func(yield func([]tupleSetEntry) bool) {
		for i := 0; i < len(entries); {
			j := i + 1
			for j < len(entries) && same(&entries[i], &entries[j]) {
				j++
			}
			if !yield(entries[i:j]) {
				return
			}
			i = j
		}
	}
}

// wordsFor returns the number of words that a page's body needs for the sorted entries.
func wordsFor(sorted []tupleSetEntry) (words int) {
	for entries := range runs(sorted, sameOwner) {
		sets := 0
		for set := range runs(entries, sameTupleSet) {
			sets++
			if len(set) > 1 && len(set) <= maxListed {
				words += 1 + len(set)
			}
		}
		if sets > headerTupleSets {
			words += blockWords(sets)
		}
	}
	return words
}

// buildObject builds all tuple sets of one object in p. The entries belong to that object, and are sorted by
// tuple set.
func (b *builder) buildObject(p *page, entries []tupleSetEntry) error {
	at := int(entries[0].owner&(pageObjects-1)) * headerWords
	sets := 0
	for range runs(entries, sameTupleSet) {
		sets++
	}

	r := p.headers[at : at+headerWords]
	block := 0
	if sets > headerTupleSets {
		block = p.alloc(blockWords(sets))
		p.body[block] = uint64(sets)
		r[wordSecond] = blockOf(block, sets)
	}

	for set := range runs(entries, sameTupleSet) {
		value, err := b.buildTupleSet(p, set)
		if err != nil {
			return err
		}
		r[wordName] |= set[0].key.bit()
		if sets > headerTupleSets {
			p.putInBlock(block, set[0].key, value)
		} else {
			p.addTupleSet(at, set[0].key, value)
		}
	}
	return nil
}

// buildTupleSet stores the postings of one tuple set, and returns the value to put in the object's header or
// block (see page).
func (b *builder) buildTupleSet(p *page, set []tupleSetEntry) (value uint64, err error) {
	if len(set) == 1 {
		return uint64(set[0].posting), nil
	}
	if key := set[0].key; key.dir() == forward {
		if err := b.checkVersionChain(set); err != nil {
			return 0, err
		}
	}
	if len(set) > maxListed {
		return b.buildBigTupleSet(set), nil
	}

	list := p.alloc(1 + len(set))
	words := p.body[list+1 : list+1+len(set)]
	for i := range set {
		words[i] = uint64(set[i].posting)
	}

	var counters uint32
	if len(set) >= smallTupleSet {
		b.mu.Lock()
		counters = b.indexLongTupleSet(set, postings{page: p, list: uint32(list) + 1, n: int32(len(words))})
		b.mu.Unlock()
	}
	p.body[list] = uint64(headOf(counters, len(set), len(set)))
	return isList | uint64(list), nil
}

// checkVersionChain rejects a snapshot in which a tuple has two live versions. It checks that each version in
// a forward tuple set links to the previous version of the same tuple. That is sufficient, because the loader
// links a version only to a deleted predecessor.
func (b *builder) checkVersionChain(set []tupleSetEntry) error {
	bySubject := set
	if !slices.IsSortedFunc(set, func(a, b tupleSetEntry) int { return cmp.Compare(a.posting.other(), b.posting.other()) }) {
		bySubject = slices.Clone(set)
		slices.SortFunc(bySubject, func(a, b tupleSetEntry) int {
			return cmp.Or(cmp.Compare(a.posting.other(), b.posting.other()), cmp.Compare(a.posting.ref(), b.posting.ref()))
		})
	}
	for i := 1; i < len(bySubject); i++ {
		older, x := bySubject[i-1].posting, bySubject[i].posting
		if x.other() == older.other() && b.g.meta(b.g.versions.at(x.ref())).older != older.ref() {
			return fmt.Errorf("tuple version %d does not follow version %d", x.ref(), older.ref())
		}
	}
	return nil
}

// indexLongTupleSet creates the counters for a long tuple set, and returns a reference to them. If the set is
// a forward set and too long to scan, its postings are also added to the pair index. The caller must hold
// b.mu.
func (b *builder) indexLongTupleSet(set []tupleSetEntry, p postings) (counters uint32) {
	if set[0].key.dir() == forward && len(set) > maxScanned {
		for i := range set {
			b.g.addPair(set[i].posting.ref())
		}
	}
	return b.g.addCounters(p)
}

// buildBigTupleSet stores a tuple set that is too long for a page, and returns the tagged reference to store
// in the page instead.
func (b *builder) buildBigTupleSet(set []tupleSetEntry) (value uint64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	ref, big := b.g.bigTupleSets.next()
	for i := range set {
		big.add(set[i].posting)
	}
	big.counters = b.indexLongTupleSet(set, postings{big: big.chunks.Load(), n: int32(len(set))})
	b.g.bigTupleSets.publish()
	return bigList | uint64(ref)
}
