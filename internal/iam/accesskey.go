package iam

import (
	"context"
	"slices"

	"github.com/pemba-authz/pemba/internal/authz"
	"github.com/pemba-authz/pemba/internal/iam/credential"
)

// AccessKey is a static AWS-compatible key of a service account. Verifying a signature takes
// the secret itself, so it is stored, sealed by the data key.
type AccessKey struct {
	ID          string `json:"id"`
	AccountID   string `json:"accountId"`
	CreatedAt   int64  `json:"createdAt"` // Unix nanoseconds
	Description string `json:"description,omitempty"`
	Sealed      []byte `json:"sealed,omitempty"` // not in operations

	LastUsedAt int64 `json:"-"` // Unix nanoseconds, 0 = never; see lastuse.go

	// Token is a consistency token of a view that includes a newly created key. It
	// is not stored.
	Token string `json:"-"`
}

// KeyID returns the ID that clients sign with.
func (k *AccessKey) KeyID() string { return credential.AccessKeyID(k.ID) }

func (k *AccessKey) resource() Resource { return Resource{AccessKeyKind, k.ID} }

// withoutSecret returns the key for an operation, which outlives the key.
func (k *AccessKey) withoutSecret() *AccessKey {
	public := *k
	public.Sealed = nil
	return &public
}

func accessKeyContext(id string) string { return "access key " + id }

func newAccessKey(under *credential.DataKey, id, secret string) *AccessKey {
	return &AccessKey{ID: id, Sealed: under.Seal([]byte(secret), accessKeyContext(id))}
}

// CreateAccessKey creates a static key for an account ("" = the caller's own). The secret is
// returned once, so a call that repeats an idempotency key fails.
func (s *Service) CreateAccessKey(ctx context.Context, call *Call, accountID, description string) (k *AccessKey, secret string, err error) {
	if err := checkDescription(description); err != nil {
		return nil, "", err
	}
	id, secret := credential.NewID(accessKeyPrefix), credential.NewAccessSecret()
	op, err := s.change(ctx, call, "CreateAccessKey", "Create access key", func(c *change) error {
		a, err := c.keyAccount(accountID, "iam.accessKeys.create")
		if err != nil {
			return err
		}
		data, err := c.dataKey()
		if err != nil {
			return err
		}
		k := newAccessKey(data, id, secret)
		k.AccountID, k.CreatedAt, k.Description = a.ID, c.view.Time, description
		c.put(accessKeyKey(id), k)
		c.add(k.resource().below(a.resource()))
		c.op.Resource, c.op.Parent, c.op.AccessKey = k.resource(), a.resource(), k.withoutSecret()
		return nil
	})
	if err != nil {
		return nil, "", err
	}
	if op.AccessKey.ID != id {
		return nil, "", keyAlreadyCreated(op.AccessKey.ID)
	}
	op.AccessKey.Token = op.Token
	return op.AccessKey, secret, nil
}

// accessKeyAt reads a static key, nil = there is none. Keys whose data key was discarded count
// as deleted.
func accessKeyAt(v *authz.ReservedView, id string) (*AccessKey, error) {
	var data dataKeyRecord
	if _, err := load(v, dataKeyKey, &data); err != nil {
		return nil, err
	}
	var k AccessKey
	if found, err := load(v, accessKeyKey(id), &k); err != nil || !found {
		return nil, err
	}
	if under, _ := credential.SealedUnder(k.Sealed); under != data.ID {
		return nil, nil
	}
	var err error
	k.LastUsedAt, err = lastUse(v, id)
	return &k, err
}

// AccessKey returns a static key. An account may see its own.
func (s *Service) AccessKey(ctx context.Context, call *Call, id string) (*AccessKey, error) {
	return ownedKey(ctx, s, call, "access_key_id", Resource{AccessKeyKind, id}, accessKeyAt)
}

// AccessKeys lists the static keys of an account ("" = the caller's own), newest first.
// Accounts may list their own keys.
func (s *Service) AccessKeys(ctx context.Context, call *Call, accountID string, p Page) ([]*AccessKey, string, error) {
	return ownedKeys(ctx, s, call, accountID, AccessKeyKind, "iam.accessKeys.list", p, accessKeyAt)
}

// accessKey reads a static key that is to be changed, by a caller who has a permission on it.
func (c *change) accessKey(id, permission string) (*AccessKey, error) {
	return changedKey(c, "access_key_id", Resource{AccessKeyKind, id}, permission, accessKeyAt)
}

// UpdateAccessKey changes a static key's description, if fields names it.
func (s *Service) UpdateAccessKey(ctx context.Context, call *Call, id, description string, fields []string) (*Operation, error) {
	if err := checkDescription(description); err != nil {
		return nil, err
	}
	return s.change(ctx, call, "UpdateAccessKey", "Update access key", func(c *change) error {
		k, err := c.accessKey(id, "iam.accessKeys.update")
		if err != nil {
			return err
		}
		if slices.Contains(fields, FieldDescription) {
			k.Description = description
		}
		c.put(accessKeyKey(id), k)
		c.op.Resource, c.op.AccessKey = k.resource(), k.withoutSecret()
		return nil
	})
}

// DeleteAccessKey deletes a static key. Signatures with it are refused from then on.
func (s *Service) DeleteAccessKey(ctx context.Context, call *Call, id string) (*Operation, error) {
	return s.change(ctx, call, "DeleteAccessKey", "Delete access key", func(c *change) error {
		k, err := c.accessKey(id, "iam.accessKeys.delete")
		if err != nil {
			return err
		}
		return c.deleteOwnedKey(k.resource(), k.AccountID)
	})
}
