package store

import (
	"unsafe"

	"github.com/pemba-authz/pemba/internal/system/prefetch"
)

// Prefetch starts to load obj's header, which leads to its tuple sets, into the CPU cache. It ignores IDs
// that the store has not assigned.
func (v *View) Prefetch(obj ObjectID) {
	if obj <= ObjectID(v.g.objects.len()) {
		v.g.prefetch(obj)
	}
}

// PrefetchTupleSets starts to load obj's tuple sets into the CPU cache. It has to read obj's header, so it
// works best some time after a call to Prefetch.
func (v *View) PrefetchTupleSets(obj ObjectID) {
	if obj <= ObjectID(v.g.objects.len()) {
		v.g.prefetchTupleSets(obj)
	}
}

func (g *generation) prefetch(obj ObjectID) {
	if obj != 0 {
		p, at := g.objects.at(obj)
		prefetch.Line(unsafe.Pointer(&p.headers[at]))
	}
}

func (g *generation) prefetchTupleSets(obj ObjectID) {
	if obj == 0 {
		return
	}
	p, at := g.objects.at(obj)
	second := load(&p.headers[at+wordSecond])
	if second>>tagShift != isBlock>>tagShift {
		// The object has no block, so its tuple sets are in the header that was just read.
		return
	}
	p.prefetchBlock(second)
}

// prefetchBlock starts to load a block. value is the header word that refers to the block.
func (p *page) prefetchBlock(value uint64) {
	words := min(blockWords(int(value>>32&maxBlockCapacity)), maxPrefetchedWords)
	prefetch.Lines(unsafe.Pointer(&p.body[uint32(value)]), 8*words)
}

// maxPrefetchedWords bounds how much of a block is prefetched.
const maxPrefetchedWords = 64

// prefetch starts to load the slot at which the search begins.
func (p *probe) prefetch() {
	if slots := *p.slots; p.index < len(slots) {
		prefetch.Line(unsafe.Pointer(&slots[p.index]))
	}
}
