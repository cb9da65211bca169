package graph

import (
	"cmp"
	"math/bits"
	"slices"

	"github.com/pemba-authz/pemba/store"
)

// shapeRole describes how a union search treats the tuples of one shape.
type shapeRole struct {
	// id is 0 in the zero role, which means that the search ignores the shape.
	id store.ShapeID
	// shape is an index into Graph.shapes.
	shape int32
	// next is the search to run on the subjects of the tuples, or -1 if the tuples are not followed.
	next int32
	// names is set if the tuples may name a subject of the query or one of its groups.
	names bool
}

// shapeRoles maps each shape to its shapeRole in one union search. It is usually a small hash table. A search
// with many shapes uses a bit set instead, to save memory in very large schemas.
type shapeRoles struct {
	// small is the hash table. It uses open addressing, and its length is a power of two. If it is nil,
	// the other fields are used.
	small []shapeRole

	// known is Graph.shapeAt, which all searches share.
	known []shapeSlot
	// first is the offset of the bit set below: bit i stands for the shape with index first+i.
	first int32
	// names is a bit set of the shapes whose tuples may name a subject or a group.
	names []uint64
	// arrows holds the roles whose tuples lead to other objects.
	arrows []shapeRole
}

// shapeSlot is a slot in a hash table that maps the ID of a shape to its index in Graph.shapes. An empty
// slot has the id 0.
type shapeSlot struct {
	id    store.ShapeID
	shape int32
}

// lookup returns the role of a shape, or the zero role if it has none.
func (sr *shapeRoles) lookup(id store.ShapeID) shapeRole {
	if sr.small == nil {
		return sr.lookupLarge(id)
	}
	mask := len(sr.small) - 1
	for i := int(id) & mask; ; i = (i + 1) & mask {
		if r := &sr.small[i]; r.id == id || r.id == 0 {
			return *r
		}
	}
}

// lookupLarge implements lookup for the bit set representation.
func (sr *shapeRoles) lookupLarge(id store.ShapeID) shapeRole {
	mask := len(sr.known) - 1
	i := int(id) & mask
	for ; sr.known[i].id != id; i = (i + 1) & mask {
		if sr.known[i].id == 0 {
			return shapeRole{}
		}
	}
	shape := sr.known[i].shape
	for j := range sr.arrows {
		if sr.arrows[j].shape == shape {
			return sr.arrows[j]
		}
	}
	if bit := shape - sr.first; bit >= 0 && int(bit>>6) < len(sr.names) && hasBit(sr.names, bit) {
		return shapeRole{id: id, shape: shape, next: -1, names: true}
	}
	return shapeRole{}
}

// size returns the approximate size of sr in bytes.
func (sr *shapeRoles) size() int {
	const roleSize, wordSize = 16, 8
	return roleSize*(len(sr.small)+len(sr.arrows)) + wordSize*len(sr.names)
}

// newRoles builds a lookup table for the given roles. It sorts the slice by shape.
func (g *Graph) newRoles(list []shapeRole) shapeRoles {
	slices.SortFunc(list, func(a, b shapeRole) int { return cmp.Compare(a.shape, b.shape) })
	var arrows []shapeRole
	for _, r := range list {
		if r.next >= 0 {
			arrows = append(arrows, r)
		}
	}

	// Size the hash table to be less than half full. Switch to the bit set only if it would have no more
	// words than the table has slots.
	size := 1 << bits.Len(uint(2*len(list)))
	if n := len(list); n > g.thresholds.MaxSmallRoles && len(arrows) <= g.thresholds.MaxArrows && int(list[n-1].shape-list[0].shape)/64 < size {
		return g.largeRoles(list, arrows)
	}

	sr := shapeRoles{small: make([]shapeRole, size)}
	for _, r := range list {
		i := int(r.id) & (size - 1)
		for sr.small[i].id != 0 {
			i = (i + 1) & (size - 1)
		}
		sr.small[i] = r
	}
	return sr
}

// largeRoles builds the bit set representation for a list of roles, which must be sorted by shape. The second
// slice is the subset of roles that lead to other objects.
func (g *Graph) largeRoles(list, arrows []shapeRole) shapeRoles {
	if g.shapeAt == nil {
		g.shapeAt = g.indexShapes()
	}
	first := list[0].shape
	sr := shapeRoles{known: g.shapeAt, first: first, arrows: arrows}
	sr.names = make([]uint64, (list[len(list)-1].shape-first)/64+1)
	for _, r := range list {
		if r.names {
			setBit(sr.names, r.shape-first)
		}
	}
	return sr
}

// indexShapes builds the hash table Graph.shapeAt. It uses open addressing, and its length is a power of two.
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
