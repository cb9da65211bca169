package store

import "sync/atomic"

// nodes maps each node to its page and its record there. One writer, lock-free
// readers.
type nodes struct {
	dir atomic.Pointer[[]atomic.Pointer[page]]
	n   atomic.Uint32 // number of nodes; they are counted from 1
	// Writer only: the size of all pages' bodies and the unused part of it, in
	// words.
	words, unused int
	repacked      int // pages that the current round of repack has visited
}

const firstRecords = 8 // records in a new page; it doubles as needed

func (t *nodes) len() uint32 { return t.n.Load() }

// at returns n's page and the index of its record there.
func (t *nodes) at(n ObjectID) (p *page, at int) {
	return (*t.dir.Load())[n>>pageBits].Load(), int(n&(pageNodes-1)) * recordWords
}

// add adds a node with that name. Readers see it once a published reference
// leads to it.
func (t *nodes) add(name textRef) ObjectID {
	n := ObjectID(t.n.Load() + 1)
	k, i := int(n>>pageBits), int(n&(pageNodes-1))
	if p := t.dir.Load(); p == nil || k >= len(*p) {
		t.growDir(p)
	}
	p := (*t.dir.Load())[k].Load()
	if p == nil {
		p = newPage(firstRecords, firstRecords)
		t.put(k, p)
	} else if i >= len(p.records)/recordWords {
		p = p.grown(2*i, i)
		t.put(k, p)
	}
	p.setName(i*recordWords, name)
	t.n.Store(uint32(n))
	return n
}

func (t *nodes) growDir(p *[]atomic.Pointer[page]) {
	if p == nil {
		p = new([]atomic.Pointer[page])
	}
	dir := make([]atomic.Pointer[page], max(1, 2*len(*p)))
	for i := range *p {
		dir[i].Store((*p)[i].Load())
	}
	t.dir.Store(&dir)
}

func (t *nodes) pages() int {
	if t.dir.Load() == nil {
		return 0
	}
	return int(t.len()>>pageBits) + 1
}

// put replaces page k by p.
func (t *nodes) put(k int, p *page) {
	at := &(*t.dir.Load())[k]
	if old := at.Load(); old != nil {
		t.words -= len(old.body)
		t.unused -= old.unused()
	}
	t.words += len(p.body)
	t.unused += p.unused()
	at.Store(p)
}

// enlarge replaces page k by a copy with room for at least missing more words.
func (t *nodes) enlarge(k, missing int) {
	p := (*t.dir.Load())[k].Load()
	if missing += len(p.body)/4 + 16; 4*p.garbage > len(p.body) {
		t.put(k, p.repacked(missing))
	} else {
		t.put(k, p.grown(len(p.records)/recordWords, missing))
	}
}

// minUnusedWords is the number of unused words below which pages are not
// repacked.
const minUnusedWords = 64 << 10

// needsRepack reports whether repacking is worthwhile: at least an eighth of
// all words is unused.
func (t *nodes) needsRepack() bool { return t.unused >= minUnusedWords && 8*t.unused > t.words }

// repack visits up to n more pages. It copies those without recent writes (none
// above the horizon) and with much unused space into pages that have none. It
// reports whether the round continues.
func (t *nodes) repack(n int, horizon uint64) (more bool) {
	for ; n > 0 && t.repacked < t.pages(); n-- {
		if p := (*t.dir.Load())[t.repacked].Load(); p.written <= horizon && 16*p.unused() > len(p.body) {
			t.put(t.repacked, p.repacked(0))
		}
		t.repacked++
	}
	if t.repacked < t.pages() {
		return true
	}
	t.repacked = 0
	return false
}
