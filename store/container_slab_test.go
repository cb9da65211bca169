package store

import (
	"math/rand/v2"
	"strings"
	"testing"
)

func TestSlab_ElementsStayWhereTheyAre(t *testing.T) {
	const n = 5000
	var s slab[uint32]
	first := map[uint32]*uint32{}
	for want := uint32(1); want <= n; want++ {
		ref, e := s.next()
		if ref != want || *e != 0 || s.len() != want-1 {
			t.Fatalf("element %d: reference %d, %d in use, already %d", want, ref, s.len(), *e)
		}
		*e, first[ref] = ref, e
		s.publish()
	}
	for ref, e := range first {
		if s.at(ref) != e || *e != ref {
			t.Fatalf("element %d is at %p with the value %d, want it at %p with the value %d", ref, s.at(ref), *e, e, ref)
		}
	}
}

// TestSlab_LeavesLittleUnused checks that a growing slab never allocates much more than it uses.
func TestSlab_LeavesLittleUnused(t *testing.T) {
	var s slab[byte]
	capacity := func() (n int) {
		for _, c := range s.inner {
			n += len(c)
		}
		if outer := s.outer.Load(); outer != nil {
			for _, c := range outer {
				n += len(c)
			}
		}
		return n
	}
	for s.len() < 20_000 {
		s.next()
		s.publish()
		if used := int(s.len()); capacity() > used+used/3+firstChunk {
			t.Fatalf("got room for %d elements with %d in use, want at most a third more", capacity(), used)
		}
	}
}

func TestSlab_TheLastReferenceHasAChunk(t *testing.T) {
	var s slab[byte]
	s.outer.Store(new([outerChunks][]byte))
	// The chunk has not been allocated, so the access must panic on an empty slice. A different panic
	// would mean that the list of chunks is too short.
	defer func() {
		if err := recover(); err == nil || !strings.Contains(err.(error).Error(), "with length 0") {
			t.Fatal(err)
		}
	}()
	s.at(1<<31 - 1)
}

func TestArena_ReturnsWhatWasAdded(t *testing.T) {
	const seed = 1
	r := rand.New(rand.NewPCG(seed, seed))
	var a arena
	type entry struct {
		head uint32
		s    string
	}
	kept := map[textRef]entry{}
	for i := range 2000 {
		n := r.IntN(40)
		switch i % 500 {
		case 100:
			n = 1024
		case 200:
			n = maxText
		}
		e := entry{r.Uint32() >> r.IntN(32), strings.Repeat(string(rune('a'+i%26)), n)}
		at := a.add(e.head, e.s)
		if _, taken := kept[at]; taken || at == 0 {
			t.Fatalf("seed %d: got the reference %d, want an unused reference other than 0", seed, at)
		}
		kept[at] = e
	}
	for at, want := range kept {
		if head, s := a.get(at); head != want.head || s != want.s {
			t.Fatalf("seed %d: %d and %d bytes, not the %d added", seed, head, len(s), len(want.s))
		}
	}
}

func TestArena_TakesALongTextFirst(t *testing.T) {
	var a arena
	long, short := strings.Repeat("x", maxText), "y"
	l, s := a.add(1, long), a.add(2, short)
	if _, x := a.get(l); x != long {
		t.Fatalf("got a different string of %d bytes, want the long string of %d bytes", len(x), len(long))
	}
	if _, x := a.get(s); x != short {
		t.Fatalf("got %.80q, want %.80q", x, short)
	}
}

// Beyond a certain size, an arena grows by chunks of a fixed size, which it keeps in another list.
func TestArena_Overflows(t *testing.T) {
	// Skip most of the earlier chunks, which need not exist.
	a := arena{used: (firstOverflow - 4*maxChunkBits + 11) << maxChunkBits}
	var refs []textRef
	textOf := func(i int) string { return strings.Repeat(string(rune('a'+i)), maxText-i*1000) }
	for i := range 10 {
		refs = append(refs, a.add(uint32(i), textOf(i)))
	}
	for i, ref := range refs {
		if head, text := a.get(ref); head != uint32(i) || text != textOf(i) {
			t.Errorf("string %d: got the head %d and %d bytes, want %d bytes", i, head, len(text), len(textOf(i)))
		}
	}
	if a.overflow.Load() == nil || a.bytes() > 14<<20 {
		t.Errorf("got %d bytes and the overflow %v, want an overflow and at most 14 MiB", a.bytes(), a.overflow.Load() != nil)
	}
}
