package graph

import (
	"cmp"
	"math/bits"
	"slices"

	"github.com/pemba-authz/pemba/store"
)

// role says what the tuples of a shape mean to a search.
type role struct {
	id    store.ShapeID // 0 = none
	shape int32         // of g.shapes
	next  int32         // the search that they lead to, -1 = none
	names bool          // they may name a subject, or a group of it
}

// roles are the roles of one search. A few are a small hash table. Many are bits, because a
// large schema has thousands of permissions that hundreds of relations grant.
type roles struct {
	small []role // open addressing, a power of two; nil = they are many

	known  []shapeSlot // all shapes of the graph
	first  int32       // shape of the first bit
	names  []uint64    // the shapes that may name a subject
	arrows []role      // the shapes that lead on, by shape
}

// shapeSlot maps the ID of a shape to its index in g.shapes: open addressing, a power of two.
type shapeSlot struct {
	id    store.ShapeID // 0 = none
	shape int32
}

// of returns the role of a shape, with id 0 if it has none.
func (t *roles) of(id store.ShapeID) role {
	if t.small == nil {
		return t.ofLarge(id)
	}
	mask := len(t.small) - 1
	for i := int(id) & mask; ; i = (i + 1) & mask {
		if r := &t.small[i]; r.id == id || r.id == 0 {
			return *r
		}
	}
}

func (t *roles) ofLarge(id store.ShapeID) role {
	mask, i := len(t.known)-1, 0
	for i = int(id) & mask; t.known[i].id != id; i = (i + 1) & mask {
		if t.known[i].id == 0 {
			return role{}
		}
	}
	shape := t.known[i].shape
	for j := range t.arrows {
		if t.arrows[j].shape == shape {
			return t.arrows[j]
		}
	}
	if bit := shape - t.first; bit >= 0 && int(bit>>6) < len(t.names) && hasBit(t.names, bit) {
		return role{id, shape, -1, true}
	}
	return role{}
}

// size returns the approximate size of t in bytes.
func (t *roles) size() int { return 16*(len(t.small)+len(t.arrows)) + 8*len(t.names) }

// Limits for roles as bits: with fewer roles, bits do not pay.
const (
	maxSmallRoles = 32
	maxArrows     = 8
)

// newRoles sorts all by shape and returns them as roles.
func (g *Graph) newRoles(all []role) roles {
	slices.SortFunc(all, func(a, b role) int { return cmp.Compare(a.shape, b.shape) })
	var ways []role
	for _, r := range all {
		if r.next >= 0 {
			ways = append(ways, r)
		}
	}
	size := 1 << bits.Len(uint(2*len(all)))
	if n := len(all); n > maxSmallRoles && len(ways) <= maxArrows && int(all[n-1].shape-all[0].shape)/64 < size {
		return g.largeRoles(all, ways)
	}
	t := roles{small: make([]role, size)}
	for _, r := range all {
		i := int(r.id) & (size - 1)
		for t.small[i].id != 0 {
			i = (i + 1) & (size - 1)
		}
		t.small[i] = r
	}
	return t
}

func (g *Graph) largeRoles(all, ways []role) roles {
	if g.shapeAt == nil {
		g.shapeAt = g.indexShapes()
	}
	first := all[0].shape
	t := roles{known: g.shapeAt, first: first, arrows: ways}
	t.names = make([]uint64, (all[len(all)-1].shape-first)/64+1)
	for _, r := range all {
		if r.names {
			setBit(t.names, r.shape-first)
		}
	}
	return t
}

func (g *Graph) indexShapes() []shapeSlot {
	slots := make([]shapeSlot, 1<<bits.Len(uint(len(g.shapes)+len(g.shapes)/2)))
	mask := len(slots) - 1
	for s := range g.shapes {
		i := int(g.shapes[s].id) & mask
		for slots[i].id != 0 {
			i = (i + 1) & mask
		}
		slots[i] = shapeSlot{g.shapes[s].id, int32(s)}
	}
	return slots
}
