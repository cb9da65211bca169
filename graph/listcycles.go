package graph

import (
	"github.com/pemba-authz/pemba/internal/system/pace"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// computeCycles fills g.cyclic. It marks the rewrites of every program that depends on itself through
// the right side of an exclusion or through .all(). A check of such a program can fail even if one
// operand seems to deny it, so lists must follow all operands there.
func (g *Graph) computeCycles(pacer *pace.Pacer) {
	f := &cycleMarker{g: g, pacer: pacer, edges: make([][]cycleEdge, len(g.programs)), vertices: make([]cycleVertex, len(g.programs))}
	for p := range g.programs {
		f.appendEdges(&f.edges[p], g.programs[p].body, false)
	}
	for p := range g.programs {
		if f.vertices[p].index == 0 {
			f.visit(int32(p))
		}
	}
	g.cyclic = make([]bool, len(g.rewrites))
	negative := map[int32]bool{} // the components that contain a negative edge
	for p := range g.programs {
		pacer.Step(1 + len(f.edges[p]))
		for _, e := range f.edges[p] {
			if e.negative && f.vertices[p].component == f.vertices[e.to].component {
				negative[f.vertices[p].component] = true
			}
		}
	}
	for p := range g.programs {
		g.programs[p].isCyclic = negative[f.vertices[p].component]
		body := g.programs[p].rewrites
		for i := body.from; i < body.to; i++ {
			g.cyclic[i] = g.programs[p].isCyclic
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
	pacer      *pace.Pacer
	g          *Graph
	edges      [][]cycleEdge
	vertices   []cycleVertex
	stack      []int32
	visited    int32
	components int32
}

// appendEdges appends an edge for each program that rewrite i uses.
func (m *cycleMarker) appendEdges(edges *[]cycleEdge, i int32, negative bool) {
	g, r := m.g, m.g.rewrites[i]
	m.pacer.Step(r.size())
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
			m.appendEdges(edges, k, negative)
		}
	case opExclusion:
		m.appendEdges(edges, r.from, negative)
		m.appendEdges(edges, r.to, true)
	}
}

// visit assigns a component to p and to every unvisited program that p leads to.
func (m *cycleMarker) visit(p int32) {
	m.pacer.Step(1 + len(m.edges[p]))
	m.visited++
	m.vertices[p].index, m.vertices[p].low = m.visited, m.visited
	m.stack = append(m.stack, p)
	for _, e := range m.edges[p] {
		switch q := &m.vertices[e.to]; {
		case q.index == 0:
			m.visit(e.to)
			m.vertices[p].low = min(m.vertices[p].low, m.vertices[e.to].low)
		case q.component == 0:
			m.vertices[p].low = min(m.vertices[p].low, q.index)
		}
	}
	if m.vertices[p].low < m.vertices[p].index {
		return
	}
	m.components++
	for {
		last := m.stack[len(m.stack)-1]
		m.stack = m.stack[:len(m.stack)-1]
		m.vertices[last].component = m.components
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
func (l *objectList) fromTupleset(edge *reverseEdge, hops span) {
	for _, h := range l.g.hops[hops.from:hops.to] {
		shape := l.g.shapes[h.shape].id
		if l.rows.contextual != nil {
			for _, k := range l.rows.contextual.order {
				if k.shape == shape {
					l.addState(edge, k.object, origin{})
				}
			}
		}
		symbols := l.view.Symbols()
		key := symbols.Shape(shape)
		f := tuple.Filter{Type: symbols.Name(key.Type), Relation: symbols.Name(key.Relation)}
		pause := func() error {
			l.rows.skip(store.ScanStep)
			return l.rows.err
		}
		if !l.canContinue() {
			return
		}
		err := l.view.Scan(f, nil, pause, func(t tuple.Tuple) bool {
			if l.rows.chargeRead() {
				l.addState(edge, l.view.FindObject(key.Type, t.Object.ID), origin{})
			}
			return l.canContinue()
		})
		if err != nil {
			return
		}
	}
}
