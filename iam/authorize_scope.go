package iam

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/iam/credential"
	"github.com/pemba-authz/pemba/internal/tenantname"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/tuple"
)

// ScopeGrant defines what a service account's IAM tokens may do in the APIs that normally require a server
// key. The zero value allows nothing. Scopes are not modeled as roles, because a folder's administrators
// could then grant them to themselves. See ACCESS.md.
type ScopeGrant struct {
	// Names holds the names of the scopes.
	Names []string `json:"names,omitempty"`
	// Tenants holds the names of the tenants in which the scopes apply. The default is the IAM's own tenant,
	// which is needed for calls to AccessService.
	Tenants []string `json:"tenants,omitempty"`
}

const (
	// maxScopeTenants limits the number of tenants in one ScopeGrant.
	maxScopeTenants = maxSettingItems
	// maxListedCredentials limits the credentials that SetAccountScopes returns.
	maxListedCredentials = 1000
	// grantableScopes are the scopes that a service account can have.
	grantableScopes = authz.AllScopes &^ authz.ClusterScopes
)

// scopedAccounts is the object whose tuples list all service accounts that have scopes.
var scopedAccounts = tuple.Object{Type: expiryType, ID: "scopes"}

// scopesEntry returns the tuple that adds the account to scopedAccounts.
func (a *Account) scopesEntry() tuple.Tuple {
	return tuple.Tuple{Object: scopedAccounts, Relation: holdsRelation, Subject: tuple.Subject{Type: recordType, ID: accountKey(a.ID)}}
}

// IsZero reports whether g has no scopes.
func (g ScopeGrant) IsZero() bool { return len(g.Names) == 0 }

// normalized validates g, and returns it in a fixed order and without duplicates.
func (g ScopeGrant) normalized() (ScopeGrant, error) {
	for _, name := range g.Names {
		if authz.ParseScope(name)&grantableScopes == 0 {
			return g, invalid("scopes", name, "a service account cannot have this scope", "name some of "+strings.Join(grantableScopes.Names(), ", "))
		}
	}
	for _, name := range g.Tenants {
		if !authz.ValidTenantPattern(name) || strings.HasSuffix(name, "*") || (tenantname.Name(name).IsReserved() && name != Tenant) {
			return g, invalid("tenants", name, "this is not the name of an ordinary tenant", "name each tenant, and _iam for AccessService")
		}
	}
	scopes := g.privileges().Scopes
	tenants := slices.Compact(slices.Sorted(slices.Values(g.Tenants)))
	switch {
	case len(tenants) > maxScopeTenants:
		return g, invalid("tenants", "", fmt.Sprintf("there are %d tenants; the limit is %d", len(tenants), maxScopeTenants), "use several service accounts")
	case scopes == 0 && len(tenants) > 0:
		return g, invalid("scopes", "", "there are tenants, but no scopes", "name the scopes, or leave out the tenants to remove all scopes")
	case scopes&^authz.ScopeCheck != 0 && len(tenants) == 0:
		return g, invalid("tenants", "", "scopes other than check need tenants", "name the tenants")
	}
	return ScopeGrant{Names: scopes.Names(), Tenants: tenants}, nil
}

// privileges returns the privileges that g grants. They are always limited to specific tenants.
func (g ScopeGrant) privileges() *authz.Privileges {
	r := &authz.Privileges{Tenants: g.Tenants, IsServiceAccount: true}
	for _, name := range g.Names {
		r.Scopes |= authz.ParseScope(name)
	}
	if len(r.Tenants) == 0 {
		// Default to the IAM's own tenant, because an empty list would mean all tenants. Only the "check"
		// scope can be granted without naming tenants.
		r.Tenants = []string{Tenant}
	}
	return r
}

// includes reports whether g allows everything that the other grant allows.
func (g ScopeGrant) includes(other ScopeGrant) bool {
	has, wants := g.privileges(), other.privileges()
	return other.IsZero() || (has.May(wants.Scopes) && !slices.ContainsFunc(wants.Tenants, func(name string) bool { return !has.MayUse(name) }))
}

// scopesOf returns the scopes of a subject. Only service accounts can have any.
func scopesOf(v *authz.ReservedView, who Subject) (ScopeGrant, error) {
	if who.Type != ServiceAccount {
		return ScopeGrant{}, nil
	}
	var a Account
	_, err := load(v, accountKey(who.ID), &a)
	return a.Scopes, err
}

// ScopesSet is the result of SetAccountScopes.
type ScopesSet struct {
	OperationID string
	// Credentials lists the account's credentials, and then the resources that run as it. It is empty
	// if the scopes were removed.
	Credentials []Resource
	// Complete is false if Credentials was truncated at maxListedCredentials.
	Complete bool
}

// SetAccountScopes replaces the scopes and tenants of a service account. The zero ScopeGrant removes
// them. The caller must be an operator.
func (s *Service) SetAccountScopes(ctx context.Context, call *Call, accountID string, g ScopeGrant) (*ScopesSet, error) {
	if err := checkID("service_account_id", accountID); err != nil {
		return nil, err
	}
	g, err := g.normalized()
	if err != nil {
		return nil, err
	}

	op, err := s.change(ctx, call, "SetAccountScopes", "Set the scopes of a service account", func(c *change) error {
		return c.setScopes(accountID, g)
	})
	if err != nil {
		return nil, err
	}

	out := &ScopesSet{OperationID: op.ID, Complete: true}
	if g.IsZero() {
		return out, nil
	}

	// List the credentials only after the commit. Until then, non-operators could still add more.
	v, err := s.view(ctx, authz.Consistency{Mode: authz.AtLeast, Token: op.Token})
	if err == nil {
		err = out.addCredentials(ctx, v, Subject{ServiceAccount, accountID})
	}
	if err != nil {
		return nil, &Error{
			Reason:  apierr.UnknownOutcome,
			Message: "the scopes are set, but the account's credentials could not be listed",
			Fix:     "set the scopes again",
			Err:     err,
		}
	}
	return out, nil
}

func (c *change) setScopes(accountID string, g ScopeGrant) error {
	if err := c.requireOperator(); err != nil {
		return err
	}
	a := Account{ID: accountID}
	if found, err := c.load(accountKey(accountID), &a); err != nil || !found {
		return orNotFound(err, a.resource())
	}
	if !a.Scopes.includes(g) {
		// Reject impersonated tokens. The scopes that they grant would remain in effect after the token is
		// revoked.
		if err := c.requireNoImpersonation(a.subject().String()); err != nil {
			return err
		}
	}
	a.Scopes = g
	c.put(accountKey(a.ID), &a)
	if g.IsZero() {
		c.remove(a.scopesEntry())
	} else {
		c.add(a.scopesEntry())
	}
	return nil
}

// addCredentials adds the credentials of an account and the resources that run as it.
func (out *ScopesSet) addCredentials(ctx context.Context, v *authz.ReservedView, account Subject) error {
	who := account.tuple()
	for _, f := range []tuple.Filter{
		childrenOf(Resource{ServiceAccountKind, account.ID}),
		{Type: resourceType, Relation: accountRelation, SubjectType: who.Type, SubjectID: who.ID},
		{Type: resourceType, Relation: nodeAccountRelation, SubjectType: who.Type, SubjectID: who.ID},
	} {
		err := scan(ctx, v, f, func(t tuple.Tuple) {
			if len(out.Credentials) == maxListedCredentials {
				out.Complete = false
				return
			}
			out.Credentials = append(out.Credentials, resourceOf(t.Object.ID))
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// ScopedAccounts lists the service accounts of an organization that have scopes, sorted by name. If
// organizationID is empty, it searches all organizations, and the caller must be an operator.
func (s *Service) ScopedAccounts(ctx context.Context, call *Call, organizationID string, p Page) ([]*Account, string, error) {
	l, err := s.list(ctx, call, p, "scoped accounts "+organizationID)
	if err != nil {
		return nil, "", err
	}
	if err := l.authorizeScopeList(ctx, organizationID); err != nil {
		return nil, "", err
	}
	var all []*Account
	for t := range l.view.Tuples(entriesOf(scopedAccounts)) {
		if err := authz.Yield(ctx); err != nil {
			return nil, "", err
		}
		var a Account
		if _, err := load(l.view, t.Subject.ID, &a); err != nil {
			return nil, "", err
		}
		top, _, err := organizationAbove(l.view, a.resource())
		if err != nil {
			return nil, "", err
		}
		if organizationID == "" || top.ID == organizationID {
			all = append(all, &a)
		}
	}
	slices.SortFunc(all, func(a, b *Account) int { return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.ID, b.ID)) })
	from, to, next := l.pageBounds(len(all))
	return all[from:to], next, nil
}

func (l *listing) authorizeScopeList(ctx context.Context, organizationID string) error {
	if organizationID != "" {
		if err := checkID("organization_id", organizationID); err != nil {
			return err
		}
		return l.requirePermission(ctx, "iam.serviceAccounts.list", Resource{OrganizationKind, organizationID})
	}
	first, err := firstOrganization(l.current)
	if err != nil {
		return err
	}
	return l.requirePermission(ctx, OrganizationOwner, first)
}

// requireOperatorForScopes returns an error if an account has scopes and the caller is not an operator.
// It makes the commit fail if the account gets scopes in the meantime.
func (c *change) requireOperatorForScopes(account Subject) error {
	if account.Type != ServiceAccount {
		return nil
	}
	var a Account
	if _, err := c.load(accountKey(account.ID), &a); err != nil || a.Scopes.IsZero() {
		return err
	}
	first, err := firstOrganization(c.view)
	if err != nil {
		return err
	}
	if ok, err := c.callerHas(OrganizationOwner, first); err != nil || ok {
		return err
	}
	return &Error{
		Reason:   apierr.DelegationNotAllowed,
		Detail:   apierr.Case("account_has_scopes"),
		Value:    account.String(),
		Message:  fmt.Sprintf("%s has scopes, so only operators may create credentials for it or act as it", account),
		Fix:      "ask an operator, that is, an owner of the first organization",
		Metadata: map[string]string{"subject": c.caller.Subject.String()},
	}
}

// isUntraceable reports whether a token was obtained by impersonation or through a workload federation. In
// both cases, the account's stored credentials do not show who holds the token. Impersonation stores nothing,
// and a federation's editors can make it trust their own keys temporarily.
//
// An untraceable token has scopes only if the account already had scopes when the token was issued.
func isUntraceable(c *credential.Claims) bool {
	return c.ImpersonatorID != "" || strings.HasPrefix(c.KeyID, federatedCredentialPrefix)
}

// scopedTokenIDPrefix marks an untraceable token (see isUntraceable) that was issued while its account had
// scopes. It replaces tokenIDPrefix in the token's ID.
const scopedTokenIDPrefix = "aju"

// hasScopedPrefix reports whether a token's ID begins with scopedTokenIDPrefix. A token obtained by
// impersonation has a two-part ID, of which only the second part is examined.
func hasScopedPrefix(tokenID string) bool {
	own := tokenID[strings.LastIndex(tokenID, tokenIDSeparator)+1:]
	return strings.HasPrefix(own, scopedTokenIDPrefix)
}

// tokenIDPrefixFor returns the prefix for the ID of a new token with the given claims.
func tokenIDPrefixFor(v *authz.ReservedView, c *credential.Claims) (string, error) {
	if !isUntraceable(c) {
		return tokenIDPrefix, nil
	}
	g, err := scopesOf(v, Subject{SubjectType(c.SubjectType), c.SubjectID})
	if err != nil || g.IsZero() {
		return tokenIDPrefix, err
	}
	return scopedTokenIDPrefix, nil
}

// TokenPrivileges authenticates an IAM token, and returns its principal and the privileges that its scopes
// grant. Both results are shared and must not be modified. The error has the code UNAUTHENTICATED if the
// token is invalid or has no scopes.
//
// TokenPrivileges never blocks. It reads this node's data, and fails if the data is too stale for the
// consistency mode Any.
func (s *Service) TokenPrivileges(token string) (*Principal, *authz.Privileges, error) {
	v, err := s.tenant.StoredView()
	if hasReason(err, apierr.TenantNotFound) {
		return nil, nil, newError(apierr.InvalidIAMToken, "the IAM is not initialized", "")
	}
	if err != nil {
		return nil, nil, err
	}
	c, claims, err := s.callerOfToken(&v, token)
	if err != nil {
		return nil, nil, err
	}
	if r := c.privileges.Load(); r != nil {
		return c, r, nil
	}
	g, err := scopesOf(&v, c.Subject)
	switch {
	case err != nil:
		return nil, nil, err
	case g.IsZero():
		return nil, nil, newError(apierr.InvalidIAMToken, c.Subject.String()+" has no scopes",
			`use a key, or have an operator give a service account scopes with "pemba iam admin scope set"`)
	case isUntraceable(claims) && !hasScopedPrefix(claims.ID):
		return nil, nil, newError(apierr.InvalidIAMToken, "it was issued before the account had scopes", "get a new one")
	}
	r := g.privileges()
	c.privileges.Store(r)
	return c, r, nil
}
