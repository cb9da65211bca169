package iam

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/iam/catalog"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// newAPIKey creates an API key of an account.
func (ti *testIAM) newAPIKey(of Subject, scopes ...string) (k *APIKey, secret string) {
	ti.t.Helper()
	k, secret, err := ti.CreateAPIKey(ti.t.Context(), ti.owner, APIKey{AccountID: of.ID, Scopes: scopes})
	if err != nil {
		ti.t.Fatal(err)
	}
	return k, secret
}

func TestCreateAPIKey_ShowsTheSecretOnce(t *testing.T) {
	s := newTestIAM(t)
	a := s.newAccount("a", s.folder())
	call := *s.owner
	call.Idempotency = "k"
	k, secret, err := s.CreateAPIKey(t.Context(), &call, APIKey{AccountID: a.ID, Description: "mine"})
	if err != nil || k.AccountID != a.ID || k.Description != "mine" || call.Seen != s.now().Token || k.Masked != "****"+secret[len(secret)-6:] {
		t.Fatal(k, err)
	}
	for _, record := range []string{apiKeyKey(k.ID), operationKey(s.operationsOn(k.resource())[0].ID)} {
		if data, ok := s.now().Record(record); !ok || bytes.Contains(data, []byte(secret)) {
			t.Errorf("%s contains the secret, or is missing", record)
		}
	}
	_, _, err = s.CreateAPIKey(t.Context(), &call, APIKey{AccountID: a.ID, Description: "mine"})
	if e := s.rejection("REQUEST_ALREADY_COMPLETED/key_already_created", err); e.Metadata["key_id"] != k.ID {
		t.Error(e)
	}
	if keys, _, err := s.APIKeys(t.Context(), s.as(a), "", Page{}); err != nil || len(keys) != 1 || keys[0].ID != k.ID {
		t.Error(keys, err)
	}
}

func (ti *testIAM) operationsOn(r Resource) []*Operation {
	ti.t.Helper()
	ops, _, err := ti.Operations(ti.t.Context(), ti.owner, r, Page{})
	if err != nil || len(ops) == 0 {
		ti.t.Fatal(ops, err)
	}
	return ops
}

// Managing API keys requires the role apiKeyAdmin or keyAdmin on the service account.
func TestAPIKeys_NeedAdminOfAPIKeys(t *testing.T) {
	s := newTestIAM(t)
	a := s.newAccount("a", s.folder())
	old, _ := s.newAPIKey(a)
	for role, allowed := range map[string]bool{
		"iam.serviceAccounts.apiKeyAdmin": true, "iam.serviceAccounts.keyAdmin": true, "editor": true,
		"iam.serviceAccounts.authorizedKeyAdmin": false, "iam.serviceAccounts.accessKeyAdmin": false, "iam.serviceAccounts.tokenCreator": false, "viewer": false,
	} {
		who := s.newAccount(strings.ToLower("w-"+strings.ReplaceAll(role, ".", "-")), s.folder())
		s.give(role, who, Resource{ServiceAccountKind, a.ID})
		k, _, err := s.CreateAPIKey(t.Context(), s.as(who), APIKey{AccountID: a.ID})
		if !allowed {
			s.rejects("PERMISSION_DENIED", err)
			_, err = s.UpdateAPIKey(t.Context(), s.as(who), APIKeyUpdate{ID: old.ID})
			s.rejects("PERMISSION_DENIED", err)
			_, err = s.DeleteAPIKey(t.Context(), s.as(who), old.ID)
			s.rejects("PERMISSION_DENIED", err)
			continue
		}
		if err != nil {
			t.Fatalf("%s: %v", role, err)
		}
		op := s.done(s.UpdateAPIKey(t.Context(), s.as(who), APIKeyUpdate{ID: k.ID, Description: "new", Fields: []string{FieldDescription}}))
		if op.APIKey.Description != "new" {
			t.Error(op.APIKey)
		}
		s.done(s.DeleteAPIKey(t.Context(), s.as(who), k.ID))
	}
	_, _, err := s.CreateAPIKey(t.Context(), s.as(a), APIKey{})
	s.rejects("PERMISSION_DENIED", err)
}

func TestCreateAPIKey_ChecksItsFields(t *testing.T) {
	s := newTestIAM(t)
	for field, k := range map[string]APIKey{
		"expires_at": {ExpiresAt: s.clock.Load()}, "scopes[0]": {Scopes: []string{"none"}}, "scopes": {Scopes: make([]string, maxScopes+1)},
		"description": {Description: strings.Repeat("x", maxDescription+1)},
	} {
		_, _, err := s.CreateAPIKey(t.Context(), s.owner, k)
		if e := s.rejection("INVALID_FIELD", err); e.Field != field {
			t.Errorf("want an error about the field %s, got %v", field, e)
		}
	}
}

// A caller who may not create a key for an account may not change the scopes or expiry of an
// existing key either.
func TestUpdateAPIKey_NeedsThePrivilegesToCreateIt(t *testing.T) {
	s := newTestIAM(t)
	soon := s.clock.Load() + int64(time.Hour)
	k, _, err := s.CreateAPIKey(t.Context(), s.owner, APIKey{ExpiresAt: soon})
	if err != nil {
		t.Fatal(err)
	}
	editor := s.as(s.newAccount("editor", s.folder(), "editor"))
	_, _, err = s.CreateAPIKey(t.Context(), editor, APIKey{AccountID: s.AccountID})
	s.rejects("PERMISSION_DENIED", err)
	_, err = s.UpdateAPIKey(t.Context(), editor, APIKeyUpdate{ID: k.ID, ExpiresAt: soon + 1, Fields: []string{FieldExpiresAt}})
	s.rejects("PERMISSION_DENIED", err)
	_, err = s.UpdateAPIKey(t.Context(), editor, APIKeyUpdate{ID: k.ID, Scopes: []string{"pemba.services"}, Fields: []string{FieldScopes}})
	s.rejects("PERMISSION_DENIED", err)
	_, err = s.DeleteAPIKey(t.Context(), editor, k.ID)
	s.rejects("PERMISSION_DENIED", err)
	s.done(s.UpdateAPIKey(t.Context(), editor, APIKeyUpdate{ID: k.ID, Description: "d", ExpiresAt: soon, Fields: []string{FieldDescription, FieldExpiresAt}}))
}

func TestAPIKey_EndsWithItsAccount(t *testing.T) {
	s := newTestIAM(t)
	a := s.newAccount("a", s.folder())
	k, _ := s.newAPIKey(a)
	s.done(s.DeleteAccount(t.Context(), s.owner, a.ID))
	if _, there := s.now().Record(apiKeyKey(k.ID)); there {
		t.Error("the key is stored")
	}
	folder := s.newFolder("f")
	k, _ = s.newAPIKey(s.newAccount("b", folder))
	s.done(s.DeleteFolder(t.Context(), s.owner, folder.ID, 1))
	if _, there := s.now().Record(apiKeyKey(k.ID)); there {
		t.Error("the key of a deleted folder is stored")
	}
}

func TestCreateAPIKey_NeedsAScopeIfThereIsNoDefault(t *testing.T) {
	s := newMinimalIAM(t)
	_, _, err := s.CreateAPIKey(t.Context(), s.owner, APIKey{})
	s.rejects("INVALID_FIELD", err)
	s.newAPIKey(s.root(), "pemba.services")
}

func TestAPIKeyScopes_MatchTheCatalog(t *testing.T) {
	s := newTestIAM(t)
	var all []string
	for p := (Page{Size: 10}); ; {
		ids, next, err := s.APIKeyScopes(t.Context(), s.owner, p)
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, ids...)
		p.Token = next
		if next == "" {
			break
		}
	}
	if len(all) != len(catalog.Shipped().Scopes()) {
		t.Errorf("listed %d scopes, want all of the catalog: %v", len(all), all)
	}
	k, _ := s.newAPIKey(s.root(), all...)
	op := s.done(s.UpdateAPIKey(t.Context(), s.owner, APIKeyUpdate{ID: k.ID, Scopes: all[:1], Fields: []string{FieldScopes}}))
	if len(k.Scopes) != len(all) || len(op.APIKey.Scopes) != 1 {
		t.Errorf("scopes: created with %v, updated to %v; want all scopes, then one", k.Scopes, op.APIKey.Scopes)
	}
}

// authorizeKey asks whether an API key grants a permission on an instance in the first folder.
func (ti *testIAM) authorizeKey(secret, permission string) (Authorized, error) {
	ti.t.Helper()
	return ti.Authorize(ti.t.Context(), &AuthorizeRequest{
		APIKey: secret, Permission: permission, Path: []Resource{{"compute.instance", "i"}, ti.folder()}, Explain: true,
		Consistency: authz.Consistency{Mode: authz.Latest},
	})
}

func TestAuthorize_APIKeysAreLimitedToTheirScopes(t *testing.T) {
	s := newTestIAM(t)
	a := s.newAccount("a", s.folder(), "editor", "iam.serviceAccounts.keyAdmin")
	custom := s.done(s.CreateRole(t.Context(), s.owner, s.OrganizationID, "mine", "", []string{"compute.instances.start"})).Resource.ID
	s.give(custom, a, s.folder())
	_, all := s.newAPIKey(a, "pemba.services")
	_, some := s.newAPIKey(a, "yc.monitoring.read", "yc.logging.write")
	_, defaults := s.newAPIKey(a)
	for _, c := range []struct {
		name, secret, permission string
		want                     bool
		// missing lists the expected missing scopes. It is "-" if the key's scopes are sufficient.
		missing string
	}{
		{"a service", all, "compute.instances.start", true, "-"},
		{"beyond the account's roles", all, "compute.instances.updateAccessBindings", false, "-"},
		{"creating credentials", all, "iam.apiKeys.create", false, ""},
		{"a role", all, "editor", false, ""},
		{"a custom role", all, custom, false, ""},
		{"one of several scopes", some, "logging.records.write", true, "-"},
		{"another service", some, "compute.instances.start", false, "pemba.services"},
		{"more than the scope", some, "monitoring.metrics.write", false, "pemba.services yc.monitoring.manage"},
		{"a default scope", defaults, "monitoring.metrics.write", true, "-"},
		{"another scope", defaults, "compute.instances.start", false, "pemba.services"},
	} {
		got, err := s.authorizeKey(c.secret, c.permission)
		missing := "-"
		if got.MissingScope != nil {
			missing = strings.Join(got.MissingScope.AnyOf, " ")
		}
		if err != nil || got.Allowed != c.want || missing != c.missing || got.Caller.Subject != a {
			t.Errorf("%s: got allowed = %v, missing scopes %q, error %v; want %v, %q", c.name, got.Allowed, missing, err, c.want, c.missing)
		}
	}
	_, err := s.authorizeKey(all, "none")
	s.rejects("REFERENCE_NOT_FOUND/permission", err)
}

// Every change that ends an API key affects the next decision, although callers are cached.
func TestAuthorize_APIKeysEnd(t *testing.T) {
	s := newTestIAM(t)
	a := s.newAccount("a", s.folder(), "editor")
	works := func(secret string) {
		t.Helper()
		if got, err := s.authorizeKey(secret, "monitoring.metrics.write"); err != nil || !got.Allowed {
			t.Error(got, err)
		}
	}
	ends := func(secret, reason string) {
		t.Helper()
		_, err := s.authorizeKey(secret, "monitoring.metrics.write")
		if e := s.rejection(reason, err); e.Code() != apierr.CodeUnauthenticated {
			t.Errorf("got %v (%v), want %v", e.Code(), e, apierr.CodeUnauthenticated)
		}
	}
	k, secret := s.newAPIKey(a)
	works(secret)
	ends(secret+"x", "INVALID_CREDENTIALS/invalid_api_key")
	s.done(s.UpdateAPIKey(t.Context(), s.owner, APIKeyUpdate{ID: k.ID, Scopes: []string{"yc.postbox.send"}, Fields: []string{FieldScopes}}))
	if got, err := s.authorizeKey(secret, "monitoring.metrics.write"); err != nil || got.Allowed {
		t.Error("a narrowed scope is ignored", err)
	}
	s.done(s.DeleteAPIKey(t.Context(), s.owner, k.ID))
	ends(secret, "INVALID_CREDENTIALS/invalid_api_key")

	k, secret, err := s.CreateAPIKey(t.Context(), s.owner, APIKey{AccountID: a.ID, ExpiresAt: s.clock.Load() + int64(time.Hour)})
	if err != nil {
		t.Fatal(err)
	}
	works(secret)
	s.clock.Add(int64(time.Hour))
	ends(secret, "API_KEY_EXPIRED")
	s.done(s.UpdateAPIKey(t.Context(), s.owner, APIKeyUpdate{ID: k.ID, Fields: []string{FieldExpiresAt}}))
	works(secret)
	s.done(s.SuspendAccount(t.Context(), s.owner, a.ID))
	ends(secret, "ACCOUNT_NOT_ACTIVE/account_suspended")
	s.done(s.ReactivateAccount(t.Context(), s.owner, a.ID))
	works(secret)
	s.done(s.DeleteAccount(t.Context(), s.owner, a.ID))
	ends(secret, "INVALID_CREDENTIALS/invalid_api_key")
}

func TestAPIKey_ShowsWhenItWasLastUsed(t *testing.T) {
	s := newTestIAM(t)
	k, secret := s.newAPIKey(s.root())
	for range 3 {
		at := s.clock.Load()
		before := s.now().Revision()
		for range 10 {
			if _, err := s.AuthenticateAPIKey(t.Context(), secret, authz.Consistency{}); err != nil {
				t.Fatal(err)
			}
			s.writeLastUses(t.Context())
		}
		if got, err := s.APIKey(t.Context(), s.owner, k.ID); err != nil || got.LastUsedAt != at || s.now().Revision() != before+1 {
			t.Errorf("used at %d, want %d; %d commands, %v", got.LastUsedAt, at, s.now().Revision()-before, err)
		}
		s.clock.Add(int64(time.Hour))
	}
}

// An update must not overwrite a concurrent one. Otherwise changing the description could undo a
// change of the expiry.
func TestUpdateAPIKey_KeepsConcurrentChanges(t *testing.T) {
	s := newTestIAM(t)
	k, _ := s.newAPIKey(s.newAccount("robot", s.folder()))
	c, err := s.begin(t.Context(), s.owner)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := c.apiKey(k.ID, "iam.apiKeys.update"); err != nil {
		t.Fatal(err)
	}
	c.put(apiKeyKey(k.ID), k)
	s.done(s.UpdateAPIKey(t.Context(), s.owner, APIKeyUpdate{ID: k.ID, ExpiresAt: s.clock.Load() + int64(time.Hour), Fields: []string{FieldExpiresAt}}))
	if _, err := s.tenant.Commit(t.Context(), c.auditCaller(), c.write); !isConflict(err) {
		t.Errorf("%v, want a conflict", err)
	}
}
