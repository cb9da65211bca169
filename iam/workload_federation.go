package iam

import (
	"context"
	"fmt"
	"slices"
	"unicode/utf8"

	"github.com/pemba-authz/pemba/iam/credential"
	"github.com/pemba-authz/pemba/tuple"
)

// WorkloadFederation makes the IAM trust the ID tokens that an issuer signs for workloads, such as
// CI jobs or pods. A FederatedCredential links one of these workloads to a service account.
type WorkloadFederation struct {
	ID        string `json:"id"`
	FolderID  string `json:"folderId"`
	CreatedAt int64  `json:"createdAt"` // Unix nanoseconds
	About
	// Issuer must equal the "iss" claim of a token.
	Issuer string `json:"issuer"`
	// KeySetURL is where the issuer publishes its public keys.
	KeySetURL string `json:"keySetUrl"`
	// Audiences lists the accepted values of a token's "aud" claim.
	Audiences []string `json:"audiences"`
	Disabled  bool     `json:"disabled,omitempty"`

	// TimesDisabled counts how often the federation has been disabled. Each IAM token records the count when
	// it is issued, so older tokens stay invalid after the federation is enabled again.
	TimesDisabled uint32 `json:"timesDisabled,omitempty"`
}

func (f *WorkloadFederation) resource() Resource { return Resource{WorkloadFederationKind, f.ID} }

// credentialsOf returns the object whose tuples list a workload federation's credentials.
func credentialsOf(federationID string) tuple.Object {
	return tuple.Object{Type: expiryType, ID: "federation/" + federationID}
}

// Fields that only workload federations have, as named in updates.
const (
	FieldDisabled  = "disabled"
	FieldAudiences = "audiences"
	FieldKeySetURL = "jwks_url"
)

// WorkloadFederationUpdate changes the named fields of a federation. The issuer cannot
// change.
type WorkloadFederationUpdate struct {
	// WorkloadFederation holds the ID and the new values.
	WorkloadFederation
	// Fields selects what to change: FieldName, FieldDescription, FieldLabels, FieldDisabled,
	// FieldAudiences or FieldKeySetURL.
	Fields []string
}

// Limits of a workload federation.
const (
	maxIssuerURL = 8000 // bytes
	maxAudiences = maxSettingItems
	maxAudience  = 255 // characters
)

func (s *Service) checkIssuerURL(field, url string) error {
	if len(url) > maxIssuerURL {
		return invalid(field, "", fmt.Sprintf("the URL has %d bytes; the limit is %d", len(url), maxIssuerURL), "use a shorter one")
	}
	if err := s.config.Issuers.CheckURL(url); err != nil {
		return invalid(field, url, "invalid URL: "+err.Error(), "use an HTTPS URL, for example https://token.actions.githubusercontent.com")
	}
	return nil
}

func checkAudiences(all []string) error {
	if len(all) == 0 || len(all) > maxAudiences {
		return invalid("audiences", "", fmt.Sprintf("there are %d audiences", len(all)), "use 1 to 100")
	}
	for i, a := range all {
		if a == "" || !isText(a, maxAudience*utf8.UTFMax) || utf8.RuneCountInString(a) > maxAudience {
			return invalid("audiences", a, "invalid audience", "use 1 to 255 printable characters")
		}
		if slices.Contains(all[:i], a) {
			return invalid("audiences", a, "the audience is a duplicate", "omit it")
		}
	}
	return nil
}

// CreateWorkloadFederation creates a workload federation in a folder. It ignores f.ID, f.CreatedAt and
// f.TimesDisabled.
func (s *Service) CreateWorkloadFederation(ctx context.Context, call *Call, f WorkloadFederation) (*Operation, error) {
	if err := checkID("folder_id", f.FolderID); err != nil {
		return nil, err
	}
	if err := f.About.check(); err != nil {
		return nil, err
	}
	if err := s.checkIssuerURL("issuer", f.Issuer); err != nil {
		return nil, err
	}
	if err := s.checkIssuerURL(FieldKeySetURL, f.KeySetURL); err != nil {
		return nil, err
	}
	if err := checkAudiences(f.Audiences); err != nil {
		return nil, err
	}
	return s.change(ctx, call, "CreateWorkloadFederation", "Create workload identity federation", func(c *change) error {
		parent := Resource{FolderKind, f.FolderID}
		if err := c.authorizeCreate("iam.workloadIdentityFederations.create", parent); err != nil {
			return err
		}
		created := f
		created.ID = credential.NewID(workloadFederationIDPrefix)
		created.CreatedAt = c.view.Time
		created.TimesDisabled = 0
		c.op.WorkloadFederation = &created
		return c.create(created.resource(), parent, created.Name, &created)
	})
}

// workloadFederation loads a workload federation and checks that the caller has the given
// permission on it.
func (c *change) workloadFederation(id, permission string) (*WorkloadFederation, error) {
	var f WorkloadFederation
	return &f, c.get("federation_id", Resource{WorkloadFederationKind, id}, permission, &f)
}

// WorkloadFederation returns a workload federation.
func (s *Service) WorkloadFederation(ctx context.Context, call *Call, id string) (*WorkloadFederation, error) {
	var f WorkloadFederation
	if err := s.get(ctx, call, "federation_id", Resource{WorkloadFederationKind, id}, workloadFederationKey(id), &f); err != nil {
		return nil, err
	}
	return &f, nil
}

// WorkloadFederations lists the workload federations of a folder by name.
func (s *Service) WorkloadFederations(ctx context.Context, call *Call, folder string, p Page) ([]*WorkloadFederation, string, error) {
	parent := Resource{FolderKind, folder}
	return listChildren[WorkloadFederation](ctx, s, call, p, "folder_id", parent, "iam.workloadIdentityFederations.list", WorkloadFederationKind, "")
}

// UpdateWorkloadFederation changes a workload federation. Whoever can sign tokens that the
// federation accepts can act as every linked service account. So to change the key set URL, add an
// audience or enable the federation, the caller must be allowed to act as all those accounts.
func (s *Service) UpdateWorkloadFederation(ctx context.Context, call *Call, u WorkloadFederationUpdate) (*Operation, error) {
	if err := u.About.checkUpdate(); err != nil {
		return nil, err
	}
	if slices.Contains(u.Fields, FieldAudiences) {
		if err := checkAudiences(u.Audiences); err != nil {
			return nil, err
		}
	}
	if slices.Contains(u.Fields, FieldKeySetURL) && u.KeySetURL != "" {
		if err := s.checkIssuerURL(FieldKeySetURL, u.KeySetURL); err != nil {
			return nil, err
		}
	}
	return s.change(ctx, call, "UpdateWorkloadFederation", "Update workload identity federation", func(c *change) error {
		old, err := c.workloadFederation(u.ID, "iam.workloadIdentityFederations.update")
		if err != nil {
			return err
		}
		f := old.updated(&u)
		if err := c.authorizeSignInChange(old, f); err != nil {
			return err
		}
		c.op.WorkloadFederation = f
		return c.update(f.resource(), Resource{FolderKind, f.FolderID}, old.Name, f.Name, f)
	})
}

// updated returns a copy of f with the update applied. An empty name or key set URL in the update leaves that
// field unchanged.
func (f *WorkloadFederation) updated(u *WorkloadFederationUpdate) *WorkloadFederation {
	next := *f
	next.update(u.About, u.Fields)
	for _, field := range u.Fields {
		switch field {
		case FieldDisabled:
			next.Disabled = u.Disabled
			if u.Disabled && !f.Disabled {
				next.TimesDisabled++
			}
		case FieldAudiences:
			next.Audiences = u.Audiences
		case FieldKeySetURL:
			if u.KeySetURL != "" {
				next.KeySetURL = u.KeySetURL
			}
		}
	}
	return &next
}

// authorizeSignInChange checks that the caller may change which tokens a federation accepts. If the change
// admits more tokens, the caller must be allowed to act as every linked account. If it admits fewer, the
// caller must own everything that those accounts own.
func (c *change) authorizeSignInChange(old, next *WorkloadFederation) error {
	// hasExtra reports whether a has an element that b lacks.
	hasExtra := func(a, b []string) bool {
		return slices.ContainsFunc(a, func(audience string) bool { return !slices.Contains(b, audience) })
	}
	switch {
	case old.Disabled && !next.Disabled, old.KeySetURL != next.KeySetURL, hasExtra(next.Audiences, old.Audiences):
		return c.eachLinkedAccount(next.ID, c.authorizeActAs)
	case next.Disabled && !old.Disabled, hasExtra(old.Audiences, next.Audiences):
		return c.eachLinkedAccount(next.ID, c.requireOwnerRolesOf)
	}
	return nil
}

// eachLinkedAccount calls the given function for each service account that is linked to a workload
// federation. It makes the commit fail if the federation's credentials change in the meantime.
func (c *change) eachLinkedAccount(federationID string, do func(account Subject) error) error {
	list := credentialsOf(federationID)
	c.write.Require = append(c.write.Require, c.relationUnmodified(list, holdsRelation))
	done := map[string]bool{}
	for t := range c.view.Tuples(entriesOf(list)) {
		var k FederatedCredential
		if found, err := load(c.view, t.Subject.ID, &k); err != nil || !found {
			return internalError("read the credentials of a federation", fmt.Errorf("%s: found %v: %w", t.Subject.ID, found, err))
		}
		if done[k.AccountID] {
			continue
		}
		done[k.AccountID] = true
		if err := do(Subject{ServiceAccount, k.AccountID}); err != nil {
			return err
		}
	}
	return nil
}

// DeleteWorkloadFederation deletes a workload federation and all its federated credentials, even
// if their accounts are in other folders. Tokens issued for these credentials become invalid.
func (s *Service) DeleteWorkloadFederation(ctx context.Context, call *Call, id string) (*Operation, error) {
	op, err := s.change(ctx, call, "DeleteWorkloadFederation", "Delete workload identity federation", func(c *change) error {
		f, err := c.workloadFederation(id, "iam.workloadIdentityFederations.delete")
		if err != nil {
			return err
		}
		if err := c.eachLinkedAccount(id, c.requireOwnerRolesOf); err != nil {
			return err
		}
		parent := Resource{FolderKind, f.FolderID}
		c.releaseName(parent, WorkloadFederationKind, f.Name)
		c.drop(workloadFederationKey(id))
		c.op.Resource = f.resource()
		c.op.Parent = parent
		return c.removeReferences(f.resource(), Subject{})
	})
	return s.finishDeletion(ctx, call, op, err, deletion{Resource: Resource{WorkloadFederationKind, id}})
}

// removeCredentialsOf deletes the credentials of a federation. It reports whether all of them fit
// into the command.
func (cs *cascade) removeCredentialsOf(federationID string) bool {
	for t := range cs.c.view.Tuples(entriesOf(credentialsOf(federationID))) {
		if !cs.removed[t.Key()] && !cs.removeFederatedCredential(federatedCredentialID(t.Subject.ID)) {
			return false
		}
	}
	return true
}

// deleteWorkloadFederation deletes a federation in a folder that is being deleted.
func (cs *cascade) deleteWorkloadFederation(r Resource) (gone bool, err error) {
	var f WorkloadFederation
	if found, err := cs.c.load(workloadFederationKey(r.ID), &f); err != nil {
		return false, err
	} else if found {
		cs.c.drop(workloadFederationKey(r.ID))
		cs.c.releaseName(Resource{FolderKind, f.FolderID}, WorkloadFederationKind, f.Name)
	}
	cs.c.recheckLater(r, Subject{})
	return cs.removeAll(r, Subject{}), nil
}
