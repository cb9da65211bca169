package spicedb

import (
	"context"
	"fmt"
	"strconv"

	v1 "github.com/authzed/authzed-go/proto/authzed/api/v1"
	"google.golang.org/protobuf/proto"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/tuple"
)

func (s *permissionServer) ExpandPermissionTree(ctx context.Context, r *v1.ExpandPermissionTreeRequest) (reply *v1.ExpandPermissionTreeResponse, err error) {
	tenantName := s.begin(ctx)
	request := authz.ExpandRequest{
		Object:       objectOf(r.GetResource()),
		Permission:   r.GetPermission(),
		Depth:        maxLevels,
		KeepUsersets: true,
		MaxNodes:     authz.MaxExpandNodes,
	}
	request.Consistency, err = consistencyOf(r.GetConsistency())
	if err != nil {
		return nil, err
	}
	tenant, err := s.open(ctx, tenantName)
	if err != nil {
		return nil, err
	}
	err = tenant.Expand(ctx, request, func(e *authz.Expansion) error {
		x := expander{expanded: map[tuple.Subject]*authz.Tree{}, bytesLeft: maxMessageBytes}
		x.index(e.Tree)
		reply = &v1.ExpandPermissionTreeResponse{ExpandedAt: &v1.ZedToken{Token: e.Token}, TreeRoot: x.relation(e.Tree, 1)}
		return x.err
	})
	return reply, err
}

// An expander converts an authz.Tree to SpiceDB's tree format. An authz.Tree expands each relation once and
// refers to it elsewhere. SpiceDB's format has no references, so the expander copies the subtree each time. A
// cycle would be copied forever, and ends in a "too deep" error.
type expander struct {
	// expanded maps each object and relation to the node in which it is expanded.
	expanded map[tuple.Subject]*authz.Tree
	// bytesLeft is how many more bytes fit in the response.
	bytesLeft int
	// err is set when a limit is exceeded, which stops the conversion.
	err error
}

func usersetOf(t *authz.Tree) tuple.Subject {
	return tuple.Subject{Type: t.Object.Type, ID: t.Object.ID, Relation: t.Relation}
}

// index walks the tree t and records its relation and permission nodes in x.expanded.
func (x *expander) index(t *authz.Tree) {
	if t.Kind == authz.TreeRelation || t.Kind == authz.TreePermission {
		x.expanded[usersetOf(t)] = t
	}
	for _, child := range t.Children {
		x.index(child)
	}
}

// relation converts the node of a relation or permission. If t is only a reference, relation converts
// the node that t refers to.
func (x *expander) relation(t *authz.Tree, level int) *v1.PermissionRelationshipTree {
	t = x.expanded[usersetOf(t)]
	if body := t.Children[0]; body.Relation == "" {
		return x.part(body, t, level)
	}
	// The permission is an alias for another relation, which becomes the only operand of a union.
	return x.operation(v1.AlgebraicSubjectSet_OPERATION_UNION, t, t, level)
}

var operations = map[authz.TreeKind]v1.AlgebraicSubjectSet_Operation{
	authz.TreeUnion:        v1.AlgebraicSubjectSet_OPERATION_UNION,
	authz.TreeArrow:        v1.AlgebraicSubjectSet_OPERATION_UNION,
	authz.TreeIntersection: v1.AlgebraicSubjectSet_OPERATION_INTERSECTION,
	authz.TreeAll:          v1.AlgebraicSubjectSet_OPERATION_INTERSECTION,
	authz.TreeExclusion:    v1.AlgebraicSubjectSet_OPERATION_EXCLUSION,
}

// part converts a subexpression t. The owner is the node for the relation or permission that t belongs to.
func (x *expander) part(t, owner *authz.Tree, level int) *v1.PermissionRelationshipTree {
	if t.Relation != "" {
		return x.relation(t, level)
	}
	if op, ok := operations[t.Kind]; ok && (t.Kind != authz.TreeAll || len(t.Children) > 0) {
		return x.operation(op, t, owner, level)
	}
	// The leaf has no subjects if the schema expression is "nil", or if t is a tuple that an arrow cannot
	// follow.
	leaf := &v1.DirectSubjectSet{}
	if t.Kind == authz.TreeSelf {
		leaf.Subjects = append(leaf.Subjects, &v1.SubjectReference{Object: protoObject(owner.Object)})
	}
	for _, child := range t.Children {
		if child.Caveat != authz.CaveatFails {
			leaf.Subjects = append(leaf.Subjects, protoSubject(child.Tuple.Subject))
		}
	}
	return x.add(owner, level, &v1.PermissionRelationshipTree{TreeType: &v1.PermissionRelationshipTree_Leaf{Leaf: leaf}})
}

// operation returns a node that combines the children of t with op.
func (x *expander) operation(op v1.AlgebraicSubjectSet_Operation, t, owner *authz.Tree, level int) *v1.PermissionRelationshipTree {
	set := &v1.AlgebraicSubjectSet{Operation: op}
	node := x.add(owner, level, &v1.PermissionRelationshipTree{TreeType: &v1.PermissionRelationshipTree_Intermediate{Intermediate: set}})
	for _, child := range t.Children {
		if x.err == nil {
			set.Children = append(set.Children, x.part(child, owner, level+1))
		}
	}
	return node
}

// add labels a new node with its owner's object and relation, and returns the node. It sets x.err if the tree
// becomes too deep or too large. The node must not have children yet, or their size would be counted twice.
func (x *expander) add(owner *authz.Tree, level int, node *v1.PermissionRelationshipTree) *v1.PermissionRelationshipTree {
	const nesting = 8 // bytes for the tags and lengths that embed the node in its parent
	node.ExpandedObject = protoObject(owner.Object)
	node.ExpandedRelation = owner.Relation
	x.bytesLeft -= proto.Size(node) + nesting
	switch {
	case level > maxLevels:
		x.err = &authz.Error{
			Reason:   apierr.QueryLimitExceeded,
			Detail:   apierr.LimitDepth,
			Metadata: map[string]string{"limit": strconv.Itoa(maxLevels)},
			Message:  fmt.Sprintf("the tree has a cycle or more than %d levels at %s", maxLevels, usersetOf(owner)),
			Fix:      `expand that separately, or use "pemba why OBJECT PERMISSION"`,
		}
	case x.bytesLeft < 0:
		x.err = responseTooLarge("the tree", "use LookupSubjects, or expand its parts")
	}
	return node
}
