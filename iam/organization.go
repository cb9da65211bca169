package iam

import (
	"context"
	"fmt"
	"slices"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// Organization is the root of the hierarchy: it contains clouds, groups and users.
type Organization struct {
	ID        string `json:"id"`
	CreatedAt int64  `json:"createdAt"` // Unix nanoseconds
	About
	Title string `json:"title,omitempty"`
	Lifecycle
}

func (o *Organization) resource() Resource { return Resource{OrganizationKind, o.ID} }

// allOrganizations is the scope in which organization names are unique. The names must be globally unique to
// prevent spoofing. An attacker could otherwise create an organization with the same name as a victim's,
// grant the victim a role in it, and receive commands meant for the victim's organization.
var allOrganizations = Resource{"organizations", "all"}

// OrganizationUpdate changes the named fields of an organization.
type OrganizationUpdate struct {
	ID string
	About
	Title string
	// Fields selects what to change: FieldName, FieldTitle, FieldDescription or FieldLabels.
	Fields []string
}

// maxOrganizations limits the number of organizations. Concurrent creations do not conflict, so they can exceed it by a few.
const maxOrganizations = 100_000

// countOrganizations adds delta to the global count of organizations.
func (c *change) countOrganizations(delta int64) {
	c.write.Counts = append(c.write.Counts, authz.Count{Record: organizationCountKey, Add: delta})
}

// organizationsOfSubject returns the IDs of the organizations that a user or service account belongs to. In
// any other organization, the subject has only the roles granted to public groups.
func organizationsOfSubject(v *authz.ReservedView, who Subject) ([]string, error) {
	if who.Type == ServiceAccount {
		path, err := pathOf(v, Resource{ServiceAccountKind, who.ID})
		return organizationsOf(path, nil), err
	}
	var u User
	_, err := load(v, userKey(who.ID), &u)
	return u.Organizations, err
}

// CreateOrganization creates an organization with a cloud, a folder, and a service account that
// owns them and has an authorized key. The caller must be an operator, that is, an owner of the
// first organization. The caller gets no role in the new organization.
func (s *Service) CreateOrganization(ctx context.Context, call *Call, r InitializeRequest) (*Operation, error) {
	bits, err := r.check()
	if err != nil {
		return nil, err
	}
	return s.change(ctx, call, "CreateOrganization", "Create organization", func(c *change) error {
		if err := c.requireOperator(); err != nil {
			return err
		}
		// This call creates a key, so reject tokens that were obtained by impersonation.
		if err := c.authorizeActAs(c.caller.Subject); err != nil {
			return err
		}
		count, _ := numberAt(c.view, organizationCountKey)
		if count >= maxOrganizations {
			return &Error{
				Reason:  apierr.QuotaExceeded,
				Detail:  apierr.LimitName("organizations"),
				Limit:   maxOrganizations,
				Message: fmt.Sprintf("there are %d organizations, the maximum", count),
				Fix:     "delete unused organizations",
				Err:     &LimitError{Name: "organization-manager.organizations.count", Limit: maxOrganizations, Usage: count, Required: count + 1},
			}
		}
		c.op.Initialized, err = c.addOrganization(&r, bits)
		return err
	})
}

// Organization returns an organization.
func (s *Service) Organization(ctx context.Context, call *Call, id string) (*Organization, error) {
	var o Organization
	if err := s.get(ctx, call, "organization_id", Resource{OrganizationKind, id}, organizationKey(id), &o); err != nil {
		return nil, err
	}
	return &o, nil
}

// Organizations lists the organizations that the caller belongs to and may read, sorted by name. If name is
// set, it returns only the organization with that name.
func (s *Service) Organizations(ctx context.Context, call *Call, name string, p Page) ([]*Organization, string, error) {
	l, err := s.list(ctx, call, p, "organizations "+name)
	if err != nil {
		return nil, "", err
	}
	ids, err := organizationsOfSubject(l.view, l.caller.Subject)
	if err != nil {
		return nil, "", err
	}
	return visiblePageByName[Organization](ctx, l, getOrganization, OrganizationKind, ids, name)
}

// UpdateOrganization changes an organization's metadata.
func (s *Service) UpdateOrganization(ctx context.Context, call *Call, u OrganizationUpdate) (*Operation, error) {
	if err := u.About.checkUpdate(); err != nil {
		return nil, err
	}
	if err := atField(FieldTitle, checkDescription(u.Title)); err != nil {
		return nil, err
	}
	if err := checkID("organization_id", u.ID); err != nil {
		return nil, err
	}
	return s.change(ctx, call, "UpdateOrganization", "Update organization", func(c *change) error {
		var o Organization
		if err := c.get("organization_id", Resource{OrganizationKind, u.ID}, "organization-manager.organizations.update", &o); err != nil {
			return err
		}
		if o.Status == Deleting {
			return beingDeleted(o.resource())
		}
		name := o.Name
		o.update(u.About, u.Fields)
		if slices.Contains(u.Fields, FieldTitle) {
			o.Title = u.Title
		}
		c.op.Organization = &o
		return c.update(o.resource(), allOrganizations, name, o.Name, &o)
	})
}
