package iam

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/tuple"
)

// A FindingKind is a kind of risk that Review looks for.
type FindingKind int

// The kinds of findings. Their values match the API's enum.
const (
	CrossFolderAccount FindingKind = iota + 1 // a service account with roles outside its folder
	ScopedAccount                             // a service account with scopes
	PublicBinding                             // a binding of allUsers or allAuthenticatedUsers
	OldKey
	UnusedKey
)

// A Finding is a risky grant or a stale key that Review has found.
type Finding struct {
	Kind FindingKind
	// Path is the affected resource followed by its ancestors. The resource is a service account or, for
	// PublicBinding, the resource that has the binding.
	Path []NamedResource
	// KeyID is set for OldKey and UnusedKey.
	KeyID string
	// Actors is set for CrossFolderAccount. It lists all subjects that can act as the account.
	Actors      []NamedSubject
	Description string
}

// The defaults of a ReviewQuery.
const (
	DefaultMaxKeyAge  = 90 * day
	DefaultMaxKeyIdle = 30 * day

	day = 24 * time.Hour
)

// A ReviewQuery selects what Review examines.
type ReviewQuery struct {
	OrganizationID string
	// A key is reported as old if it was created more than MaxKeyAge ago. It is reported as unused if both
	// its creation and its last use were more than MaxKeyIdle ago. Zero selects the default.
	MaxKeyAge, MaxKeyIdle time.Duration
	// Page.Size counts the accounts and public bindings that are examined, not the findings.
	Page Page
}

// reviewPermissions lists the permissions that Review requires. Together they allow reading everything that a
// review reports.
var reviewPermissions = []string{
	listOrganizationBindings, "iam.serviceAccounts.list", listAccountBindings, "iam.keys.list", "iam.apiKeys.list", "iam.accessKeys.list",
}

// Review looks for dangerous grants and stale keys in an organization. It returns one page of findings and
// the token for the next page. A page may be empty even if more pages follow. The caller must be allowed to
// read all of the organization's accounts, keys and bindings, so that a review never omits anything.
func (s *Service) Review(ctx context.Context, call *Call, q ReviewQuery) ([]Finding, string, error) {
	if err := checkID("organization_id", q.OrganizationID); err != nil {
		return nil, "", err
	}
	if q.MaxKeyAge < 0 || q.MaxKeyIdle < 0 {
		return nil, "", invalid("max_key_age", "", "max_key_age and max_key_idle_duration must not be negative", "omit them, or use positive durations")
	}

	l, err := s.list(ctx, call, q.Page, fmt.Sprint("review ", q.OrganizationID, " ", q.MaxKeyAge, " ", q.MaxKeyIdle))
	if err != nil {
		return nil, "", err
	}
	organization := Resource{OrganizationKind, q.OrganizationID}
	for _, permission := range reviewPermissions {
		if err := l.requirePermission(ctx, permission, organization); err != nil {
			return nil, "", err
		}
	}

	accounts, err := descendants(ctx, l.view, organization, CloudKind, FolderKind, ServiceAccountKind)
	if err != nil {
		return nil, "", err
	}
	slices.Sort(accounts)

	r := &review{
		listing:      l,
		organization: q.OrganizationID,
		maxKeyAge:    cmp.Or(q.MaxKeyAge, DefaultMaxKeyAge),
		maxKeyIdle:   cmp.Or(q.MaxKeyIdle, DefaultMaxKeyIdle),
	}
	public, err := r.inOrganization(ctx, membership{allUsers: nil, authenticated: nil}.grantsCovering(ctx, l.view, organization))
	if err != nil {
		return nil, "", err
	}

	// Paginate over the accounts instead of the findings, so that each account is examined only once.
	from, to, next := l.pageBounds(len(accounts) + len(public))
	for i := from; i < to; i++ {
		if i < len(accounts) {
			err = r.examineAccount(ctx, accounts[i])
		} else {
			err = r.addPublicBinding(public[i-len(accounts)])
		}
		if err != nil {
			return nil, "", err
		}
	}
	return r.findings, next, nil
}

// A review collects the findings of one page.
type review struct {
	*listing
	organization          string
	maxKeyAge, maxKeyIdle time.Duration
	findings              []Finding
}

// inOrganization returns the grants that belong to the organization, sorted by resource.
func (r *review) inOrganization(ctx context.Context, grants iter.Seq2[grant, error]) ([]BindingAt, error) {
	return r.sortedGrants(ctx, grants, func(organization string) (bool, error) { return organization == r.organization, nil })
}

func (r *review) addPublicBinding(b BindingAt) error {
	path, err := namedPath(r.view, b.Resource)
	if err != nil {
		return err
	}
	role, err := bindingText(r.view, b)
	if err != nil {
		return err
	}
	who := "everyone who is signed in, in any organization,"
	if b.Subject.ID == AllUsers {
		who = "everyone, even without signing in,"
	}
	r.findings = append(r.findings, Finding{Kind: PublicBinding, Path: path, Description: fmt.Sprintf("%s has %s (%s)", who, role, b.Subject)})
	return nil
}

func (r *review) examineAccount(ctx context.Context, id string) error {
	var a Account
	found, err := load(r.view, accountKey(id), &a)
	if err != nil || !found { // the record of an account is deleted before its tuples
		return err
	}
	path, err := namedPath(r.view, a.resource())
	if err != nil {
		return err
	}

	if err := r.examineRoles(ctx, &a, path); err != nil {
		return err
	}

	if !a.Scopes.IsZero() {
		description := "its tokens have the scopes " + strings.Join(a.Scopes.Names, ", ")
		if len(a.Scopes.Tenants) > 0 {
			description += " in the tenants " + listText(a.Scopes.Tenants)
		}
		r.findings = append(r.findings, Finding{Kind: ScopedAccount, Path: path, Description: description})
	}

	for _, k := range []struct{ kind, noun string }{{KeyKind, "authorized key"}, {APIKeyKind, "API key"}, {AccessKeyKind, "static access key"}} {
		ids, err := children(ctx, r.view, a.resource(), k.kind)
		if err != nil {
			return err
		}
		for _, id := range ids {
			if err := r.examineKey(ctx, k.noun, id, path); err != nil {
				return err
			}
		}
	}
	return nil
}

// examineRoles adds a finding if the account or one of its groups has a role outside the account's folder.
func (r *review) examineRoles(ctx context.Context, a *Account, path []NamedResource) error {
	bindings, err := r.inOrganization(ctx, membershipOf(r.view, []tuple.Subject{a.subject().tuple()}).grants(ctx, r.view))
	if err != nil {
		return err
	}

	var roles []string
	for _, b := range bindings {
		exposed, err := r.s.isExposed(ctx, r.view, a, b)
		if err != nil {
			return err
		}
		if !exposed {
			continue
		}
		role, err := bindingText(r.view, b)
		if err != nil {
			return err
		}
		roles = append(roles, role)
	}
	if len(roles) == 0 {
		return nil
	}

	actors, err := r.s.actorsOf(ctx, r.view, r.caller, a, r.organization)
	if err != nil {
		return err
	}
	r.findings = append(r.findings, Finding{
		Kind:        CrossFolderAccount,
		Path:        path,
		Actors:      actors,
		Description: fmt.Sprintf("outside its folder, it has %s; %s", listText(slices.Compact(roles)), actorsText(r.view, a, actors)),
	})
	return nil
}

// examineKey adds a finding if a key is unused or old. It ignores expired keys.
func (r *review) examineKey(ctx context.Context, noun, id string, path []NamedResource) error {
	if err := authz.Yield(ctx); err != nil {
		return err
	}

	// All three kinds of key records have these fields. The times are in Unix nanoseconds.
	var key struct {
		CreatedAt int64 `json:"createdAt"`
		ExpiresAt int64 `json:"expiresAt"`
	}
	now := r.view.Time
	found, err := load(r.view, credentialKey(id), &key)
	if err != nil || !found || (key.ExpiresAt != 0 && key.ExpiresAt <= now) {
		return err
	}
	usedAt, err := lastUse(r.view, id)
	if err != nil {
		return err
	}

	date := func(ns int64) string { return time.Unix(0, ns).UTC().Format(time.DateOnly) }
	use := "has never been used"
	if usedAt != 0 {
		use = "was last used on " + date(usedAt)
	}
	f := Finding{Path: path, KeyID: id, Description: fmt.Sprintf("its %s %s was created on %s and %s", noun, id, date(key.CreatedAt), use)}

	switch {
	case now-max(usedAt, key.CreatedAt) > int64(r.maxKeyIdle):
		f.Kind = UnusedKey
	case now-key.CreatedAt > int64(r.maxKeyAge):
		f.Kind = OldKey
	default:
		return nil
	}
	r.findings = append(r.findings, f)
	return nil
}
