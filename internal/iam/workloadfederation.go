package iam

import (
	"context"
	"fmt"
	"slices"
	"unicode/utf8"

	"github.com/pemba-authz/pemba/internal/iam/credential"
	"github.com/pemba-authz/pemba/tuple"
)

// WorkloadFederation trusts the ID tokens that an issuer signs for workloads: CI jobs,
// pods, virtual machines. Federated credentials link its workloads to service accounts.
type WorkloadFederation struct {
	ID        string `json:"id"`
	FolderID  string `json:"folderId"`
	CreatedAt int64  `json:"createdAt"` // Unix nanoseconds
	About
	Issuer    string   `json:"issuer"`    // "iss" of its tokens, exactly
	KeySetURL string   `json:"keySetUrl"` // of the issuer's keys
	Audiences []string `json:"audiences"` // a token must have one of them in "aud", exactly
	Disabled  bool     `json:"disabled,omitempty"`

	// DisabledAt is when it was last disabled, in Unix nanoseconds, 0 = never. IAM
	// tokens from before stay invalid when it is enabled again.
	DisabledAt int64 `json:"disabledAt,omitempty"`
}

func (f *WorkloadFederation) resource() Resource { return Resource{WorkloadFederationKind, f.ID} }

// credentialsOf is the object that lists the records of a federation's credentials.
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
	WorkloadFederation          // the ID and the new values
	Fields             []string // FieldName, FieldDescription, FieldLabels, FieldDisabled, FieldAudiences, FieldKeySetURL
}

// Limits of a workload federation.
const (
	maxIssuerURL = 8000 // bytes
	maxAudiences = 100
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

// CreateWorkloadFederation creates a federation in a folder. f has everything but the ID
// and the time.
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
		in := Resource{FolderKind, f.FolderID}
		if _, err := c.activeFolder(f.FolderID); err != nil {
			return err
		}
		if err := c.require("iam.workloadIdentityFederations.create", in); err != nil {
			return err
		}
		created := f
		created.ID, created.CreatedAt, created.DisabledAt = credential.NewID("ajo"), c.view.Time, 0
		if err := c.claim(in, WorkloadFederationKind, created.Name, created.ID); err != nil {
			return err
		}
		c.put(workloadFederationKey(created.ID), &created)
		c.add(created.resource().below(in))
		c.op.Resource, c.op.Parent, c.op.WorkloadFederation = created.resource(), in, &created
		return nil
	})
}

// workloadFederation reads a federation for a change. The caller needs a permission on it.
func (c *change) workloadFederation(id, permission string) (*WorkloadFederation, error) {
	if err := checkID("federation_id", id); err != nil {
		return nil, err
	}
	var f WorkloadFederation
	found, err := c.load(workloadFederationKey(id), &f)
	if err != nil || !found {
		return nil, orNotFound(err, Resource{WorkloadFederationKind, id})
	}
	return &f, c.require(permission, f.resource())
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
	if err := checkID("folder_id", folder); err != nil {
		return nil, "", err
	}
	in := Resource{FolderKind, folder}
	l, err := s.list(ctx, call, p, "workload federations "+folder)
	if err != nil {
		return nil, "", err
	}
	if err := l.mustHave(ctx, "iam.workloadIdentityFederations.list", in); err != nil {
		return nil, "", err
	}
	var all []*WorkloadFederation
	for _, id := range children(l.view, in, WorkloadFederationKind) {
		var f WorkloadFederation
		if found, err := load(l.view, workloadFederationKey(id), &f); err != nil {
			return nil, "", err
		} else if found {
			all = append(all, &f)
		}
	}
	slices.SortFunc(all, func(a, b *WorkloadFederation) int { return byName(&a.About, &b.About, a.ID, b.ID) })
	from, to, next := l.cut(len(all))
	return all[from:to], next, nil
}

// UpdateWorkloadFederation changes a workload federation. Its issuer can act as every linked
// account. Therefore the caller must be allowed to act as all of them to change the URL of the
// keys, add an audience or enable the federation.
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
		was, err := c.workloadFederation(u.ID, "iam.workloadIdentityFederations.update")
		if err != nil {
			return err
		}
		f := was.updated(&u, c.view.Time)
		if err := c.mayChangeSignIn(was, f); err != nil {
			return err
		}
		if err := c.rename(Resource{FolderKind, f.FolderID}, WorkloadFederationKind, was.Name, f.Name, f.ID); err != nil {
			return err
		}
		c.write.Reserved = f.Disabled && !was.Disabled
		c.put(workloadFederationKey(f.ID), f)
		c.op.Resource, c.op.WorkloadFederation = f.resource(), f
		return nil
	})
}

// updated returns the federation after an update at a time. An empty URL leaves the URL
// unchanged, like an empty name.
func (f *WorkloadFederation) updated(u *WorkloadFederationUpdate, now int64) *WorkloadFederation {
	next := *f
	next.update(u.About, u.Fields)
	for _, field := range u.Fields {
		switch field {
		case FieldDisabled:
			if next.Disabled = u.Disabled; u.Disabled && !f.Disabled {
				next.DisabledAt = now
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

// mayChangeSignIn refuses callers that may not change which tokens a federation accepts.
func (c *change) mayChangeSignIn(was, is *WorkloadFederation) error {
	lacks := func(a, b []string) bool {
		return slices.ContainsFunc(b, func(one string) bool { return !slices.Contains(a, one) })
	}
	switch {
	case was.Disabled && !is.Disabled, was.KeySetURL != is.KeySetURL, lacks(was.Audiences, is.Audiences):
		return c.eachLinkedAccount(is.ID, c.mayActAs)
	case is.Disabled && !was.Disabled, lacks(is.Audiences, was.Audiences):
		return c.eachLinkedAccount(is.ID, c.mustShareAllOwnerRoles)
	}
	return nil
}

// eachLinkedAccount calls do with each account that a federation is linked to, and makes
// the commit fail if a credential has been added by then.
func (c *change) eachLinkedAccount(federationID string, do func(account Subject) error) error {
	list := credentialsOf(federationID)
	c.write.Require = append(c.write.Require, c.rowUnmodified(list, holdsRelation))
	done := map[string]bool{}
	for t := range c.view.Tuples(tuple.Filter{Type: list.Type, ID: list.ID, Relation: holdsRelation}) {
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

// DeleteWorkloadFederation deletes a workload federation with its credentials, also those
// of accounts in other folders. Tokens that were issued for them become invalid.
func (s *Service) DeleteWorkloadFederation(ctx context.Context, call *Call, id string) (*Operation, error) {
	op, err := s.change(ctx, call, "DeleteWorkloadFederation", "Delete workload identity federation", func(c *change) error {
		f, err := c.workloadFederation(id, "iam.workloadIdentityFederations.delete")
		if err != nil {
			return err
		}
		if err := c.eachLinkedAccount(id, c.mustShareAllOwnerRoles); err != nil {
			return err
		}
		in := Resource{FolderKind, f.FolderID}
		c.release(in, WorkloadFederationKind, f.Name)
		c.drop(workloadFederationKey(id))
		c.op.Resource, c.op.Parent = f.resource(), in
		return c.removeReferences(f.resource(), Subject{})
	})
	return s.finish(ctx, op, err, deletion{Resource: Resource{WorkloadFederationKind, id}})
}

// removeCredentialsOf deletes the credentials of a federation.
func (w *cascade) removeCredentialsOf(federationID string) bool {
	list := credentialsOf(federationID)
	for t := range w.c.view.Tuples(tuple.Filter{Type: list.Type, ID: list.ID, Relation: holdsRelation}) {
		if !w.gone[t.Key()] && !w.removeFederatedCredential(federatedCredentialID(t.Subject.ID)) {
			return false
		}
	}
	return true
}

// deleteWorkloadFederation deletes a federation in a folder that is being deleted.
func (w *cascade) deleteWorkloadFederation(r Resource) (gone bool, err error) {
	var f WorkloadFederation
	if found, err := w.c.load(workloadFederationKey(r.ID), &f); err != nil {
		return false, err
	} else if found {
		w.c.drop(workloadFederationKey(r.ID))
		w.c.release(Resource{FolderKind, f.FolderID}, WorkloadFederationKind, f.Name)
	}
	w.c.recheckLater(r, Subject{})
	return w.removeAll(r, Subject{}), nil
}
