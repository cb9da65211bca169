package graph

import (
	"github.com/pemba-authz/pemba/internal/scc"
	"github.com/pemba-authz/pemba/internal/system/pace"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// computeCycles fills g.cyclic. It marks the rewrites of every program that depends on itself through the
// right side of an exclusion or through .all(). A check of such a program can fail even if one operand seems
// to deny it, so lists must follow all operands of a marked intersection.
func (g *Graph) computeCycles(pacer *pace.Pacer) {
	edges := make([][]cycleEdge, len(g.programs))
	finder := scc.New(func(p int32) []int32 {
		g.appendEdges(pacer, &edges[p], g.programs[p].body, false)
		targets := make([]int32, len(edges[p]))
		for i, e := range edges[p] {
			targets[i] = e.to
		}
		return targets
	})

	components := make([]int, len(g.programs))
	for p := range components {
		components[p] = finder.Component(int32(p))
	}

	g.cyclic = make([]bool, len(g.rewrites))
	negative := map[int]bool{} // the components that contain a negative edge
	for p := range g.programs {
		pacer.Step(1 + len(edges[p]))
		for _, e := range edges[p] {
			if e.negative && components[p] == components[e.to] {
				negative[components[p]] = true
			}
		}
	}

	for p := range g.programs {
		g.programs[p].isCyclic = negative[components[p]]
		body := g.programs[p].rewrites
		for i := body.from; i < body.to; i++ {
			g.cyclic[i] = g.programs[p].isCyclic
		}
	}
}

// cycleEdge points from a program to a program that it depends on. The edge is negative if the dependency is
// on the right side of an exclusion or inside .all().
type cycleEdge struct {
	to       int32
	negative bool
}

// appendEdges appends an edge for each program that rewrite i uses.
func (g *Graph) appendEdges(pacer *pace.Pacer, edges *[]cycleEdge, i int32, negative bool) {
	r := g.rewrites[i]
	pacer.Step(r.size())
	switch r.op {
	case opCall:
		*edges = append(*edges, cycleEdge{r.from, negative})
	case opMembers:
		for _, s := range g.shapes[r.from:r.to] {
			*edges = append(*edges, cycleEdge{s.program, negative})
		}
	case opArrow, opAll:
		for _, h := range g.hops[r.from:r.to] {
			if h.target >= 0 {
				*edges = append(*edges, cycleEdge{h.target, negative || r.op == opAll})
			}
		}
	case opUnion, opIntersection:
		for _, k := range g.children[r.from:r.to] {
			g.appendEdges(pacer, edges, k, negative)
		}
	case opExclusion:
		g.appendEdges(pacer, edges, r.from, negative)
		g.appendEdges(pacer, edges, r.to, true)
	}
}

// fromCycles adds the objects that may be in a negative cycle through .all(). Check fails on such an object
// for every subject, so the list must report it even if it is unreachable from the subjects. To find these
// objects, fromCycles scans the relation on the left of .all(). This is needed only for schemas with the
// "negative-recursion" warning.
func (l *objectList) fromCycles() {
	for number, p := range l.index.programs {
		body := l.g.programs[p].rewrites
		for i := body.from; i < body.to; i++ {
			if r := l.g.rewrites[i]; r.op == opAll && l.g.cyclic[i] {
				l.fromTupleset(&reverseEdge{target: int32(number), guarded: true}, r.span)
			}
		}
	}
}

// fromTupleset scans the relation on the left of an arrow, and adds a state for every object that has a tuple
// in it.
func (l *objectList) fromTupleset(edge *reverseEdge, hops span) {
	for _, h := range l.g.hops[hops.from:hops.to] {
		shape := l.g.shapes[h.shape].id
		if l.reader.contextual != nil {
			for _, k := range l.reader.contextual.order {
				if k.shape == shape {
					l.addState(edge, k.object, origin{})
				}
			}
		}

		symbols := l.view.Symbols()
		key := symbols.Shape(shape)
		f := tuple.Filter{Type: symbols.Name(key.Type), Relation: symbols.Name(key.Relation)}
		pause := func() error {
			l.reader.skip(store.ScanStep)
			return l.reader.err
		}

		if !l.canContinue() {
			return
		}
		err := l.view.Scan(f, nil, pause, func(t tuple.Tuple) bool {
			if l.reader.chargeRead() {
				l.addState(edge, l.view.FindObject(key.Type, t.Object.ID), origin{})
			}
			return l.canContinue()
		})
		if err != nil {
			return
		}
	}
}
