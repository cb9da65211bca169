package graph

import (
	"cmp"
	"encoding/binary"
	"slices"
)

// outline is what matters of a program for searches: the rewrites whose tuples name subjects,
// sorted, and the programs that it leads to.
type outline struct {
	named []int32
	edges []outlineEdge
}

// outlineEdge leads to a program over the tuples of a shape.
type outlineEdge struct {
	shape  int32 // -1 = on the same object
	target int32
}

// maxOutlineEdges is the largest number of leads of all outlines.
const maxOutlineEdges = 1 << 21

// outlines returns the outlines of all unions; false if they are too large.
func (g *Graph) outlines(isUnion []bool) ([]outline, bool) {
	all, leads := make([]outline, len(g.programs)), 0
	for p := range all {
		if !isUnion[p] {
			continue
		}
		o := &all[p]
		g.eachPart(g.programs[p].body, true, func(i int32, r rewrite) {
			switch r.op {
			case opProbe, opMembers:
				o.named = append(o.named, i)
			case opCall:
				o.edges = append(o.edges, outlineEdge{-1, r.from})
			case opArrow:
				for _, h := range g.hops[r.from:r.to] {
					if h.target >= 0 {
						o.edges = append(o.edges, outlineEdge(h))
					}
				}
			}
		})
		slices.Sort(o.named)
		o.named = slices.Compact(o.named)
		if leads += len(o.edges); leads > maxOutlineEdges {
			return nil, false
		}
	}
	return all, true
}

// maxRefinements is the largest number of rounds of equivalent.
const maxRefinements = 16

// equivalent returns, for each union, the first program that reads the same tuples in the same way;
// these programs share one search. It starts with the programs that name subjects by the same
// tuples, and separates those that lead to different programs, until nothing changes (the
// coarsest bisimulation). If that takes too many rounds, programs share nothing.
func (g *Graph) equivalent(outlines []outline, isUnion []bool) []int32 {
	class, next := make([]int32, len(g.programs)), make([]int32, len(g.programs))
	count := classify(class, isUnion, func(key []byte, p int32) []byte {
		key = binary.LittleEndian.AppendUint32(key, uint32(g.programs[p].typ))
		for _, i := range outlines[p].named {
			key = binary.LittleEndian.AppendUint32(key, uint32(i))
		}
		return key
	})
	var leads []outlineEdge
	for range maxRefinements {
		n := classify(next, isUnion, func(key []byte, p int32) []byte {
			leads = leads[:0]
			for _, l := range outlines[p].edges {
				leads = append(leads, outlineEdge{l.shape, class[l.target]})
			}
			slices.SortFunc(leads, func(a, b outlineEdge) int {
				return cmp.Or(cmp.Compare(a.shape, b.shape), cmp.Compare(a.target, b.target))
			})
			key = binary.LittleEndian.AppendUint32(key, uint32(class[p]))
			for _, l := range slices.Compact(leads) {
				key = binary.LittleEndian.AppendUint32(key, uint32(l.shape))
				key = binary.LittleEndian.AppendUint32(key, uint32(l.target))
			}
			return key
		})
		class, next = next, class
		if n == count {
			return class
		}
		count = n
	}
	for p := range class {
		class[p] = int32(p)
	}
	return class
}

// classify maps each program to the first one with the same key, and returns the number of
// keys.
func classify(class []int32, isUnion []bool, key func(to []byte, p int32) []byte) int {
	first := map[string]int32{}
	var buf []byte
	for p := range class {
		if !isUnion[p] {
			continue
		}
		buf = key(buf[:0], int32(p))
		q, known := first[string(buf)]
		if !known {
			q = int32(p)
			first[string(buf)] = q
		}
		class[p] = q
	}
	return len(first)
}
