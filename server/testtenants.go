package server

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"sync"

	"github.com/pemba-authz/pemba/internal/api/guard"
	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/authz"
)

// testTenants implements Config.Testing. It accepts every bearer key and gives each its own tenant.
type testTenants struct {
	service *authz.Service
	// clients maps the name of each tenant that has been created to its guard.Caller.
	clients sync.Map
}

// find implements guard.Authenticator. It creates a key's tenant when it first sees the key. A caller
// without a key is unrestricted.
func (t *testTenants) find(ctx context.Context, key, _ string) (guard.Caller, error) {
	if key == "" {
		return guard.Caller{}, nil
	}
	sum := sha256.Sum256([]byte(key))
	name := "test-" + hex.EncodeToString(sum[:16])
	if client, ok := t.clients.Load(name); ok {
		return client.(guard.Caller), nil
	}
	_, err := t.service.CreateTenant(ctx, authz.Caller{Name: name, Address: guard.AuditCaller(ctx).Address}, name)
	e, ok := errors.AsType[*authz.Error](err)
	if exists := ok && e.Code() == apierr.CodeAlreadyExists; err != nil && !exists {
		return guard.Caller{}, err
	}
	client, _ := t.clients.LoadOrStore(name, guard.Caller{
		Name: name, Credential: guard.CredentialKey, Rights: &authz.Rights{Scopes: authz.AllScopes &^ authz.ClusterScopes, Tenants: []string{name}},
	})
	return client.(guard.Caller), nil
}
