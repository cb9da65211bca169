package schema

import "github.com/pemba-authz/pemba/internal/scc"

// A node is a relation, a permission or an arrow in the dependency graph.
type node struct {
	edges []edge
	// component is the number of the node's strongly connected component, counting from 1.
	component int
}

// An edge points to a dependency of a node. In a negative edge, adding subjects to the dependency can remove
// subjects from the node.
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
			v.pacer.Step(1 + len(rel.edges))
			v.rels = append(v.rels, rel)
		}
	}

	var visited []*node
	finder := scc.New(func(n *node) []*node {
		visited = append(visited, n)
		targets := make([]*node, len(n.edges))
		for i, e := range n.edges {
			targets[i] = e.to
		}
		return targets
	})
	for _, rel := range v.rels {
		finder.Component(&rel.node)
	}

	// Number all visited nodes, which include arrows as well as relations.
	for _, n := range visited {
		n.component = finder.Component(n)
	}
}

// negativeRecursion warns about permissions that depend on themselves through the right side of an
// exclusion or through .all(). If tuples form such a cycle, there is no least fixpoint and a check fails.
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

// addEdges adds the edges from rel to the usersets that it accepts and to the operands of its expression.
func (v *validator) addEdges(rel *relationInfo) {
	pos, negative := findExcludedThis(rel.Rewrite, false)
	for _, t := range rel.Types {
		if t.Relation != "" {
			rel.edges = append(rel.edges, edge{to: &v.defs[t.Type].rels[t.Relation].node, negative: negative, pos: pos})
		}
	}
	v.addRewrite(rel, rel.Rewrite, false)
}

// findExcludedThis returns the position of the first "_this" in e that is subtracted. The boolean argument is
// true if e itself is on the right side of an exclusion.
func findExcludedThis(e Expr, negative bool) (pos Pos, found bool) {
	if this, ok := e.(*This); ok {
		return this.Pos, negative
	}
	_, isExclusion := e.(*Exclusion)
	for i, c := range Children(e) {
		pos, found = findExcludedThis(c, negative || (isExclusion && i == 1))
		if found {
			return pos, true
		}
	}
	return Pos{}, false
}

// addRewrite adds edges from rel to the operands of e. The edges are negative on the right side of an
// exclusion.
func (v *validator) addRewrite(rel *relationInfo, e Expr, negative bool) {
	switch e := e.(type) {
	case *Ref:
		rel.edges = append(rel.edges, edge{to: &rel.owner.rels[e.Name].node, negative: negative, pos: e.Pos})
	case *Arrow:
		arrow := v.arrowTargets(rel.owner.rels[e.Tupleset], e.Target)
		rel.edges = append(rel.edges, edge{to: &arrow.node, negative: negative || e.All, pos: e.Pos})
	case *Exclusion:
		v.addRewrite(rel, e.Base, negative)
		v.addRewrite(rel, e.Subtract, true)
	default:
		for _, c := range Children(e) {
			v.addRewrite(rel, c, negative)
		}
	}
}
