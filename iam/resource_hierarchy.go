package iam

import (
	"cmp"
	"context"
	"fmt"
	"iter"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/tuple"
)

// maxLevels is the maximum number of levels in the resource tree, including the organization.
const maxLevels = 16

// parentOf returns the parent of a resource.
func parentOf(v *authz.ReservedView, r Resource) (Resource, bool) {
	parent, found := v.First(&parentShape, v.Find(&parentShape, r.String()))
	return resourceOf(parent), found
}

// pathOf returns a resource followed by its ancestors.
func pathOf(v *authz.ReservedView, r Resource) ([]Resource, error) {
	path := []Resource{r}
	for {
		parent, ok := parentOf(v, r)
		if !ok {
			return path, nil
		}
		if len(path) == maxLevels {
			return nil, internalError("find the path of a resource", fmt.Errorf("more than %d levels above %s", maxLevels, path[0]))
		}
		path = append(path, parent)
		r = parent
	}
}

// organizationAbove returns the organization that contains r. If r is an organization, it returns r.
func organizationAbove(v *authz.ReservedView, r Resource) (Resource, bool, error) {
	path, err := pathOf(v, r)
	if err != nil {
		return Resource{}, false, err
	}
	for _, p := range path {
		if p.Kind == OrganizationKind {
			return p, true, nil
		}
	}
	return Resource{}, false, nil
}

// childrenOf returns a filter for the tuples that link r's direct children to r.
func childrenOf(r Resource) tuple.Filter {
	return tuple.Filter{Type: resourceType, Relation: parentRelation, SubjectType: resourceType, SubjectID: r.String()}
}

// children returns the IDs of the direct children of r that have the given kind, newest first.
func children(ctx context.Context, v *authz.ReservedView, r Resource, kind string) (ids []string, err error) {
	err = scan(ctx, v, childrenOf(r), func(t tuple.Tuple) {
		if child := resourceOf(t.Object.ID); child.Kind == kind {
			ids = append(ids, child.ID)
		}
	})
	return ids, err
}

// subtree iterates over r and its descendants in preorder. It descends into a resource only if the enters
// callback returns true for it. It periodically lets other requests run. Iteration stops after an error, such
// as the cancellation of ctx.
func subtree(ctx context.Context, v *authz.ReservedView, r Resource, enters func(Resource) bool) iter.Seq2[Resource, error] {
	return func(yield func(Resource, error) bool) {
		var visit func(r Resource, depth int) (more bool)
		visit = func(r Resource, depth int) bool {
			err := cmp.Or(authz.Yield(ctx), checkDepth(r, depth))
			if !yield(r, err) || err != nil {
				return false
			}
			if !enters(r) {
				return true
			}
			for t := range v.Tuples(childrenOf(r)) {
				if !visit(resourceOf(t.Object.ID), depth+1) {
					return false
				}
			}
			return true
		}
		visit(r, 0)
	}
}

// A container is the record of a folder, cloud or organization.
type container interface{ lifecycle() *Lifecycle }

func (l *Lifecycle) lifecycle() *Lifecycle { return l }

// container loads the record of r, and makes the commit fail if it changes in the meantime. The result
// is nil if r does not exist or is not a container.
func (c *change) container(r Resource) (container, error) {
	var record container
	switch r.Kind {
	case FolderKind:
		record = &Folder{}
	case CloudKind:
		record = &Cloud{}
	case OrganizationKind:
		record = &Organization{}
	default:
		return nil, nil
	}
	if found, err := c.load(namedRecord(r), record); err != nil || !found {
		return nil, err
	}
	return record, nil
}

// requireActive returns a resource followed by its ancestors. It returns an error if the resource does not
// exist, or if it or an ancestor is being deleted. The commit fails if either condition arises in the
// meantime.
func (c *change) requireActive(resource Resource) ([]Resource, error) {
	path, err := pathOf(c.view, resource)
	if err != nil {
		return nil, err
	}
	if path[len(path)-1].Kind != OrganizationKind {
		return nil, notFound(resource)
	}
	for _, r := range path {
		if r.Kind != FolderKind && r.Kind != CloudKind && r.Kind != OrganizationKind {
			c.write.Require = append(c.write.Require, c.relationUnmodified(r.object(), parentRelation))
			continue
		}
		record, err := c.container(r)
		if err != nil || record == nil {
			return nil, orNotFound(err, r)
		}
		if record.lifecycle().Status != Active {
			return nil, beingDeleted(r)
		}
	}
	return path, nil
}

// authorizeCreate returns an error unless parent is active and the caller has the permission on it.
func (c *change) authorizeCreate(permission string, parent Resource) error {
	if _, err := c.requireActive(parent); err != nil {
		return err
	}
	return c.require(permission, parent)
}

// place adds a new resource to the hierarchy under the given parent. It also records the resource and the
// parent in the operation.
func (c *change) place(r, parent Resource) {
	c.add(r.parentTuple(parent))
	c.op.Resource = r
	c.op.Parent = parent
}

// create stores the new resource r with its record. Its name must be unique in parent.
func (c *change) create(r, parent Resource, name string, record any) error {
	c.put(namedRecord(r), record)
	c.place(r, parent)
	return c.claimName(parent, r.Kind, name, r.ID)
}

// update replaces r's record and renames r if its name has changed. The new name must be unique within the
// scope.
func (c *change) update(r, scope Resource, oldName, name string, record any) error {
	c.put(namedRecord(r), record)
	c.op.Resource = r
	return c.rename(scope, r.Kind, oldName, name, r.ID)
}

// get loads r's record into out, and checks that the caller has a permission on r. If the ID is invalid, the
// error refers to the given request field.
func (c *change) get(field string, r Resource, permission string, out any) error {
	if err := checkID(field, r.ID); err != nil {
		return err
	}
	if found, err := c.load(namedRecord(r), out); err != nil || !found {
		return orNotFound(err, r)
	}
	return c.require(permission, r)
}

// relationUnmodified returns a commit requirement that fails if a tuple with this object and relation is
// added or removed in the meantime.
func (c *change) relationUnmodified(o tuple.Object, relation string) authz.Requirement {
	return authz.Requirement{Kind: authz.RelationUnmodified, Key: tuple.Key{Object: o, Relation: relation}}
}

func beingDeleted(r Resource) *Error {
	return newError(apierr.ResourceBeingDeleted, fmt.Sprintf("%s is being deleted", r), "use another one, or cancel the deletion before it starts")
}

// checkDepth guards recursive walks of the resource tree. It returns an error if the depth exceeds what a
// valid tree allows.
func checkDepth(r Resource, depth int) error {
	if depth > maxLevels {
		return internalError("visit the resource tree", fmt.Errorf("more than %d levels above %s", maxLevels, r))
	}
	return nil
}
