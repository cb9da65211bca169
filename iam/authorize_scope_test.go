package iam

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/authz"
)

var checksShop = ScopeGrant{Names: []string{"check"}, Tenants: []string{"shop"}}

func (ti *testIAM) setScopes(who Subject, g ScopeGrant) *ScopesSet {
	ti.t.Helper()
	set, err := ti.SetAccountScopes(ti.t.Context(), ti.owner, who.ID, g)
	if err != nil || !set.Complete {
		ti.t.Fatalf("got %+v, %v; want a complete list of credentials", set, err)
	}
	return set
}

// wantPrivileges fails the test unless TokenPrivileges rejects the call's token with the reason want. If want
// is empty, the token must be accepted.
func (ti *testIAM) wantPrivileges(when string, call *Call, want string) {
	ti.t.Helper()
	if _, _, err := ti.TokenPrivileges(call.Token); reason(err) != want {
		ti.t.Errorf("%s: got %v, want the reason %q", when, err, want)
	}
}

func TestScopes_EndWithTheGrantTheKeyAndTheAccount(t *testing.T) {
	s, ctx := newTestIAM(t), t.Context()
	service := s.newAccount("service", s.folder())
	key, err := s.AddKey(ctx, s.owner, service.ID, "", otherKeys().public)
	if err != nil {
		t.Fatal(err)
	}
	call := s.withKey(key.ID, service.ID, otherKeys())
	s.wantPrivileges("before the grant", call, "INVALID_IAM_TOKEN")
	s.setScopes(service, ScopeGrant{Names: []string{"write", "check", "write"}, Tenants: []string{"b", "a", "b"}})
	s.done(s.UpdateAccount(ctx, s.owner, AccountUpdate{ID: service.ID, About: About{Description: "x"}, Fields: []string{FieldDescription}}))
	want := &authz.Privileges{Scopes: authz.ScopeCheck | authz.ScopeWrite, Tenants: []string{"a", "b"}, IsServiceAccount: true}
	if _, got, err := s.TokenPrivileges(call.Token); !want.Equal(got) {
		t.Errorf("got %+v, %v, want %+v", got, err, want)
	}
	s.setScopes(service, ScopeGrant{Names: []string{"check"}})
	if _, got, err := s.TokenPrivileges(call.Token); got.MayUse("a") || got.MayUse("default") || got.May(authz.ScopeWrite) {
		t.Errorf("without tenants: got %+v, %v, want no tenant and only check", got, err)
	}
	s.setScopes(service, ScopeGrant{})
	s.wantPrivileges("after the removal", call, "INVALID_IAM_TOKEN")

	s.setScopes(service, checksShop)
	s.done(s.SuspendAccount(ctx, s.owner, service.ID))
	s.wantPrivileges("while suspended", call, "ACCOUNT_NOT_ACTIVE/account_suspended")
	s.done(s.ReactivateAccount(ctx, s.owner, service.ID))
	s.wantPrivileges("after the reactivation", call, "")
	s.done(s.DeleteKey(ctx, s.owner, key.ID))
	s.wantPrivileges("without the key", call, "IAM_TOKEN_REVOKED/key")

	call = s.as(service)
	s.wantPrivileges("with another token", call, "")
	s.done(s.DeleteAccount(ctx, s.owner, service.ID))
	s.wantPrivileges("without the account", call, "ACCOUNT_NOT_ACTIVE/account_deleted")
	if listed, _, err := s.ScopedAccounts(ctx, s.owner, "", Page{}); len(listed) > 0 || err != nil {
		t.Errorf("got %v, %v, want no accounts", listed, err)
	}
	s.setScopes(s.root(), checksShop)
	call = s.owner
	s.wantPrivileges("before the expiry", call, "")
	s.pass(13 * time.Hour)
	s.wantPrivileges("after the expiry", call, "IAM_TOKEN_EXPIRED")
}

func TestScopes_AreOnlyForServiceAccountsAndByName(t *testing.T) {
	s := newTestIAM(t)
	var many []string
	for i := range maxScopeTenants + 1 {
		many = append(many, fmt.Sprint("t", i))
	}
	for _, g := range []ScopeGrant{
		{[]string{"cluster"}, []string{"shop"}}, {[]string{"check", "backup"}, []string{"shop"}}, {[]string{"all"}, []string{"shop"}},
		{[]string{"check"}, []string{"*"}}, {[]string{"check"}, []string{"shop*"}}, {[]string{"audit"}, []string{"_pemba"}}, {[]string{"check"}, []string{""}},
		{[]string{"audit"}, nil}, {nil, []string{"shop"}}, {[]string{"check"}, many},
	} {
		if _, err := s.SetAccountScopes(t.Context(), s.owner, s.AccountID, g); reason(err) != "INVALID_FIELD" {
			t.Errorf("%v: got %v, want INVALID_FIELD", g, err)
		}
	}
	ann := s.newUser("ann")
	for _, id := range []string{ann.ID, s.newGroup("staff", ann).ID} {
		_, err := s.SetAccountScopes(t.Context(), s.owner, id, checksShop)
		s.rejects("RESOURCE_NOT_FOUND", err)
	}
	s.wantPrivileges("a user", s.as(ann), "INVALID_IAM_TOKEN")
}

// Not even the owner of the account's cloud, another account with the same scopes, or the account itself can act as it.
func TestActAs_ScopesRequireAnOperator(t *testing.T) {
	w := newSampleOrg(t, false)
	service := w.target("service")
	w.put(registrarsKey, map[string][]string{"compute": {w.admin.ID, w.cloudOwner.ID}})
	w.commit(false)
	for _, who := range []Subject{service, w.admin} {
		_, err := w.SetAccountScopes(t.Context(), w.as(w.orgOwner), who.ID, checksShop)
		w.rejected(err, "")
	}
	for _, caller := range []Subject{w.admin, w.cloudOwner} {
		errs := w.takeovers(w.as(caller), service)
		_, _, errs["create an API key"] = w.CreateAPIKey(t.Context(), w.as(caller), APIKey{AccountID: service.ID})
		for what, err := range errs {
			if reason(err) != "DELEGATION_NOT_ALLOWED/account_has_scopes" {
				t.Errorf("%s as %s: got %v, want DELEGATION_NOT_ALLOWED", what, caller, err)
			}
		}
	}
	for what, err := range w.takeovers(w.as(w.orgOwner), service) {
		w.rejected(atField(what, err), "")
	}

	_, err := w.AddKey(t.Context(), w.as(w.admin), w.admin.ID, "", otherKeys().public)
	w.rejected(err, "DELEGATION_NOT_ALLOWED/account_has_scopes")
	_, err = w.CreateEphemeralKey(t.Context(), w.as(w.admin), EphemeralKeyRequest{SessionName: "own"})
	w.rejected(err, "")
}

// Workload tokens issued before the grant get no scopes, because the federation's editors could have made it
// trust their own keys temporarily.
func TestScopes_AreNotForEarlierTokensOfWorkloads(t *testing.T) {
	w := newWorkloads(t)
	early := &Call{Token: w.exchange()}
	w.setScopes(w.account, checksShop)
	late := &Call{Token: w.exchange()}
	w.wantPrivileges("exchanged before the grant", early, "INVALID_IAM_TOKEN")
	w.wantPrivileges("exchanged after the grant", late, "")

	// The ID of a token from impersonation begins with the ID of the requesting token, which has scopes here.
	other := w.newAccount("other", w.folder())
	w.give("iam.serviceAccounts.tokenCreator", w.account, w.folder())
	token, _, err := w.CreateTokenFor(t.Context(), late, other.ID)
	if err != nil {
		t.Fatal(err)
	}
	w.setScopes(other, checksShop)
	w.wantPrivileges("impersonated by the workload before the grant", &Call{Token: token}, "INVALID_IAM_TOKEN")
}

func TestScopes_TheGrantListsOrExcludesEarlierCredentials(t *testing.T) {
	s, ctx := newTestIAM(t), t.Context()
	service := s.newAccount("service", s.folder())
	admin := s.as(s.newAccount("admin", s.folder(), "admin"))
	impersonate := func(as *Call, id string) *Call {
		token, _, err := s.CreateTokenFor(ctx, as, id)
		if err != nil {
			t.Fatal(err)
		}
		return &Call{Token: token}
	}
	early := impersonate(admin, service.ID)
	key, err := s.AddKey(ctx, admin, service.ID, "", otherKeys().public)
	if err != nil {
		t.Fatal(err)
	}
	federation := s.done(s.CreateWorkloadFederation(ctx, admin, WorkloadFederation{
		FolderID: s.FolderID, About: About{Name: "ci"}, Issuer: "https://example.com", KeySetURL: "https://example.com/keys", Audiences: []string{"a"},
	})).WorkloadFederation
	link := s.done(s.CreateFederatedCredential(ctx, admin, service.ID, federation.ID, "job")).Resource
	vm := Resource{"compute.instance", "vm"}
	s.done(s.Register(ctx, s.owner, vm, s.folder(), RunsAs{AccountID: service.ID}))

	got := s.setScopes(service, checksShop).Credentials
	slices.SortFunc(got, func(a, b Resource) int { return strings.Compare(a.Kind, b.Kind) })
	if diff := cmp.Diff([]Resource{vm, link, key.resource()}, got); diff != "" {
		t.Error(diff)
	}
	s.wantPrivileges("impersonated before the grant", early, "INVALID_IAM_TOKEN")
	s.wantPrivileges("impersonated by an operator", impersonate(s.owner, service.ID), "")
	_, err = s.CreateFederatedCredential(ctx, admin, service.ID, federation.ID, "mine")
	s.rejects("DELEGATION_NOT_ALLOWED/account_has_scopes", err)
	federation.KeySetURL = "https://example.com/mine"
	_, err = s.UpdateWorkloadFederation(ctx, admin, WorkloadFederationUpdate{*federation, []string{FieldKeySetURL}})
	s.rejects("DELEGATION_NOT_ALLOWED/account_has_scopes", err)
	_, err = s.SetAccountScopes(ctx, impersonate(s.owner, s.AccountID), service.ID, ScopeGrant{Names: []string{"write"}, Tenants: []string{"shop"}})
	s.rejects("DELEGATION_NOT_ALLOWED/impersonation_chain", err)
}

// A key whose creation was authorized before the grant must not be stored after it.
func TestScopes_StopAChangeInProgress(t *testing.T) {
	s := newTestIAM(t)
	service := s.newAccount("service", s.folder())
	attempts := 0
	_, err := s.change(t.Context(), s.as(s.newAccount("admin", s.folder(), "admin")), "CreateKey", "", func(c *change) error {
		c.op.Resource = s.folder()
		err := c.authorizeActAs(service)
		attempts++
		if attempts == 1 {
			s.setScopes(service, checksShop)
		}
		return err
	})
	s.rejects("DELEGATION_NOT_ALLOWED/account_has_scopes", err)
}
