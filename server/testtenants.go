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

// testTenants gives each bearer key its own tenant: see Config.Testing.
type testTenants struct {
	service *authz.Service
	clients sync.Map // guard.Client by the name of its tenant, once that exists
}

// find is the server's guard.Clients.
func (t *testTenants) find(ctx context.Context, key, _ string) (guard.Client, error) {
	if key == "" {
		return guard.Client{}, nil
	}
	sum := sha256.Sum256([]byte(key))
	name := "test-" + hex.EncodeToString(sum[:16])
	if client, ok := t.clients.Load(name); ok {
		return client.(guard.Client), nil
	}
	_, err := t.service.CreateTenant(ctx, authz.Caller{Name: name, Address: guard.Caller(ctx).Address}, name)
	if e, ok := errors.AsType[*authz.Error](err); err != nil && (!ok || e.Code() != apierr.CodeAlreadyExists) {
		return guard.Client{}, err
	}
	client, _ := t.clients.LoadOrStore(name, guard.Client{
		Name: name, Credential: guard.CredentialKey, Rights: &authz.Rights{Scopes: authz.AllScopes &^ authz.ClusterScopes, Tenants: []string{name}},
	})
	return client.(guard.Client), nil
}
