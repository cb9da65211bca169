package iam

import (
	"context"
	"slices"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/iam/credential"
)

// AccessKey is a static AWS-compatible key of a service account. The secret is needed to
// verify signatures, so it is stored in encrypted form instead of as a hash.
type AccessKey struct {
	ID          string `json:"id"`
	AccountID   string `json:"accountId"`
	CreatedAt   int64  `json:"createdAt"` // Unix nanoseconds
	Description string `json:"description,omitempty"`
	// Sealed is the secret, encrypted with the data key. Operations omit it.
	Sealed []byte `json:"sealed,omitempty"`

	// LastUsedAt is the time of the last use in Unix nanoseconds, or 0 if the key was never used.
	LastUsedAt int64 `json:"-"`
}

// KeyID returns the ID that clients sign with.
func (k *AccessKey) KeyID() string { return credential.AccessKeyID(k.ID) }

func (k *AccessKey) resource() Resource { return Resource{AccessKeyKind, k.ID} }

// withoutSecret returns a copy of the key without its encrypted secret. Operations store this copy, so that
// the secret does not remain stored after the key is deleted.
func (k *AccessKey) withoutSecret() *AccessKey {
	public := *k
	public.Sealed = nil
	return &public
}

// accessKeyContext returns the encryption context for an access key's secret. It prevents the ciphertext from
// being used for another access key.
func accessKeyContext(id string) string { return "access key " + id }

func newAccessKey(key *credential.DataKey, id, secret string) *AccessKey {
	return &AccessKey{ID: id, Sealed: key.Seal([]byte(secret), accessKeyContext(id))}
}

// CreateAccessKey creates a static key for a service account. An empty accountID means the caller's own
// account. The secret is returned only once, so a retry with the same idempotency key fails.
func (s *Service) CreateAccessKey(ctx context.Context, call *Call, accountID, description string) (k *AccessKey, secret string, err error) {
	if err := checkDescription(description); err != nil {
		return nil, "", err
	}

	id := credential.NewID(accessKeyPrefix)
	secret = credential.NewAccessSecret()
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
		k.AccountID = a.ID
		k.CreatedAt = c.view.Time
		k.Description = description

		c.put(accessKeyKey(id), k)
		c.place(k.resource(), a.resource())
		c.op.AccessKey = k.withoutSecret()
		return nil
	})
	if err != nil {
		return nil, "", err
	}

	// If the IDs differ, this call is a retry and returned the access key of the first call. The secret
	// generated above does not belong to that key.
	if op.AccessKey.ID != id {
		return nil, "", keyAlreadyCreated(op.AccessKey.ID)
	}
	return op.AccessKey, secret, nil
}

// accessKeyAt returns a static key, or nil if it does not exist. A key whose secret was
// encrypted with a discarded data key counts as deleted.
func accessKeyAt(v *authz.ReservedView, id string) (*AccessKey, error) {
	var data dataKeyRecord
	if _, err := load(v, dataKeyKey, &data); err != nil {
		return nil, err
	}
	var k AccessKey
	if found, err := load(v, accessKeyKey(id), &k); err != nil || !found {
		return nil, err
	}
	if dataKeyID, _ := credential.SealedUnder(k.Sealed); dataKeyID != data.ID {
		return nil, nil
	}
	var err error
	k.LastUsedAt, err = lastUse(v, id)
	return &k, err
}

// AccessKey returns a static key. A service account needs no permission to get its own keys.
func (s *Service) AccessKey(ctx context.Context, call *Call, id string) (*AccessKey, error) {
	return ownedKey(ctx, s, call, "access_key_id", Resource{AccessKeyKind, id}, accessKeyAt)
}

// AccessKeys lists the static keys of a service account, newest first. An empty accountID
// means the caller's own account. An account needs no permission to list its own keys.
func (s *Service) AccessKeys(ctx context.Context, call *Call, accountID string, p Page) ([]*AccessKey, string, error) {
	return ownedKeys(ctx, s, call, accountID, AccessKeyKind, "iam.accessKeys.list", p, accessKeyAt)
}

// accessKey loads a static key and checks that the caller has the given permission on it.
func (c *change) accessKey(id, permission string) (*AccessKey, error) {
	return loadKeyForChange(c, "access_key_id", Resource{AccessKeyKind, id}, permission, accessKeyAt)
}

// UpdateAccessKey sets the description of a static key if fields contains FieldDescription.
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
		c.op.Resource = k.resource()
		c.op.AccessKey = k.withoutSecret()
		return nil
	})
}

// DeleteAccessKey deletes a static key. Signatures made with the key are rejected from then on.
func (s *Service) DeleteAccessKey(ctx context.Context, call *Call, id string) (*Operation, error) {
	return s.change(ctx, call, "DeleteAccessKey", "Delete access key", func(c *change) error {
		k, err := c.accessKey(id, "iam.accessKeys.delete")
		if err != nil {
			return err
		}
		return c.deleteOwnedKey(k.resource(), k.AccountID)
	})
}
