package iam

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/iam/catalog"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/tuple"
)

// Registered is a resource that another service has added to the hierarchy with Register.
type Registered struct {
	Resource Resource `json:"resource"`
	Parent   Resource `json:"parent"`
	RunsAs
}

// builtInKinds are the kinds of resources that this package creates itself. Register rejects them.
var builtInKinds = []string{
	OrganizationKind, CloudKind, FolderKind, ServiceAccountKind, KeyKind, APIKeyKind, AccessKeyKind,
	GroupKind, RoleKind, WorkloadFederationKind, FederatedCredentialKind, FederationKind,
}

// authorizeRegistration checks that the caller may register the resource r, and returns the catalog's
// description of its kind.
func (c *change) authorizeRegistration(r Resource) (*catalog.Kind, error) {
	if slices.Contains(builtInKinds, r.Kind) {
		return nil, invalid("resource.kind", r.Kind, "resources of this kind cannot be registered", "use the call that creates them")
	}
	if err := checkID("resource.id", r.ID); err != nil {
		return nil, err
	}
	kind, err := c.s.kindAt(c.view, "resource.kind", r.Kind)
	if err != nil {
		return nil, err
	}
	return kind, c.requireRegistrar(serviceOf(r.Kind))
}

// Register adds another service's resource to the hierarchy, under the given parent. The resource runs as the
// given service accounts. Its ID must be unique for its kind across all folders.
//
// The caller must be a registrar of that service or an operator. Register does not check whether an end user
// may create the resource. That is the service's responsibility.
func (s *Service) Register(ctx context.Context, call *Call, r, parent Resource, accounts RunsAs) (*Operation, error) {
	return s.change(ctx, call, "RegisterResource", "Register resource", func(c *change) error { return c.register(r, parent, accounts) })
}

func (c *change) register(r, parent Resource, accounts RunsAs) error {
	kind, err := c.authorizeRegistration(r)
	if err != nil {
		return err
	}

	if !slices.Contains(kind.Parents, parent.Kind) {
		return invalid("parent.kind", parent.Kind, fmt.Sprintf("a %s cannot be in a %s", r.Kind, parent.Kind),
			"use a parent of kind "+strings.Join(kind.Parents, ", "))
	}
	path, err := c.requireActive(parent)
	if err != nil {
		return atField("parent", err)
	}
	if len(path) == maxLevels {
		return invalid("parent", parent.String(), "the resource tree can have at most 16 levels", "use a parent on a higher level")
	}

	if _, registered := parentOf(c.view, r); registered {
		return alreadyExists("resource", r.String(), fmt.Sprintf("%s is already registered", r))
	}
	c.write.Require = append(c.write.Require, c.relationUnmodified(r.object(), parentRelation))

	// An earlier resource may have had the same ID. Remove any tuples that it left behind, so that the new
	// resource does not inherit them.
	w := newCascade(c)
	if !w.removeTuples(tuple.Filter{Type: resourceType, ID: r.String()}, "") {
		return newError(apierr.ResourceBeingDeleted, fmt.Sprintf("an earlier %s is still being deleted", r), "try again later")
	}

	c.place(r, parent)
	c.write.Counts = append(c.write.Counts, authz.Count{Record: registrationsKey(r.Kind), Add: 1})
	return c.setAccounts(kind, r, path, RunsAs{}, accounts)
}

// Unregister removes a resource with the bindings on it. The resource must have no
// children.
func (s *Service) Unregister(ctx context.Context, call *Call, r Resource) (*Operation, error) {
	op, err := s.change(ctx, call, "UnregisterResource", "Unregister resource", func(c *change) error {
		if _, err := c.authorizeRegistration(r); err != nil {
			return err
		}
		parent, ok := parentOf(c.view, r)
		if !ok {
			return notFound(r)
		}
		within := childrenOf(r)
		for t := range c.view.Tuples(within) {
			return detailedError(apierr.ResourceInUse, apierr.ResourceType("parent"), fmt.Sprintf("%s is in %s", resourceOf(t.Object.ID), r), "unregister it first")
		}
		c.write.Require = append(c.write.Require, c.relationUnmodified(r.object(), parentRelation), authz.Requirement{Kind: authz.NoTuple, Filter: within})
		c.op.Resource = r
		c.op.Parent = parent
		return c.removeReferences(r, Subject{})
	})
	return s.finishDeletion(ctx, call, op, err, deletion{Resource: r})
}

// Resource returns a registered resource.
func (s *Service) Resource(ctx context.Context, call *Call, r Resource) (*Registered, error) {
	v, caller, err := s.read(ctx, call)
	if err != nil {
		return nil, err
	}
	if err := s.authorizeAction(ctx, v, caller, r, "get"); err != nil {
		return nil, err
	}
	parent, _ := parentOf(v, r)
	return &Registered{r, parent, accountsOf(v, r)}, nil
}

// Resources lists the direct children of parent that have the given kind, newest first.
func (s *Service) Resources(ctx context.Context, call *Call, parent Resource, kind string, p Page) ([]*Registered, string, error) {
	l, err := s.list(ctx, call, p, "resources "+parent.String()+" "+kind)
	if err != nil {
		return nil, "", err
	}
	k, err := s.kindAt(l.current, "kind", kind)
	if err != nil {
		return nil, "", err
	}
	if err := l.requirePermission(ctx, k.Permissions+".list", parent); err != nil {
		return nil, "", err
	}
	ids, err := children(ctx, l.view, parent, kind)
	if err != nil {
		return nil, "", err
	}
	from, to, next := l.pageBounds(len(ids))
	var out []*Registered
	for _, id := range ids[from:to] {
		r := Resource{kind, id}
		out = append(out, &Registered{r, parent, accountsOf(l.view, r)})
	}
	return out, next, nil
}
