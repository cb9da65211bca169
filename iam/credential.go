package iam

import (
	"context"
	"strings"

	"github.com/pemba-authz/pemba/authz"
)

// Prefixes of the IDs of credentials, one for each type.
const (
	keyPrefix       = "ajk"
	apiKeyPrefix    = "aja"
	loginPrefix     = "ajl"
	accessKeyPrefix = "ajs"
)

// credentialKey returns the key of a credential's record. While the record exists, the
// credential has not been deleted.
func credentialKey(id string) string {
	switch {
	case strings.HasPrefix(id, apiKeyPrefix):
		return apiKeyKey(id)
	case strings.HasPrefix(id, loginPrefix):
		return loginKey(id)
	case strings.HasPrefix(id, accessKeyPrefix):
		return accessKeyKey(id)
	}
	return keyKey(id)
}

// dropCredential deletes the records of an authorized key, API key or access key. It does nothing
// for other kinds of resources.
func (c *change) dropCredential(r Resource) {
	switch r.Kind {
	case KeyKind, APIKeyKind, AccessKeyKind:
		c.drop(credentialKey(r.ID))
		c.drop(lastUseKey(r.ID))
	}
}

// ownedKey loads a service account's key with the given read function. The caller must be that account, or
// have permission to get the key. If the ID is invalid, the error refers to the given request field.
func ownedKey[K any](ctx context.Context, s *Service, call *Call, field string, r Resource, read func(*authz.ReservedView, string) (*K, error)) (*K, error) {
	if err := checkID(field, r.ID); err != nil {
		return nil, err
	}
	v, caller, err := s.read(ctx, call)
	if err != nil {
		return nil, err
	}
	k, err := read(v, r.ID)
	if err != nil || k == nil {
		return nil, orNotFound(err, r)
	}
	if owner, _ := parentOf(v, r); caller.Subject != (Subject{ServiceAccount, owner.ID}) {
		return k, s.authorizeAction(ctx, v, caller, r, "get")
	}
	return k, nil
}

// loadKeyForChange loads a key that is about to be updated or deleted. It checks that the caller has the
// given permission on the key, and makes the commit fail if the key changes in the meantime.
func loadKeyForChange[K any](c *change, field string, r Resource, permission string, read func(*authz.ReservedView, string) (*K, error)) (*K, error) {
	if err := checkID(field, r.ID); err != nil {
		return nil, err
	}
	c.write.Require = append(c.write.Require, authz.Requirement{Kind: authz.RecordUnchanged, Record: credentialKey(r.ID)})
	k, err := read(c.view, r.ID)
	if err != nil || k == nil {
		return nil, orNotFound(err, r)
	}
	return k, c.require(permission, r)
}

// deleteOwnedKey deletes a key of a service account. If the account owns a cloud or an
// organization, the caller must own it too.
func (c *change) deleteOwnedKey(r Resource, accountID string) error {
	if err := c.requireOwnerRolesOf(Subject{ServiceAccount, accountID}); err != nil {
		return err
	}
	c.dropCredential(r)
	c.op.Resource = r
	c.op.Parent = Resource{ServiceAccountKind, accountID}
	return c.removeReferences(r, Subject{})
}

// ownedKeys lists a service account's keys of one kind, newest first. An empty accountID means the caller's
// own account. An account may list its own keys. Any other caller needs the given permission on the account.
func ownedKeys[K any](ctx context.Context, s *Service, call *Call, accountID, kind, permission string, p Page,
	read func(*authz.ReservedView, string) (*K, error)) ([]*K, string, error) {
	l, err := s.list(ctx, call, p, kind+" "+accountID)
	if err != nil {
		return nil, "", err
	}

	if accountID, err = l.caller.accountOrSelf(accountID); err != nil {
		return nil, "", err
	}
	parent := Resource{ServiceAccountKind, accountID}
	if l.caller.Subject != (Subject{ServiceAccount, accountID}) {
		if err := l.requirePermission(ctx, permission, parent); err != nil {
			return nil, "", err
		}
	}

	ids, err := children(ctx, l.view, parent, kind)
	if err != nil {
		return nil, "", err
	}

	from, to, next := l.pageBounds(len(ids))
	var out []*K
	for _, id := range ids[from:to] {
		if k, err := read(l.view, id); err != nil {
			return nil, "", err
		} else if k != nil {
			out = append(out, k)
		}
	}
	return out, next, nil
}

// KeyKindOf returns the resource kind for the ID of an authorized key, API key or static access key. It
// returns "" for any other ID.
func KeyKindOf(id string) string {
	for prefix, kind := range map[string]string{keyPrefix: KeyKind, apiKeyPrefix: APIKeyKind, accessKeyPrefix: AccessKeyKind} {
		if strings.HasPrefix(id, prefix) {
			return kind
		}
	}
	return ""
}
