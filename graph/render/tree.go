package render

import (
	"io"
	"strings"

	"github.com/pemba-authz/pemba/graph"
)

// Tree writes an expanded tree, one node per line:
//
//	doc:readme#view = viewer + parent->view
//	+- doc:readme#viewer: user | group#member
//	|  +- user:ann
//	|  +- group:eng#member: user
//	|     +- user:bob [office:{"net":"10.0.0.0/8"}] needs ip
//	+- parent->view
//
// Names are never truncated. Tree returns the first error of w.
func Tree(w io.Writer, t *graph.Tree) error {
	out := newTextWriter(w)
	writeTree(t, out, "", "", "")
	return out.flush()
}

// writeTree writes t and its children. It prefixes t's own line with first, and all later lines with rest. The
// role is a label, such as "minus ", that precedes the title.
func writeTree(t *graph.Tree, out textWriter, first, rest, role string) {
	out.line(first, role, treeTitle(t), condition(t))
	nodes := t.Children
	if len(nodes) == 1 && isInlineTree(t, nodes[0]) {
		t, nodes = nodes[0], nodes[0].Children
	}
	for i, c := range nodes {
		role := ""
		below := rest + "|  "
		if t.Kind == graph.TreeExclusion && i == 1 {
			role = "minus "
		}
		if i == len(nodes)-1 {
			below = rest + "   "
		}
		writeTree(c, out, rest+"+- ", below, role)
	}
}

// isInlineTree reports whether t's only child should share t's line. A child is inlined if its own line would
// just repeat its parent's.
func isInlineTree(t *graph.Tree, child *graph.Tree) bool {
	switch child.Kind {
	case graph.TreeDirect:
		return t.Kind == graph.TreeRelation
	case graph.TreeUnion, graph.TreeIntersection, graph.TreeExclusion:
		return t.Text == child.Text
	case graph.TreeArrow, graph.TreeAll, graph.TreeNil, graph.TreeSelf:
		return t.Text == child.Text && t.Kind == graph.TreePermission
	}
	return false
}

func treeTitle(t *graph.Tree) string {
	name := t.Object.String() + "#" + t.Relation
	switch t.Kind {
	case graph.TreeRelation, graph.TreePermission:
		return definitionText(name, t.Text, t.Kind == graph.TreePermission)
	case graph.TreeSeen:
		return name + " (elsewhere in this tree)"
	case graph.TreeDirect:
		return "tuples"
	case graph.TreeNil:
		if t.Tuple != nil {
			return t.Tuple.Subject.String() + " (nobody: " + t.Tuple.Subject.Type + " has no such relation or permission)"
		}
	case graph.TreeArrow:
		if t.Tuple != nil {
			return oneLine(t.Text) + " of " + t.Tuple.Subject.Object().String()
		}
	case graph.TreeSubject:
		return t.Tuple.Subject.String()
	}
	return oneLine(t.Text)
}

// condition formats the caveat, caveat result and expiry of t's tuple.
func condition(t *graph.Tree) string {
	if t.Tuple == nil {
		return ""
	}
	traits := t.Tuple.String()[len(t.Tuple.Key().String()):]
	if traits != "" {
		traits = " " + traits
	}
	switch t.Caveat {
	case graph.CaveatHolds, graph.CaveatFails:
		return traits + " " + t.Caveat.String()
	case graph.CaveatOpen:
		return traits + " needs " + strings.Join(t.Missing, ", ")
	case graph.CaveatFailed:
		return traits + " failed: " + oneLine(t.Err)
	}
	return traits
}
