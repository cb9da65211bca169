package schema

// node is a vertex of the dependency graph: a relation, a permission or an arrow.
type node struct {
	edges     []edge
	index     int // order of discovery, from 1; 0 = not visited
	low       int // smallest index reachable through nodes on the stack
	onStack   bool
	component int // strongly connected component, from 1
}

// edge is a dependency. If negative, more subjects there can mean fewer here.
type edge struct {
	to       *node
	negative bool
	pos      Pos
}

// findCycles builds the dependency graph of a valid schema and finds its cycles.
func (v *validator) findCycles() {
	for _, d := range declarations(v.schema) {
		def, ok := d.(*Definition)
		if !ok {
			continue
		}
		for _, r := range def.Relations {
			rel := v.defs[def.Name].rels[r.Name]
			v.addEdges(rel)
			v.rels = append(v.rels, rel)
		}
	}
	finder := &cycleFinder{}
	for _, rel := range v.rels {
		if rel.index == 0 {
			finder.visit(&rel.node)
		}
	}
}

// negativeRecursion warns of permissions that depend on themselves through the right
// side of an exclusion or through .all(). For tuples that form such a cycle there is
// no least fixpoint, and a check fails.
func (v *validator) negativeRecursion() {
	for _, rel := range v.rels {
		for _, e := range rel.edges {
			if e.negative && e.to.component == rel.component {
				v.warn(rel, warnNegativeRecursion, e.pos,
					"recursion through an exclusion or .all(): checks fail if tuples form such a cycle")
			}
		}
	}
}

func (v *validator) addEdges(rel *relationInfo) {
	for _, t := range rel.Types {
		if t.Relation != "" {
			rel.edges = append(rel.edges, edge{to: &v.defs[t.Type].rels[t.Relation].node})
		}
	}
	v.addRewrite(rel, rel.Rewrite, false)
}

func (v *validator) addRewrite(rel *relationInfo, e Expr, negative bool) {
	switch e := e.(type) {
	case *Ref:
		rel.edges = append(rel.edges, edge{&rel.of.rels[e.Name].node, negative, e.Pos})
	case *Arrow:
		arrow := v.arrowTargets(rel.of.rels[e.Tupleset], e.Target)
		rel.edges = append(rel.edges, edge{&arrow.node, negative || e.All, e.Pos})
	case *Exclusion:
		v.addRewrite(rel, e.Base, negative)
		v.addRewrite(rel, e.Minus, true)
	default:
		for _, c := range Children(e) {
			v.addRewrite(rel, c, negative)
		}
	}
}

// cycleFinder computes strongly connected components (Tarjan 1972).
type cycleFinder struct {
	stack      []*node
	visited    int
	components int
}

func (f *cycleFinder) visit(n *node) {
	f.visited++
	n.index, n.low, n.onStack = f.visited, f.visited, true
	f.stack = append(f.stack, n)
	for _, e := range n.edges {
		if e.to.index == 0 {
			f.visit(e.to)
			n.low = min(n.low, e.to.low)
		} else if e.to.onStack {
			n.low = min(n.low, e.to.index)
		}
	}
	if n.low < n.index {
		return
	}
	f.components++
	for {
		last := f.stack[len(f.stack)-1]
		f.stack = f.stack[:len(f.stack)-1]
		last.onStack, last.component = false, f.components
		if last == n {
			return
		}
	}
}
