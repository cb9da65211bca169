package graph

import (
	"cmp"
	"encoding/binary"
	"slices"

	"github.com/pemba-authz/pemba/internal/system/pace"
)

// outline summarizes the tuples and programs that one program uses. It is the input for compiling union
// searches.
type outline struct {
	// named lists the program's rewrites whose tuples name subjects, in ascending order.
	named []int32
	// edges lists the programs that the program calls or reaches through arrows.
	edges []outlineEdge
}

// outlineEdge is a reference from one program to another.
type outlineEdge struct {
	// shape is the shape of the tuples to follow, or -1 if the edge stays on the same object.
	shape  int32
	target int32
}

// outlines returns the outline of each program for which isUnion is true. It reports false if the
// outlines exceed MaxOutlineEdges.
func (g *Graph) outlines(pacer *pace.Pacer, isUnion []bool) ([]outline, bool) {
	all := make([]outline, len(g.programs))
	edgeCount := 0
	for p := range all {
		if !isUnion[p] {
			continue
		}

		o := &all[p]
		g.eachPart(g.programs[p].body, true, func(i int32, r rewrite) {
			pacer.Step(r.size())
			switch r.op {
			case opProbe, opMembers:
				o.named = append(o.named, i)
			case opCall:
				o.edges = append(o.edges, outlineEdge{shape: -1, target: r.from})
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

		edgeCount += len(o.edges)
		if edgeCount > g.thresholds.MaxOutlineEdges {
			return nil, false
		}
	}
	return all, true
}

// equivalent maps each union-only program to the first program that reads the same tuples in the same way, so
// that these programs can share one search.
//
// It computes the coarsest bisimulation by partition refinement, as when minimizing a finite automaton.
// Programs start in the same class if they look for subjects in the same tuples. Each round then splits the
// classes whose members lead to different classes. If the classes still change after MaxRefinements rounds,
// no programs share a search.
func (g *Graph) equivalent(pacer *pace.Pacer, outlines []outline, isUnion []bool) []int32 {
	class, next := make([]int32, len(g.programs)), make([]int32, len(g.programs))
	count := classify(class, isUnion, func(key []byte, p int32) []byte {
		pacer.Step(1 + len(outlines[p].named))
		key = binary.LittleEndian.AppendUint32(key, uint32(g.programs[p].typ))
		for _, i := range outlines[p].named {
			key = binary.LittleEndian.AppendUint32(key, uint32(i))
		}
		return key
	})

	var edges []outlineEdge
	for range g.thresholds.MaxRefinements {
		n := classify(next, isUnion, func(key []byte, p int32) []byte {
			pacer.Step(1 + len(outlines[p].edges))
			edges = edges[:0]
			for _, l := range outlines[p].edges {
				edges = append(edges, outlineEdge{l.shape, class[l.target]})
			}
			slices.SortFunc(edges, func(a, b outlineEdge) int {
				return cmp.Or(cmp.Compare(a.shape, b.shape), cmp.Compare(a.target, b.target))
			})

			key = binary.LittleEndian.AppendUint32(key, uint32(class[p]))
			for _, l := range slices.Compact(edges) {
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

// classify groups the union-only programs by the key function. It sets class[p] to the first program in p's
// group, and returns the number of groups.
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
