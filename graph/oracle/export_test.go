package oracle

import (
	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/tuple"
)

// The tests in package oracle_test use these internals.
var (
	Named   = referencedObjects
	Not     = negation
	Visible = (*World).visibleTuples
)

// SolveTrees evaluates the trees of expanded atoms with the rules of the oracle.
func SolveTrees(w *World, q *graph.Query, trees map[Atom]*graph.Tree) Table {
	return (&expansion{view: newQueryView(w, q), w: w, trees: trees}).solve()
}

// expansion evaluates a tree for one set of subjects, bottom up. The tree contains
// everything except the subject types that the schema allows.
type expansion struct {
	view  *queryView
	w     *World
	trees map[Atom]*graph.Tree
	table Table // from the previous iteration
}

// solve evaluates all atoms of the tree, like Solve does for a world.
func (x *expansion) solve() Table {
	x.table = Table{}
	for a := range x.trees {
		x.table[a] = Bounds{Denied, x.view.upperBound(x.w.Schema, a)}
	}
	for {
		narrowed, changed := x.leastFixpoint(), false
		for a := range x.trees {
			changed = changed || narrowed[a] != x.table[a]
		}
		if !changed {
			return narrowed
		}
		x.table = narrowed
	}
}

func (x *expansion) leastFixpoint() Table {
	t := Table{}
	for changed := true; changed; {
		changed = false
		for a, tree := range x.trees {
			v := x.eval(t, tree.Children[0])
			if x.view.subjects[tuple.Subject{Type: a.Object.Type, ID: a.Object.ID, Relation: a.Relation}] {
				v = exactly(Allowed)
			}
			if v != t[a] {
				t[a], changed = v, true
			}
		}
	}
	return t
}

func (x *expansion) eval(t Table, n *graph.Tree) Bounds {
	out := exactly(Denied)
	switch n.Kind {
	case graph.TreeUnion, graph.TreeDirect, graph.TreeArrow:
		for _, c := range n.Children {
			out = union(out, x.counted(t, c))
		}
	case graph.TreeIntersection:
		out = x.every(t, n.Children)
	case graph.TreeAll:
		if len(n.Children) > 0 {
			out = x.every(x.table, n.Children)
		}
	case graph.TreeExclusion:
		out = intersect(x.eval(t, n.Children[0]), negate(x.eval(x.table, n.Children[1])))
	case graph.TreeRelation, graph.TreePermission, graph.TreeSeen:
		out = t[Atom{n.Object, n.Relation}]
	case graph.TreeSelf:
		// collect has set the node's object to the object of the enclosing relation.
		if x.view.subjects[tuple.Subject{Type: n.Object.Type, ID: n.Object.ID}] {
			out = exactly(Allowed)
		}
	case graph.TreeSubject:
		if s := n.Tuple.Subject; x.view.subjects[s] || (s.IsWildcard() && x.view.types[s.Type]) {
			out = exactly(Allowed)
		}
	}
	return out
}

func (x *expansion) every(t Table, nodes []*graph.Tree) Bounds {
	out := exactly(Allowed)
	for _, n := range nodes {
		out = intersect(out, x.counted(t, n))
	}
	return out
}

// counted returns the intersection of a node's value with the value of its tuple's caveat.
func (x *expansion) counted(t Table, n *graph.Tree) Bounds {
	counts := map[graph.CaveatState]Value{graph.CaveatNone: Allowed, graph.CaveatHolds: Allowed,
		graph.CaveatFails: Denied, graph.CaveatOpen: Conditional, graph.CaveatFailed: Failed}[n.Caveat]
	return intersect(exactly(counts), x.eval(t, n))
}
