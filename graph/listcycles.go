package graph

import (
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// computeCycles fills g.cyclic. It marks the rewrites of every program that depends on itself through
// the right side of an exclusion or through .all(). A check of such a program can fail even if one
// operand seems to deny it, so lists must follow all operands there.
func (g *Graph) computeCycles() {
	f := &cycleMarker{g: g, edges: make([][]cycleEdge, len(g.programs)), at: make([]cycleVertex, len(g.programs))}
	for p := range g.programs {
		f.edge(&f.edges[p], g.programs[p].body, false)
	}
	for p := range g.programs {
		if f.at[p].index == 0 {
			f.visit(int32(p))
		}
	}
	g.cyclic = make([]bool, len(g.rewrites))
	negative := map[int32]bool{} // the components that contain a negative edge
	for p := range g.programs {
		for _, e := range f.edges[p] {
			if e.negative && f.at[p].component == f.at[e.to].component {
				negative[f.at[p].component] = true
			}
		}
	}
	for p := range g.programs {
		body := g.programs[p].rewrites
		for i := body.from; i < body.to; i++ {
			g.cyclic[i] = negative[f.at[p].component]
		}
	}
}

// cycleEdge says that a program uses the program to. It is negative if the use is on the right side of
// an exclusion or in .all().
type cycleEdge struct {
	to       int32
	negative bool
}

// cycleVertex is the state of one program in Tarjan's algorithm. index is 0 until the program is
// visited, and component is 0 until the program leaves the stack.
type cycleVertex struct {
	index, low, component int32
}

// cycleMarker finds the strongly connected components among the programs, with Tarjan's algorithm.
type cycleMarker struct {
	g          *Graph
	edges      [][]cycleEdge
	at         []cycleVertex
	stack      []int32
	visited    int32
	components int32
}

// edge appends an edge for each program that rewrite i uses.
func (f *cycleMarker) edge(to *[]cycleEdge, i int32, negative bool) {
	g, r := f.g, f.g.rewrites[i]
	switch r.op {
	case opCall:
		*to = append(*to, cycleEdge{r.from, negative})
	case opMembers:
		for _, s := range g.shapes[r.from:r.to] {
			*to = append(*to, cycleEdge{s.program, negative})
		}
	case opArrow, opAll:
		for _, h := range g.hops[r.from:r.to] {
			if h.target >= 0 {
				*to = append(*to, cycleEdge{h.target, negative || r.op == opAll})
			}
		}
	case opUnion, opIntersection:
		for _, k := range g.children[r.from:r.to] {
			f.edge(to, k, negative)
		}
	case opExclusion:
		f.edge(to, r.from, negative)
		f.edge(to, r.to, true)
	}
}

func (f *cycleMarker) visit(p int32) {
	f.visited++
	f.at[p].index, f.at[p].low = f.visited, f.visited
	f.stack = append(f.stack, p)
	for _, e := range f.edges[p] {
		switch q := &f.at[e.to]; {
		case q.index == 0:
			f.visit(e.to)
			f.at[p].low = min(f.at[p].low, f.at[e.to].low)
		case q.component == 0:
			f.at[p].low = min(f.at[p].low, q.index)
		}
	}
	if f.at[p].low < f.at[p].index {
		return
	}
	f.components++
	for {
		last := f.stack[len(f.stack)-1]
		f.stack = f.stack[:len(f.stack)-1]
		f.at[last].component = f.components
		if last == p {
			return
		}
	}
}

// fromCycles adds the objects that may depend on their own negation through .all(). Check fails on such
// an object for every subject, so the list must report it even if no tuple leads there from the subject.
// The objects are found by scanning the relation on the left of .all(). Only schemas with the warning
// "negative-recursion" need this.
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

// fromTupleset adds a state for every object that has a tuple in the relation that the hops follow.
func (l *objectList) fromTupleset(w *reverseEdge, hops span) {
	for _, h := range l.g.hops[hops.from:hops.to] {
		shape := l.g.shapes[h.shape].id
		if l.rows.contextual != nil {
			for _, k := range l.rows.contextual.order {
				if k.shape == shape {
					l.addState(w, k.object, origin{})
				}
			}
		}
		y := l.view.Symbols()
		key := y.Shape(shape)
		f := tuple.Filter{Type: y.Name(key.Type), Relation: y.Name(key.Relation)}
		l.view.Scan(f, nil, func() bool { return l.rows.skip(store.ScanStep) && l.canContinue() }, func(t tuple.Tuple) bool {
			if l.rows.chargeRead() {
				l.addState(w, l.view.FindObject(key.Type, t.Object.ID), origin{})
			}
			return l.canContinue()
		})
	}
}
