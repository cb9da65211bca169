package store

import "sync/atomic"

// An objectTable holds the pages of a generation and finds the page and the header of each object.
// There may be one writer, and readers need no lock.
type objectTable struct {
	// dir lists the pages. The upper bits of an ObjectID select the page. The writer replaces pages,
	// and the list itself, by storing a pointer to a complete copy.
	dir atomic.Pointer[[]atomic.Pointer[page]]
	// n is the number of objects. Their IDs are 1 to n. The writer raises n only after the new
	// object's header has been written.
	n atomic.Uint32
	// words is the total size of all page bodies. unused is how many of those words are free or garbage. Only
	// the writer accesses these fields.
	words, unused int
	// repacked is the number of pages that the current repacking pass has visited.
	repacked int
}

// firstHeaders is the number of object headers in a new page. The number doubles as needed.
const firstHeaders = 8

func (t *objectTable) len() uint32 { return t.n.Load() }

// at returns obj's page and the index in p.headers at which obj's header begins.
func (t *objectTable) at(obj ObjectID) (p *page, at int) {
	return (*t.dir.Load())[obj>>pageBits].Load(), int(obj&(pageObjects-1)) * headerWords
}

// add adds an object whose name is stored at the given position, and returns its ID.
func (t *objectTable) add(name textRef) ObjectID {
	obj := ObjectID(t.n.Load() + 1)
	k, i := int(obj>>pageBits), int(obj&(pageObjects-1))
	if p := t.dir.Load(); p == nil || k >= len(*p) {
		t.growDir(p)
	}
	p := (*t.dir.Load())[k].Load()
	if p == nil {
		p = newPage(firstHeaders, firstHeaders)
		t.put(k, p)
	} else if i >= len(p.headers)/headerWords {
		p = p.grown(2*i, i)
		t.put(k, p)
	}
	p.setName(i*headerWords, name)
	t.n.Store(uint32(obj))
	return obj
}

// growDir doubles the size of the page directory. p is the current directory, and may be nil.
func (t *objectTable) growDir(p *[]atomic.Pointer[page]) {
	if p == nil {
		p = new([]atomic.Pointer[page])
	}
	dir := make([]atomic.Pointer[page], max(1, 2*len(*p)))
	for i := range *p {
		dir[i].Store((*p)[i].Load())
	}
	t.dir.Store(&dir)
}

// pages returns the number of pages in use.
func (t *objectTable) pages() int {
	if t.dir.Load() == nil {
		return 0
	}
	return int(t.len()>>pageBits) + 1
}

// put replaces page k by p.
func (t *objectTable) put(k int, p *page) {
	slot := &(*t.dir.Load())[k]
	if old := slot.Load(); old != nil {
		t.words -= len(old.body)
		t.unused -= old.unused()
	}
	t.words += len(p.body)
	t.unused += p.unused()
	slot.Store(p)
}

// enlarge replaces page k with a copy that has more free space. The second argument is the minimum number of
// words to add. If more than a quarter of the page's body is garbage, the copy leaves the garbage out.
func (t *objectTable) enlarge(k, missing int) {
	p := (*t.dir.Load())[k].Load()
	// Add headroom, so that the page is not copied again soon.
	missing += len(p.body)/4 + 16
	if 4*p.garbage > len(p.body) {
		t.put(k, p.repacked(keepCapacity, missing))
	} else {
		t.put(k, p.grown(len(p.headers)/headerWords, missing))
	}
}

// Pages are repacked only if at least minUnusedWords words are unused in total.
const minUnusedWords = 64 << 10

// needsRepack reports whether repacking is worthwhile: at least an eighth of
// all words is unused.
func (t *objectTable) needsRepack() bool { return t.unused >= minUnusedWords && 8*t.unused > t.words }

// repack frees unused space in pages that are no longer being written. Each call visits up to n more pages,
// and reports whether any remain in the current pass. A page counts as idle if its last posting was added at
// or below the horizon. An idle page is replaced with a packed copy if more than 1/16 of its body is unused.
func (t *objectTable) repack(n int, horizon uint64) (more bool) {
	for ; n > 0 && t.repacked < t.pages(); n-- {
		if p := (*t.dir.Load())[t.repacked].Load(); p.written <= horizon && 16*p.unused() > len(p.body) {
			t.put(t.repacked, p.repacked(tight, 0))
		}
		t.repacked++
	}
	if t.repacked < t.pages() {
		return true
	}
	t.repacked = 0
	return false
}
