package spicedb

import (
	"context"
	"fmt"
	"strconv"

	v1 "github.com/authzed/authzed-go/proto/authzed/api/v1"
	"google.golang.org/protobuf/proto"

	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/authz"
	"github.com/pemba-authz/pemba/tuple"
)

const maxTreeNodes = 100_000 // as in pemba.v1

func (s *permissionServer) ExpandPermissionTree(ctx context.Context, r *v1.ExpandPermissionTreeRequest) (reply *v1.ExpandPermissionTreeResponse, err error) {
	request := authz.ExpandRequest{
		Tenant: s.begin(ctx), Object: objectOf(r.GetResource()), Permission: r.GetPermission(), Depth: maxLevels, KeepUsersets: true, MaxNodes: maxTreeNodes,
	}
	if request.Consistency, err = consistencyOf(r.GetConsistency()); err != nil {
		return nil, err
	}
	err = s.service.Expand(ctx, request, func(e *authz.Expansion) error {
		x := expander{expanded: map[tuple.Subject]*authz.Tree{}, bytesLeft: maxMessageBytes}
		x.index(e.Tree)
		reply = &v1.ExpandPermissionTreeResponse{ExpandedAt: &v1.ZedToken{Token: e.Token}, TreeRoot: x.relation(e.Tree, 1)}
		return x.err
	})
	return reply, err
}

// An expander translates an expansion. The protocol cannot refer to other parts of a tree, so these
// are repeated, and a cycle is too deep.
type expander struct {
	expanded  map[tuple.Subject]*authz.Tree // by usersetOf
	bytesLeft int
	err       error // nothing more is translated
}

func usersetOf(t *authz.Tree) tuple.Subject {
	return tuple.Subject{Type: t.Object.Type, ID: t.Object.ID, Relation: t.Relation}
}

func (x *expander) index(t *authz.Tree) {
	if t.Kind == authz.TreeRelation || t.Kind == authz.TreePermission {
		x.expanded[usersetOf(t)] = t
	}
	for _, child := range t.Children {
		x.index(child)
	}
}

// relation translates the node of a relation or permission, or a reference to it.
func (x *expander) relation(t *authz.Tree, level int) *v1.PermissionRelationshipTree {
	t = x.expanded[usersetOf(t)]
	if body := t.Children[0]; body.Relation == "" {
		return x.part(body, t, level)
	}
	return x.operation(v1.AlgebraicSubjectSet_OPERATION_UNION, t, t, level) // it has only the name of another one
}

var operations = map[authz.TreeKind]v1.AlgebraicSubjectSet_Operation{
	authz.TreeUnion:        v1.AlgebraicSubjectSet_OPERATION_UNION,
	authz.TreeArrow:        v1.AlgebraicSubjectSet_OPERATION_UNION,
	authz.TreeIntersection: v1.AlgebraicSubjectSet_OPERATION_INTERSECTION,
	authz.TreeAll:          v1.AlgebraicSubjectSet_OPERATION_INTERSECTION,
	authz.TreeExclusion:    v1.AlgebraicSubjectSet_OPERATION_EXCLUSION,
}

// part translates a node in the expression of the relation or permission of.
func (x *expander) part(t, of *authz.Tree, level int) *v1.PermissionRelationshipTree {
	if t.Relation != "" {
		return x.relation(t, level)
	}
	if op, ok := operations[t.Kind]; ok && (t.Kind != authz.TreeAll || len(t.Children) > 0) {
		return x.operation(op, t, of, level)
	}
	leaf := &v1.DirectSubjectSet{} // stays empty for nil, and for tuples that an arrow cannot follow
	if t.Kind == authz.TreeSelf {
		leaf.Subjects = append(leaf.Subjects, &v1.SubjectReference{Object: protoObject(of.Object)})
	}
	for _, child := range t.Children {
		if child.Caveat != authz.CaveatFails {
			leaf.Subjects = append(leaf.Subjects, protoSubject(child.Tuple.Subject))
		}
	}
	return x.add(of, level, &v1.PermissionRelationshipTree{TreeType: &v1.PermissionRelationshipTree_Leaf{Leaf: leaf}})
}

func (x *expander) operation(op v1.AlgebraicSubjectSet_Operation, t, of *authz.Tree, level int) *v1.PermissionRelationshipTree {
	set := &v1.AlgebraicSubjectSet{Operation: op}
	node := x.add(of, level, &v1.PermissionRelationshipTree{TreeType: &v1.PermissionRelationshipTree_Intermediate{Intermediate: set}})
	for _, child := range t.Children {
		if x.err == nil {
			set.Children = append(set.Children, x.part(child, of, level+1))
		}
	}
	return node
}

// add names a node that has no children yet, and counts it against the limits.
func (x *expander) add(of *authz.Tree, level int, node *v1.PermissionRelationshipTree) *v1.PermissionRelationshipTree {
	const nesting = 8 // bytes for tags and lengths
	node.ExpandedObject, node.ExpandedRelation = protoObject(of.Object), of.Relation
	x.bytesLeft -= proto.Size(node) + nesting
	switch {
	case level > maxLevels:
		x.err = &authz.Error{Reason: apierr.DepthLimit, Metadata: map[string]string{"limit": strconv.Itoa(maxLevels)},
			Message: fmt.Sprintf("the tree has a cycle or more than %d levels at %s", maxLevels, usersetOf(of)), Fix: `expand that separately, or use "pemba expand"`}
	case x.bytesLeft < 0:
		x.err = responseTooLarge("the tree", "use LookupSubjects, or expand its parts")
	}
	return node
}
