package graph

import (
	"errors"

	"github.com/pemba-authz/pemba/tuple"
)

// TreeKind is the kind of a node of an expansion. The API uses the same numbers (permission.proto).
type TreeKind uint8

const (
	TreeRelation     TreeKind = iota + 1 // Object, Relation; one child: TreeDirect, or the rewrite of a translated model
	TreePermission                       // Object, Relation; one child: its rewrite
	TreeUnion                            // subjects of any child
	TreeIntersection                     // subjects of every child
	TreeExclusion                        // subjects of the first child and not of the second
	TreeDirect                           // tuples; a child for each: TreeSubject, or the relation of a userset that is followed
	TreeArrow                            // subjects of any child; a child for each tuple of the tupleset: TreeSubject, what it leads to, or TreeNil where its type has no such relation
	TreeAll                              // subjects of every child, of which there is at least one; children as of TreeArrow
	TreeNil                              // no subjects
	TreeSelf                             // the object itself
	TreeSeen                             // Object, Relation; expanded elsewhere in the tree, perhaps above: a cycle; or left out of a shallow one
	TreeSubject                          // the subject of Tuple, which is not followed further
	TreeCut                              // Text says what was left out here by Cut
)

// String returns a word in lower case.
func (k TreeKind) String() string {
	return [...]string{"", "relation", "permission", "union", "intersection", "exclusion", "direct",
		"arrow", "all", "nil", "self", "seen", "subject", "cut"}[k]
}

// CaveatState is the result of a tuple's caveat.
type CaveatState uint8

const (
	CaveatNone   CaveatState = iota // there is none
	CaveatHolds                     // the tuple counts
	CaveatFails                     // it does not
	CaveatOpen                      // it depends on parameters that the question lacks
	CaveatFailed                    // the evaluation ended in an error
)

// String returns a word in lower case.
func (s CaveatState) String() string {
	return [...]string{"none", "holds", "fails", "open", "failed"}[s]
}

// Tree is a node of an expansion. A node is valid only as far as the caveat of its tuple
// holds.
type Tree struct {
	Kind     TreeKind
	Object   tuple.Object // of a relation or permission
	Relation string
	Text     string       // the part of the schema, as written; of a relation its kinds of subjects
	Tuple    *tuple.Tuple // by which the node was reached, nil = by the schema alone
	Caveat   CaveatState  // of Tuple
	Missing  []string     // with CaveatOpen: the parameters that would decide, sorted
	Err      string       // with CaveatFailed: why
	Children []*Tree      // in the order of the schema; tuples by type, relation and id of their subjects
}

// reasonOf returns why a value failed, without the tuple of a caveat: equal caveats are
// evaluated once, and the tuple is shown beside it.
func reasonOf(err error) string {
	var caveat *CaveatError
	if errors.As(err, &caveat) {
		return clip(caveat.Err.Error()) // it may quote a value
	}
	return err.Error()
}
