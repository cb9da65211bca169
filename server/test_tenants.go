package server

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"sync"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// testTenants implements Config.Testing. It accepts every bearer key and gives each its own tenant.
type testTenants struct {
	service *authz.Service
	// policy is what each new tenant contains. It is nil if Config.Load is not set.
	policy *policy
	// clients maps the name of each tenant that is ready to its authz.Caller.
	clients sync.Map
}

// find implements guard.Authenticator. It creates a key's tenant when it first sees the key. A caller
// without a key is unrestricted.
func (t *testTenants) find(ctx context.Context, key, _ string) (authz.Caller, error) {
	if key == "" {
		return authz.Caller{}, nil
	}
	name := t.tenantOf(key)
	if client, ok := t.clients.Load(name); ok {
		return client.(authz.Caller), nil
	}
	if err := t.prepare(ctx, name); err != nil {
		return authz.Caller{}, err
	}
	privileges := &authz.Privileges{Scopes: authz.AllScopes &^ authz.ClusterScopes, Tenants: []string{name}, Default: name}
	client, _ := t.clients.LoadOrStore(name, authz.Caller{Name: t.callerName(name), Credential: guard.CredentialKey, Privileges: privileges})
	return client.(authz.Caller), nil
}

// callerName returns the name of a tenant's caller: TENANT, or TENANT@DIGEST if the node has loaded a file.
// The SDKs' test helpers get this name from WhoAmI, to verify that a running node has loaded the file that
// the tests expect.
func (t *testTenants) callerName(tenant string) string {
	if t.policy == nil {
		return tenant
	}
	return tenant + "@" + hex.EncodeToString(t.policy.digest[:8])
}

// usesOpenFGAStores reports whether the test tenants are OpenFGA stores, which is the case if the loaded file
// has an OpenFGA model.
func (t *testTenants) usesOpenFGAStores() bool { return t.policy != nil && t.policy.model != nil }

// tenantOf returns the name of a key's tenant.
func (t *testTenants) tenantOf(key string) string {
	if t.usesOpenFGAStores() {
		return authz.DeriveOpenFGAStoreID("key " + key)
	}
	sum := sha256.Sum256([]byte(key))
	return "test-" + hex.EncodeToString(sum[:16])
}

// prepare creates a tenant and loads the policy into it.
//
// Several requests with the same new key may call prepare at once. Each runs every step, so none can proceed
// with an incomplete tenant, even if another is canceled halfway. The policy is still written only once,
// because the write does nothing if the tenant has a schema.
func (t *testTenants) prepare(ctx context.Context, name string) error {
	by := authz.Caller{Name: name, Address: guard.CallerOf(ctx).Address}
	if t.usesOpenFGAStores() {
		_, err := t.policy.loadOpenFGAStore(ctx, t.service, by, name)
		return err
	}
	_, err := t.service.CreateTenant(ctx, by, name)
	e, ok := errors.AsType[*authz.Error](err)
	if exists := ok && e.Code() == apierr.CodeAlreadyExists; err != nil && !exists {
		return err
	}
	if t.policy == nil {
		return nil
	}
	_, err = t.policy.loadTenant(ctx, t.service, by, name)
	return err
}
