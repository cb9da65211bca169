package prove

import (
	"cmp"
	"maps"
	"slices"

	"github.com/pemba-authz/pemba/schema"
)

// A typeEdge says that the tuples of a relation lead the proof from the relation's type to another type.
type typeEdge struct {
	relation schema.RelationName
	to       string
}

// typeEdgeOf returns the step between types that e, an edge of m, takes. It reports false if e stays on its object,
// or ends at a plain subject.
func typeEdgeOf(m *member, e edge) (typeEdge, bool) {
	switch {
	case e.tupleset != nil:
		return typeEdge{schema.RelationName{Type: m.typ, Name: e.tupleset.Name}, e.to.typ}, true
	case e.isUserset:
		return typeEdge{schema.RelationName{Type: m.typ, Name: m.Name}, e.to.typ}, true
	}
	return typeEdge{}, false
}

// relationsOnCycles returns the sorted relations of the edges that lie on a cycle of types. Only their tuples can lead
// an object back to itself.
func relationsOnCycles(b *budget, edges map[typeEdge]bool) []schema.RelationName {
	next := map[string][]string{}
	for e := range edges {
		next[e.relation.Type] = append(next[e.relation.Type], e.to)
	}
	// This is Tarjan's algorithm. Types on one cycle end with the same value in component.
	index, component := map[string]int{}, map[string]int{}
	var stack []string
	var visit func(typ string) int
	visit = func(typ string) int {
		b.spend(1)
		if component[typ] != 0 {
			return unconditional
		}
		if index[typ] != 0 {
			return index[typ]
		}
		index[typ] = len(index) + 1
		height, low := len(stack), index[typ]
		stack = append(stack, typ)
		for _, to := range next[typ] {
			low = min(low, visit(to))
		}
		if low < index[typ] {
			return low
		}
		for _, done := range stack[height:] {
			component[done] = index[typ]
		}
		stack = stack[:height]
		return unconditional
	}
	found := map[schema.RelationName]bool{}
	for e := range edges {
		visit(e.relation.Type)
		if component[e.relation.Type] == component[e.to] {
			found[e.relation] = true
		}
	}
	return slices.SortedFunc(maps.Keys(found), func(a, b schema.RelationName) int { return cmp.Compare(a.String(), b.String()) })
}
