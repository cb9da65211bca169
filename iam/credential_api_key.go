package iam

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"fmt"
	"slices"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/iam/catalog"
	"github.com/pemba-authz/pemba/iam/credential"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// APIKey is a secret string with which a service account authenticates to services. Only its hash is stored.
type APIKey struct {
	// ID is derived from the secret by credential.HashedID.
	ID          string `json:"id"`
	AccountID   string `json:"accountId"`
	CreatedAt   int64  `json:"createdAt"` // Unix nanoseconds
	Description string `json:"description,omitempty"`
	// Scopes limits the permissions that the key can be used for. A key that is created without scopes gets
	// the catalog's default scopes. The defaults are copied into the key, so that clients can see them and
	// catalog updates cannot widen them.
	Scopes []string `json:"scopes,omitempty"`
	// ExpiresAt is the expiry time in Unix nanoseconds, or 0 if the key does not expire.
	ExpiresAt int64 `json:"expiresAt,omitempty"`
	// Masked shows only the end of the secret, so that people can recognize the key.
	Masked string `json:"masked"`
	// Hash is the SHA-256 hash of the secret.
	Hash []byte `json:"hash"`

	// LastUsedAt is the time of the last use in Unix nanoseconds, or 0 if the key was never used.
	LastUsedAt int64 `json:"-"`
}

func (k *APIKey) resource() Resource { return Resource{APIKeyKind, k.ID} }

// APIKeyUpdate changes the named fields of an API key.
type APIKeyUpdate struct {
	ID          string
	Description string
	Scopes      []string
	ExpiresAt   int64
	// Fields selects what to change: FieldDescription, FieldScopes or FieldExpiresAt.
	Fields []string
}

// maxScopes is the maximum number of scopes of an API key.
const maxScopes = maxSettingItems

// CreateAPIKey creates an API key, taking the account, description, scopes and expiry from k. An empty
// k.AccountID means the caller's own account. The secret is not stored and cannot be returned twice, so a
// retry with the same idempotency key fails.
func (s *Service) CreateAPIKey(ctx context.Context, call *Call, k APIKey) (created *APIKey, secret string, err error) {
	if err := checkDescription(k.Description); err != nil {
		return nil, "", err
	}

	secret = credential.NewAPIKey()
	id, hash := credential.HashedID(apiKeyPrefix, secret)
	op, err := s.change(ctx, call, "CreateApiKey", "Create API key", func(c *change) error {
		a, err := c.keyAccount(k.AccountID, "iam.apiKeys.create")
		if err != nil {
			return err
		}
		scopes, err := c.resolveScopes(k.Scopes)
		if err != nil {
			return err
		}
		if err := c.checkExpiry(k.ExpiresAt); err != nil {
			return err
		}

		k := k
		k.ID = id
		k.Scopes = scopes
		k.AccountID = a.ID
		k.CreatedAt = c.view.Time
		k.Masked = credential.MaskSecret(secret)
		k.Hash = hash[:]

		c.put(apiKeyKey(id), &k)
		c.place(k.resource(), a.resource())
		c.op.APIKey = &k
		return nil
	})
	if err != nil {
		return nil, "", err
	}

	// If the IDs differ, this call is a retry, and the secret does not belong to the key of the first call.
	if op.APIKey.ID != id {
		return nil, "", keyAlreadyCreated(op.APIKey.ID)
	}
	return op.APIKey, secret, nil
}

// resolveScopes returns the requested scopes, or the default scopes if none were requested. It rejects scopes
// that are not in the catalog.
func (c *change) resolveScopes(scopes []string) ([]string, error) {
	const fix = `"pemba iam catalog scopes" lists all scopes`
	if len(scopes) > maxScopes {
		return nil, invalid("scopes", "", fmt.Sprintf("there are %d scopes; the limit is %d", len(scopes), maxScopes), "use fewer")
	}
	known, err := c.s.catalogAt(c.view)
	if err != nil {
		return nil, err
	}
	if len(scopes) == 0 {
		scopes = known.DefaultScopes()
	}
	if len(scopes) == 0 {
		return nil, invalid("scopes", "", "the key needs a scope, because the minimal catalog has no default ones", fix)
	}
	for i, id := range scopes {
		if !known.HasScope(id) {
			return nil, invalid(fmt.Sprintf("scopes[%d]", i), id, "unknown scope", fix)
		}
	}
	return scopes, nil
}

// APIKeyScopes lists the scopes that API keys can have.
func (s *Service) APIKeyScopes(ctx context.Context, call *Call, p Page) ([]string, string, error) {
	l, err := s.list(ctx, call, p, "scopes")
	if err != nil {
		return nil, "", err
	}
	known, err := s.catalogAt(l.view)
	if err != nil {
		return nil, "", err
	}
	var ids []string
	for _, scope := range known.Scopes() {
		ids = append(ids, scope.ID)
	}
	from, to, next := l.pageBounds(len(ids))
	return ids[from:to], next, nil
}

// apiKeyAt returns an API key, or nil if it does not exist.
func apiKeyAt(v *authz.ReservedView, id string) (*APIKey, error) {
	var k APIKey
	if found, err := load(v, apiKeyKey(id), &k); err != nil || !found {
		return nil, err
	}
	var err error
	k.LastUsedAt, err = lastUse(v, id)
	return &k, err
}

// APIKey returns an API key. A service account needs no permission to get its own keys.
func (s *Service) APIKey(ctx context.Context, call *Call, id string) (*APIKey, error) {
	return ownedKey(ctx, s, call, "api_key_id", Resource{APIKeyKind, id}, apiKeyAt)
}

// APIKeys lists the API keys of a service account, newest first. An empty accountID means
// the caller's own account. An account needs no permission to list its own keys.
func (s *Service) APIKeys(ctx context.Context, call *Call, accountID string, p Page) ([]*APIKey, string, error) {
	return ownedKeys(ctx, s, call, accountID, APIKeyKind, "iam.apiKeys.list", p, apiKeyAt)
}

// apiKey loads an API key and checks that the caller has the given permission on it.
func (c *change) apiKey(id, permission string) (*APIKey, error) {
	return loadKeyForChange(c, "api_key_id", Resource{APIKeyKind, id}, permission, apiKeyAt)
}

// UpdateAPIKey changes an API key. To change its scopes or expiry, the caller must also be
// allowed to act as the key's service account.
func (s *Service) UpdateAPIKey(ctx context.Context, call *Call, u APIKeyUpdate) (*Operation, error) {
	if err := checkDescription(u.Description); err != nil {
		return nil, err
	}

	return s.change(ctx, call, "UpdateApiKey", "Update API key", func(c *change) error {
		k, err := c.apiKey(u.ID, "iam.apiKeys.update")
		if err != nil {
			return err
		}

		if slices.Contains(u.Fields, FieldDescription) {
			k.Description = u.Description
		}

		if slices.Contains(u.Fields, FieldScopes) && !slices.Equal(k.Scopes, u.Scopes) {
			scopes, err := c.resolveScopes(u.Scopes)
			if err != nil {
				return err
			}
			if !slices.Equal(k.Scopes, scopes) {
				if err := c.authorizeActAs(Subject{ServiceAccount, k.AccountID}); err != nil {
					return err
				}
			}
			k.Scopes = scopes
		}

		if slices.Contains(u.Fields, FieldExpiresAt) && k.ExpiresAt != u.ExpiresAt {
			if err := c.checkExpiry(u.ExpiresAt); err != nil {
				return err
			}
			if err := c.authorizeActAs(Subject{ServiceAccount, k.AccountID}); err != nil {
				return err
			}
			k.ExpiresAt = u.ExpiresAt
		}

		c.put(apiKeyKey(k.ID), k)
		c.op.Resource = k.resource()
		c.op.APIKey = k
		return nil
	})
}

// DeleteAPIKey deletes an API key. Services reject the key from then on.
func (s *Service) DeleteAPIKey(ctx context.Context, call *Call, id string) (*Operation, error) {
	return s.change(ctx, call, "DeleteApiKey", "Delete API key", func(c *change) error {
		k, err := c.apiKey(id, "iam.apiKeys.delete")
		if err != nil {
			return err
		}
		return c.deleteOwnedKey(k.resource(), k.AccountID)
	})
}

// apiKeyCaller authenticates an API key at the view v and returns the caller.
func (s *Service) apiKeyCaller(v *authz.ReservedView, secret string) (*Principal, error) {
	key := callerKey{apiKey: sha256.Sum256([]byte(secret))}
	c := s.callers.find(v, key)
	if c == nil {
		var err error
		if c, err = s.newAPIKeyCaller(v, key, secret); err != nil {
			s.countRejectedAPIKey(v, secret, err)
			return nil, err
		}
	}
	s.reportUse(Authenticated, apiKeyCredential, c.Subject.ID, c.KeyID, nil)
	s.uses.noteCaller(c, v.Time)
	return c, nil
}

// countRejectedAPIKey counts a failed authentication with an API key in the metrics.
func (s *Service) countRejectedAPIKey(v *authz.ReservedView, secret string, err error) {
	id, _ := credential.HashedID(apiKeyPrefix, secret)
	// If the key does not exist, the account is empty.
	account, _ := parentOf(v, Resource{APIKeyKind, id})
	s.reportUse(Authenticated, apiKeyCredential, account.ID, id, err)
}

// newAPIKeyCaller verifies an API key against its stored record and caches the caller.
func (s *Service) newAPIKeyCaller(v *authz.ReservedView, key callerKey, secret string) (*Principal, error) {
	id, hash := credential.HashedID(apiKeyPrefix, secret)
	k, err := apiKeyAt(v, id)
	switch {
	case err != nil:
		return nil, err
	case k == nil || !hmac.Equal(k.Hash, hash[:]):
		return nil, detailedError(apierr.InvalidCredentials, apierr.Case("invalid_api_key"), "the API key is unknown or has been deleted", "use another one")
	case k.ExpiresAt != 0 && k.ExpiresAt <= v.Time:
		return nil, newError(apierr.APIKeyExpired, "the API key has expired", "extend its expiry or use another one")
	}
	p := &Principal{
		Subject:    Subject{ServiceAccount, k.AccountID},
		KeyID:      id,
		ExpiresAt:  k.ExpiresAt / 1e9,
		validUntil: k.ExpiresAt,
		scoped:     true,
		scopes:     k.Scopes,
		dependsOn:  []authz.Requirement{{Kind: authz.RecordUnchanged, Record: apiKeyKey(id)}},
	}
	if err := p.requireUsable(v, p.Subject); err != nil {
		return nil, err
	}
	return p, s.completeCaller(v, key, p)
}

// AuthenticateAPIKey verifies an API key and returns the caller that it belongs to.
func (s *Service) AuthenticateAPIKey(ctx context.Context, secret string, consistency authz.Consistency) (*Principal, error) {
	v, err := s.view(ctx, consistency)
	if err != nil {
		return nil, err
	}
	return s.apiKeyCaller(v, secret)
}

// inScope reports whether the caller's credential can be used for a permission.
func (p *Principal) inScope(known *catalog.Catalog, permission string) bool {
	return !p.scoped || known.InScope(p.scopes, permission)
}

// MissingScope explains a denial that occurred because none of an API key's scopes includes the requested
// permission.
type MissingScope struct {
	// AnyOf lists the scopes that do include the permission. If it is empty, no API key can
	// be used for the permission.
	AnyOf []string
}

// missingScope describes the scope that the caller's API key lacks for a permission. It
// returns nil if the caller's credential can be used for the permission.
func (s *Service) missingScope(v *authz.ReservedView, p *Principal, permission string) (*MissingScope, error) {
	known, err := s.catalogAt(v)
	if err != nil || p.inScope(known, permission) {
		return nil, err
	}
	return &MissingScope{known.ScopesWith(permission)}, nil
}
