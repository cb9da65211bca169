package iam

import (
	"context"
	"fmt"
	"iter"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/tuple"
)

// maxLevels is the maximum number of levels in the resource tree, including the organization.
const maxLevels = 16

// parentOf returns the parent of a resource.
func parentOf(v *authz.ReservedView, r Resource) (Resource, bool) {
	parent, found := v.First(&parentRow, v.Find(&parentRow, r.String()))
	return resourceOf(parent), found
}

// pathOf returns a resource and its ancestors, the resource first.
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

// organizationAbove returns the organization that contains r, or r if it is one.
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

// children returns the IDs of the direct children of r that have the given kind, newest first.
func children(ctx context.Context, v *authz.ReservedView, r Resource, kind string) (ids []string, err error) {
	parent := r.subject()
	err = scan(ctx, v, tuple.Filter{Type: resourceType, Relation: parentRelation, SubjectType: parent.Type, SubjectID: parent.ID}, func(t tuple.Tuple) {
		if child := resourceOf(t.Object.ID); child.Kind == kind {
			ids = append(ids, child.ID)
		}
	})
	return ids, err
}

// subtree yields r and its descendants, parents first, or an error as its last element. It omits what is
// below a resource for which enters returns false. It lets other requests run, and ends with ctx.
func subtree(ctx context.Context, v *authz.ReservedView, r Resource, enters func(Resource) bool) iter.Seq2[Resource, error] {
	return func(yield func(Resource, error) bool) {
		var visit func(r Resource) (more bool)
		visit = func(r Resource) bool {
			err := authz.Yield(ctx)
			if !yield(r, err) || err != nil {
				return false
			}
			if !enters(r) {
				return true
			}
			for t := range v.Tuples(tuple.Filter{Type: resourceType, Relation: parentRelation, SubjectType: resourceType, SubjectID: r.String()}) {
				if !visit(resourceOf(t.Object.ID)) {
					return false
				}
			}
			return true
		}
		visit(r)
	}
}

// activeOrganization loads an organization and returns an error if it is being deleted or is
// scheduled for deletion. It makes the commit fail if the organization changes in the meantime.
func (c *change) activeOrganization(id string) (*Organization, error) {
	var o Organization
	found, err := c.load(organizationKey(id), &o)
	if err != nil || !found {
		return nil, orNotFound(err, Resource{OrganizationKind, id})
	}
	if o.Status != Active {
		return nil, beingDeleted(o.resource())
	}
	return &o, nil
}

// activeCloud loads a cloud and requires that the cloud and its organization are active, both
// now and at commit.
func (c *change) activeCloud(id string) (*Cloud, error) {
	var cloud Cloud
	found, err := c.load(cloudKey(id), &cloud)
	if err != nil || !found {
		return nil, orNotFound(err, Resource{CloudKind, id})
	}
	if cloud.Status != Active {
		return nil, beingDeleted(cloud.resource())
	}
	_, err = c.activeOrganization(cloud.OrganizationID)
	return &cloud, err
}

// activeFolder loads a folder and requires that the folder, its cloud and its organization are
// active, both now and at commit.
func (c *change) activeFolder(id string) (*Folder, error) {
	var f Folder
	found, err := c.load(folderKey(id), &f)
	if err != nil || !found {
		return nil, orNotFound(err, Resource{FolderKind, id})
	}
	if f.Status != Active {
		return nil, beingDeleted(f.resource())
	}
	_, err = c.activeCloud(f.CloudID)
	return &f, err
}

// requireActive requires that a resource exists and that neither it nor an ancestor is being
// deleted, both now and at commit. It returns the resource followed by its ancestors.
func (c *change) requireActive(resource Resource) ([]Resource, error) {
	path, err := pathOf(c.view, resource)
	if err != nil {
		return nil, err
	}
	if path[len(path)-1].Kind != OrganizationKind {
		return nil, notFound(resource)
	}
	for _, r := range path {
		switch r.Kind {
		case FolderKind:
			_, err = c.activeFolder(r.ID)
		case CloudKind:
			_, err = c.activeCloud(r.ID)
		case OrganizationKind:
			_, err = c.activeOrganization(r.ID)
		default:
			c.write.Require = append(c.write.Require, c.rowUnmodified(r.object(), parentRelation))
		}
		if err != nil {
			return nil, err
		}
	}
	return path, nil
}

// rowUnmodified returns the commit requirement that no tuple with this object and relation has
// been added or removed.
func (c *change) rowUnmodified(o tuple.Object, relation string) authz.Requirement {
	return authz.Requirement{Kind: authz.RowUnmodified, Key: tuple.Key{Object: o, Relation: relation}}
}

func beingDeleted(r Resource) *Error {
	return newError(apierr.BeingDeleted, fmt.Sprintf("%s is being deleted", r), "use another one, or cancel the deletion before it starts")
}
