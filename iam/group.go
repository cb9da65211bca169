package iam

import (
	"context"
	"fmt"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/iam/credential"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// Group is a set of users and service accounts of one organization. Roles can be
// granted to it.
type Group struct {
	ID             string `json:"id"`
	OrganizationID string `json:"organizationId"`
	CreatedAt      int64  `json:"createdAt"` // Unix nanoseconds
	About
}

func (g *Group) resource() Resource { return Resource{GroupKind, g.ID} }

// CreateGroup creates a group in an organization. Names of groups may contain
// capital letters, dots and '_'.
func (s *Service) CreateGroup(ctx context.Context, call *Call, organizationID string, about About) (*Operation, error) {
	if err := checkID("organization_id", organizationID); err != nil {
		return nil, err
	}
	if err := checkGroupName(about.Name); err != nil {
		return nil, err
	}
	if err := about.checkDescriptionAndLabels(); err != nil {
		return nil, err
	}
	return s.change(ctx, call, "CreateGroup", "Create group", func(c *change) error {
		parent := Resource{OrganizationKind, organizationID}
		if err := c.authorizeCreate("organization-manager.groups.create", parent); err != nil {
			return err
		}
		g := &Group{ID: credential.NewID(iamIDPrefix), OrganizationID: organizationID, CreatedAt: c.view.Time, About: about}
		c.op.Group = g
		return c.create(g.resource(), parent, g.Name, g)
	})
}

func checkGroupName(name string) error {
	if groupNamePattern.MatchString(name) {
		return nil
	}
	return invalid("name", name, "invalid group name", "use 1 to 63 letters, digits, '-', '_' and '.', beginning with a letter and ending with a letter or digit")
}

// group loads a group and checks that the caller has the given permission on it.
func (c *change) group(id, permission string) (*Group, error) {
	var g Group
	return &g, c.get("group_id", Resource{GroupKind, id}, permission, &g)
}

// Group returns a group.
func (s *Service) Group(ctx context.Context, call *Call, id string) (*Group, error) {
	var g Group
	if err := s.get(ctx, call, "group_id", Resource{GroupKind, id}, groupKey(id), &g); err != nil {
		return nil, err
	}
	return &g, nil
}

// Groups lists the groups of an organization by name. If name is set, it returns
// only the group with that name.
func (s *Service) Groups(ctx context.Context, call *Call, organizationID, name string, p Page) ([]*Group, string, error) {
	parent := Resource{OrganizationKind, organizationID}
	return listChildren[Group](ctx, s, call, p, "organization_id", parent, "organization-manager.groups.list", GroupKind, name)
}

// UpdateGroup changes a group's metadata.
func (s *Service) UpdateGroup(ctx context.Context, call *Call, u AboutUpdate) (*Operation, error) {
	if u.Name != "" {
		if err := checkGroupName(u.Name); err != nil {
			return nil, err
		}
	}
	if err := u.About.checkDescriptionAndLabels(); err != nil {
		return nil, err
	}
	return s.change(ctx, call, "UpdateGroup", "Update group", func(c *change) error {
		g, err := c.group(u.ID, "organization-manager.groups.update")
		if err != nil {
			return err
		}
		name := g.Name
		g.update(u.About, u.Fields)
		c.op.Group = g
		return c.update(g.resource(), Resource{OrganizationKind, g.OrganizationID}, name, g.Name, g)
	})
}

// DeleteGroup deletes a group with its memberships and bindings. If the group owns a cloud or an
// organization, the caller must own it too.
func (s *Service) DeleteGroup(ctx context.Context, call *Call, id string) (*Operation, error) {
	op, err := s.change(ctx, call, "DeleteGroup", "Delete group", func(c *change) error {
		g, err := c.group(id, "organization-manager.groups.delete")
		if err != nil {
			return err
		}
		c.releaseName(Resource{OrganizationKind, g.OrganizationID}, GroupKind, g.Name)
		c.drop(groupKey(id))
		c.op.Resource = g.resource()
		// Fail if a member is added concurrently, because its membership would outlive the group.
		c.write.Require = append(c.write.Require, c.relationUnmodified(g.members(), memberRelation))
		return c.removeReferences(g.resource(), g.subject())
	})
	g := Group{ID: id}
	return s.finishDeletion(ctx, call, op, err, deletion{Resource: g.resource(), Subject: g.subject()})
}

// deleteGroup deletes a group of an organization that is being deleted.
func (cs *cascade) deleteGroup(r Resource) (gone bool, err error) {
	c := cs.c
	g := Group{ID: r.ID}
	if found, err := c.load(groupKey(r.ID), &g); err != nil {
		return false, err
	} else if found {
		c.drop(groupKey(r.ID))
		c.releaseName(Resource{OrganizationKind, g.OrganizationID}, GroupKind, g.Name)
		c.recheckLater(r, g.subject())
	}
	return cs.removeAll(r, g.subject()), nil
}

func (g *Group) subject() Subject { return Subject{GroupSubject, g.ID} }

// maxGroupBindings is the maximum number of bindings that authorizeGrantRolesOf examines.
const maxGroupBindings = 1_000

// authorizeGrantRolesOf checks that the caller could grant every role that a subject holds. This is required
// to add a member to a group or to act as a service account. Both actions confer the subject's roles, and
// would otherwise bypass the restrictions of authorizeGrant.
func (c *change) authorizeGrantRolesOf(who Subject) error {
	// roles caches the results of restrictedRole by role ID.
	roles := map[string]*Role{}
	examined := 0
	for t := range c.view.Tuples(grantedTo(who)) {
		if err := authz.Yield(c.ctx); err != nil {
			return err
		}
		if !isRole(t.Relation) {
			continue
		}

		b := bindingOf(t)
		role, known := roles[b.RoleID]
		if !known {
			var err error
			if role, err = c.restrictedRole(b.RoleID); err != nil {
				return err
			}
			roles[b.RoleID] = role
		}
		if role == nil {
			continue
		}

		examined++
		if examined > maxGroupBindings {
			return limitExceeded(apierr.LimitComparedBindings, maxGroupBindings,
				fmt.Sprintf("%s has more than %d access bindings, which is too many to check whether you have the same permissions", who, maxGroupBindings),
				"distribute them over several groups or accounts")
		}
		if err := c.authorizeGrant(role, b.Resource); err != nil {
			return err
		}
	}
	return nil
}
