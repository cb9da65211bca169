package store

import (
	"unsafe"

	"github.com/pemba-authz/pemba/internal/system/prefetch"
)

// Prefetch starts to load n's record into the processor's cache.
func (v *View) Prefetch(n ObjectID) {
	if n <= ObjectID(v.g.nodes.len()) {
		v.g.prefetch(n)
	}
}

// PrefetchRows starts to load n's rows. It reads n's record, so call Prefetch
// some time before.
func (v *View) PrefetchRows(n ObjectID) {
	if n <= ObjectID(v.g.nodes.len()) {
		v.g.prefetchRows(n)
	}
}

func (g *generation) prefetch(n ObjectID) {
	if n != 0 {
		p, at := g.nodes.at(n)
		prefetch.Line(unsafe.Pointer(&p.records[at]))
	}
}

func (g *generation) prefetchRows(n ObjectID) {
	if n == 0 {
		return
	}
	p, at := g.nodes.at(n)
	second := load(&p.records[at+wordSecond])
	if second>>61 != isBlock>>61 {
		return // the record contains the rows
	}
	p.prefetchBlock(second)
}

// prefetchBlock starts to load the block that a value refers to.
func (p *page) prefetchBlock(value uint64) {
	words := min(blockWords(int(value>>32&maxBlockCapacity)), maxPrefetchedWords)
	prefetch.Lines(unsafe.Pointer(&p.body[uint32(value)]), 8*words)
}

// maxPrefetchedWords bounds how much of a block is prefetched.
const maxPrefetchedWords = 64

// prefetch starts to load the slot at which the search begins.
func (p *probe) prefetch() {
	if slots := *p.slots; p.at < len(slots) {
		prefetch.Line(unsafe.Pointer(&slots[p.at]))
	}
}
