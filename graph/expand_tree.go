package graph

import (
	"errors"
	"fmt"

	"github.com/pemba-authz/pemba/tuple"
)

// TreeKind is the kind of a node of an expansion. The API uses the same numbers (permission.proto).
type TreeKind uint8

const (
	// TreeRelation is the relation Object#Relation. Its only child is normally a TreeDirect. In a schema
	// translated from another model, a relation may have an expression, which is then the child.
	TreeRelation TreeKind = iota + 1
	// TreePermission is the permission Object#Relation. Its only child is its expression.
	TreePermission
	// TreeUnion contains the subjects that are in any child.
	TreeUnion
	// TreeIntersection contains the subjects that are in every child.
	TreeIntersection
	// TreeExclusion contains the subjects of the first child that are not in the second.
	TreeExclusion
	// TreeDirect has one child for each tuple of a relation. If the tuple names a userset that is followed,
	// the child is the userset's expansion. Otherwise it is a TreeSubject.
	TreeDirect
	// TreeArrow contains the subjects that are in any child. It has one child for each tuple on the left of
	// the arrow. The child is normally the expansion of the arrow's target, with these exceptions:
	//
	//   - It is a TreeSubject if the tuple is not followed.
	//   - It is a TreeNil if the subject's type lacks the target.
	//   - In a chained arrow such as a->b->c, it is the TreeArrow for b->c.
	TreeArrow
	// TreeAll has the same children as a TreeArrow, but contains only the subjects that are in every
	// child. Without children it is empty.
	TreeAll
	// TreeNil contains no subjects.
	TreeNil
	// TreeSelf contains the object itself.
	TreeSelf
	// TreeSeen refers to Object#Relation without expanding it, because it is expanded elsewhere in the
	// tree or because the expansion is shallow.
	TreeSeen
	// TreeSubject is the subject of Tuple, which is not followed further.
	TreeSubject
	// TreeCut replaces the nodes that Tree.Cut has removed. Its Text explains the omission.
	TreeCut
)

// String returns the name of the kind in lower case, such as "union".
func (k TreeKind) String() string {
	return [...]string{"", "relation", "permission", "union", "intersection", "exclusion", "direct",
		"arrow", "all", "nil", "self", "seen", "subject", "cut"}[k]
}

// CaveatState is the result of a tuple's caveat.
type CaveatState uint8

const (
	// CaveatNone means that the tuple has no caveat.
	CaveatNone CaveatState = iota
	// CaveatHolds means that the caveat is true, so the tuple counts.
	CaveatHolds
	// CaveatFails means that the caveat is false, so the tuple does not count.
	CaveatFails
	// CaveatOpen means that the caveat depends on parameters that the query lacks.
	CaveatOpen
	// CaveatFailed means that evaluating the caveat ended in an error.
	CaveatFailed
)

// String returns the name of the state in lower case, such as "holds".
func (s CaveatState) String() string {
	return [...]string{"none", "holds", "fails", "open", "failed"}[s]
}

// Tree is a node of an expansion. If its tuple has a caveat, the node counts only when that caveat holds.
type Tree struct {
	Kind TreeKind
	// Object and Relation are set if the node stands for a relation or permission.
	Object   tuple.Object
	Relation string
	// Text is the node's expression in the schema. For a relation, it lists the subject types.
	Text string
	// Tuple is the tuple that led to this node. It is nil if the node follows from the schema alone.
	Tuple *tuple.Tuple
	// Caveat is the result of the caveat of Tuple.
	Caveat CaveatState
	// Missing lists the parameters that an open caveat lacks, sorted by name.
	Missing []string
	// Err is the error message if Caveat is CaveatFailed.
	Err string
	// Children are in the order of the schema. Tuples are sorted by their subject's type, relation and ID.
	Children []*Tree
}

// reasonOf returns the message to show for a failed value. It omits the tuple from a CaveatError. Tuples with
// equal caveats share one error, so the error might name the wrong tuple.
func reasonOf(err error) string {
	var caveat *CaveatError
	if errors.As(err, &caveat) {
		// The message may quote a long value.
		return clip(caveat.Err.Error())
	}
	return err.Error()
}

// Cut limits the tree to the given number of levels below t. Deeper nodes are replaced by a TreeCut node.
func (t *Tree) Cut(levels int) { t.cut(levels, levels, t) }

// cut implements Cut. It keeps only the remaining levels below t. The other two arguments are used in the
// text of the TreeCut node.
func (t *Tree) cut(levels, remaining int, enclosing *Tree) {
	if t.Relation != "" {
		enclosing = t
	}
	if remaining > 0 {
		for _, c := range t.Children {
			c.cut(levels, remaining-1, enclosing)
		}
		return
	}
	if len(t.Children) > 0 {
		text := fmt.Sprintf("omitted because it is more than %d levels deep; expand %s#%s separately", levels, enclosing.Object, enclosing.Relation)
		t.Children = []*Tree{{Kind: TreeCut, Text: text}}
	}
}
