package iam

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/iam/credential"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/tuple"
)

// Federation is a set of users in an organization who sign in through the same external identity
// provider.
type Federation struct {
	ID             string `json:"id"`
	OrganizationID string `json:"organizationId"`
	CreatedAt      int64  `json:"createdAt"` // Unix nanoseconds
	About
	// CreateUsers adds unknown users automatically when they first sign in.
	CreateUsers bool `json:"createUsers,omitempty"`
	// IgnoreCase makes user names case-insensitive. It cannot change while there are users.
	IgnoreCase bool         `json:"ignoreCase,omitempty"`
	Provider   Provider     `json:"provider,omitzero"`
	SAML       SAMLSettings `json:"saml,omitzero"`
	// Deleting is set once the deletion has started. The users can then no longer authenticate.
	Deleting bool `json:"deleting,omitempty"`
}

// SAMLSettings are the SAML fields of a federation in Yandex Cloud's API. They are stored because
// clients of that API require them, but only CookieMaxAge has an effect.
type SAMLSettings struct {
	Issuer string `json:"issuer,omitempty"`
	URL    string `json:"url,omitempty"`
	// Binding is the SAML binding, as the numeric value of the API's enum.
	Binding int32 `json:"binding,omitempty"`
	// CookieMaxAge is the maximum age of a login in nanoseconds. Zero means DefaultLoginAge.
	CookieMaxAge        int64 `json:"cookieMaxAge,omitempty"`
	EncryptedAssertions bool  `json:"encryptedAssertions,omitempty"`
	ForceAuthentication bool  `json:"forceAuthentication,omitempty"`
}

func (f *Federation) resource() Resource { return Resource{FederationKind, f.ID} }

// users returns the system group that contains all users of the federation.
func (f *Federation) users() Subject { return Subject{System, "group:federation:" + f.ID + ":users"} }

// nameID normalizes a user name for storage. With IgnoreCase, it converts the name to lower case, except for
// characters whose conversion does not round-trip. For example, mapping the Kelvin sign to 'k' could merge
// two different people into one user.
func (f *Federation) nameID(name string) string {
	if !f.IgnoreCase {
		return name
	}
	return strings.Map(func(r rune) rune {
		if lower := unicode.ToLower(r); unicode.ToUpper(lower) == r {
			return lower
		}
		return r
	}, name)
}

// federationAt returns a federation, or nil if it does not exist.
func federationAt(v *authz.ReservedView, id string) (*Federation, error) {
	var f Federation
	found, err := load(v, federationKey(id), &f)
	if !found {
		return nil, err
	}
	return &f, nil
}

// federationRecord returns a federation, or nil if it does not exist. It makes the commit fail
// if the federation changes in the meantime.
func (c *change) federationRecord(id string) (*Federation, error) {
	c.write.Require = append(c.write.Require, authz.Requirement{Kind: authz.RecordUnchanged, Record: federationKey(id)})
	return federationAt(c.view, id)
}

// federationOf returns the federation of a federated user, or nil for any other subject. It makes
// the commit fail if the federation changes in the meantime.
func (c *change) federationOf(who Subject) (*Federation, error) {
	if who.Type != FederatedUser {
		return nil, nil
	}
	var u User
	if found, err := load(c.view, userKey(who.ID), &u); err != nil || !found {
		return nil, err
	}
	return c.federationRecord(u.FederationID)
}

// federation loads a federation and checks that the caller has the given permission on it. It
// fails if the federation is being deleted.
func (c *change) federation(id, permission string) (*Federation, error) {
	if err := checkID("federation_id", id); err != nil {
		return nil, err
	}
	f, err := c.federationRecord(id)
	if err != nil || f == nil {
		return nil, orNotFound(err, Resource{FederationKind, id})
	}
	if err := c.require(permission, f.resource()); err != nil {
		return nil, err
	}
	if f.Deleting {
		return nil, beingDeleted(f.resource())
	}
	return f, nil
}

// FederationUpdate changes the named fields of a federation.
type FederationUpdate struct {
	Federation
	// Fields selects what to change: FieldName, FieldDescription, FieldLabels, or one of the
	// federation fields declared below.
	Fields []string
}

// Fields of a federation, as named in updates.
const (
	FieldCreateUsers  = "auto_create_account_on_login"
	FieldIgnoreCase   = "case_insensitive_name_ids"
	FieldSAMLIssuer   = "issuer"
	FieldSAMLURL      = "sso_url"
	FieldSAMLBinding  = "sso_binding"
	FieldCookieMaxAge = "cookie_max_age"
	FieldSAMLSecurity = "security_settings"
)

// CreateFederation creates a federation in an organization. Its users cannot sign in until
// SetProvider has configured an identity provider.
func (s *Service) CreateFederation(ctx context.Context, call *Call, f Federation) (*Operation, error) {
	if err := checkID("organization_id", f.OrganizationID); err != nil {
		return nil, err
	}
	if err := f.About.check(); err != nil {
		return nil, err
	}
	return s.change(ctx, call, "CreateFederation", "Create federation", func(c *change) error {
		parent := Resource{OrganizationKind, f.OrganizationID}
		if err := c.authorizeCreate("organization-manager.federations.create", parent); err != nil {
			return err
		}
		created := f
		created.ID = credential.NewID(organizationIDPrefix)
		created.CreatedAt = c.view.Time
		created.Provider = Provider{}
		c.op.Federation = &created
		return c.create(created.resource(), parent, created.Name, &created)
	})
}

// Federation returns a federation.
func (s *Service) Federation(ctx context.Context, call *Call, id string) (*Federation, error) {
	var f Federation
	if err := s.get(ctx, call, "federation_id", Resource{FederationKind, id}, federationKey(id), &f); err != nil {
		return nil, err
	}
	return &f, nil
}

// Federations lists the federations of an organization by name. If name is set, it returns
// only the federation with that name.
func (s *Service) Federations(ctx context.Context, call *Call, organizationID, name string, p Page) ([]*Federation, string, error) {
	parent := Resource{OrganizationKind, organizationID}
	return listChildren[Federation](ctx, s, call, p, "organization_id", parent, "organization-manager.federations.list", FederationKind, name)
}

// UpdateFederation changes a federation's metadata and settings. To change its identity
// provider, use SetProvider.
func (s *Service) UpdateFederation(ctx context.Context, call *Call, u FederationUpdate) (*Operation, error) {
	if err := u.About.checkUpdate(); err != nil {
		return nil, err
	}

	return s.change(ctx, call, "UpdateFederation", "Update federation", func(c *change) error {
		f, err := c.federation(u.ID, "organization-manager.federations.update")
		if err != nil {
			return err
		}

		name := f.Name
		f.update(u.About, u.Fields)
		if slices.Contains(u.Fields, FieldIgnoreCase) && f.IgnoreCase != u.IgnoreCase {
			if err := c.requireNoUsers(f); err != nil {
				return err
			}
			f.IgnoreCase = u.IgnoreCase
		}

		if slices.Contains(u.Fields, FieldCreateUsers) {
			if u.CreateUsers && !f.CreateUsers {
				if err := c.authorizeAddUsers(f.OrganizationID, f.ID); err != nil {
					return err
				}
			}
			f.CreateUsers = u.CreateUsers
		}

		maxAge := f.SAML.CookieMaxAge
		f.SAML.update(&u.SAML, u.Fields)
		f.Provider.endOldLogins(time.Duration(maxAge), time.Duration(f.SAML.CookieMaxAge), c.view)

		c.op.Federation = f
		return c.update(f.resource(), Resource{OrganizationKind, f.OrganizationID}, name, f.Name, f)
	})
}

func (s *SAMLSettings) update(settings *SAMLSettings, fields []string) {
	for _, field := range fields {
		switch field {
		case FieldSAMLIssuer:
			s.Issuer = settings.Issuer
		case FieldSAMLURL:
			s.URL = settings.URL
		case FieldSAMLBinding:
			s.Binding = settings.Binding
		case FieldCookieMaxAge:
			s.CookieMaxAge = settings.CookieMaxAge
		case FieldSAMLSecurity:
			s.EncryptedAssertions = settings.EncryptedAssertions
			s.ForceAuthentication = settings.ForceAuthentication
		}
	}
}

// requireNoUsers returns an error if a federation has users. It is called before changing IgnoreCase, because
// that would invalidate the stored user names.
func (c *change) requireNoUsers(f *Federation) error {
	c.write.Require = append(c.write.Require, c.relationUnmodified(f.resource().object(), userRelation))
	for range usersOf(c.view, f) {
		return detailedError(apierr.ResourceInUse, apierr.ResourceType("federation"),
			fmt.Sprintf("%s has users, so %s is fixed", f.resource(), FieldIgnoreCase), "create another federation")
	}
	return nil
}

// DeleteFederation deletes a federation, its users, and everything that refers to them. By the time the call
// returns, the users can no longer authenticate, even if the operation is not done yet. The call fails if it
// would leave the organization or one of its clouds without an owner.
func (s *Service) DeleteFederation(ctx context.Context, call *Call, id string) (*Operation, error) {
	gone := Federation{ID: id}
	op, err := s.change(ctx, call, "DeleteFederation", "Delete federation", func(c *change) error {
		f, err := c.federation(id, "organization-manager.federations.delete")
		if err != nil {
			return err
		}
		if err := c.authorizeUserRemoval(f.OrganizationID, func(u *User) bool { return u.FederationID == id }); err != nil {
			return err
		}
		f.Deleting = true
		c.put(federationKey(id), f)
		c.saveJob(&deletion{Resource: f.resource(), Subject: f.users(), Operations: []string{c.op.ID}})
		c.op.Resource = f.resource()
		c.op.Parent = Resource{OrganizationKind, f.OrganizationID}
		c.op.Done = false
		return nil
	})
	return s.finishDeletion(ctx, call, op, err, deletion{Resource: gone.resource(), Subject: gone.users()})
}

// deleteFederation deletes the users of a federation and then the federation.
func (cs *cascade) deleteFederation(d *deletion) (gone bool, err error) {
	c := cs.c
	f, err := c.federationRecord(d.Resource.ID)
	if err != nil || f == nil {
		return err == nil, err
	}
	for who := range usersOf(c.view, f) {
		if cs.isFull() {
			return false, nil
		}
		if err := cs.deleteUser(who.ID); err != nil {
			return false, err
		}
	}
	if cs.isFull() || !cs.removeAll(d.Resource, d.Subject) {
		return false, nil
	}
	c.releaseName(Resource{OrganizationKind, f.OrganizationID}, FederationKind, f.Name)
	c.drop(federationKey(f.ID))
	c.drop(groupMappingKey(f.ID))
	return true, nil
}

// usersOf yields the users of a federation, newest first.
func usersOf(v *authz.ReservedView, f *Federation) func(yield func(Subject) bool) {
	return func(yield func(Subject) bool) {
		for t := range v.Tuples(tuple.Filter{Type: resourceType, ID: f.resource().String(), Relation: userRelation}) {
			if !yield(subjectOf(t.Subject)) {
				return
			}
		}
	}
}
