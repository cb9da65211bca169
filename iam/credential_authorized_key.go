package iam

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/iam/credential"
	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// Key is an authorized key, an RSA key with which a service account signs its requests for IAM
// tokens. Only the public half is stored.
type Key struct {
	ID          string `json:"id"`
	AccountID   string `json:"accountId"`
	CreatedAt   int64  `json:"createdAt"` // Unix nanoseconds
	Description string `json:"description,omitempty"`
	Bits        int    `json:"bits"` // 2048 to 4096
	PublicPEM   string `json:"publicPem"`

	// LastUsedAt is the time of the last use in Unix nanoseconds, or 0 if the key was never used.
	LastUsedAt int64 `json:"-"`
}

func (k *Key) resource() Resource { return Resource{KeyKind, k.ID} }

// accountOrSelf validates and returns the given account ID. If the ID is empty, it returns the ID
// of the caller, which must then be a service account.
func (p *Principal) accountOrSelf(account string) (string, error) {
	if account != "" {
		return account, checkID("service_account_id", account)
	}
	if p.Subject.Type != ServiceAccount {
		return "", invalid("service_account_id", "", "the caller is not a service account and has no keys", "set the ID of a service account")
	}
	return p.Subject.ID, nil
}

// CreateKey generates an authorized key for a service account. An empty accountID means the caller's own
// account. The size must be 2048 or 4096 bits, and 0 selects 2048.
//
// The private key is returned as PEM but not stored, so a retry with the same idempotency key fails. A node
// generates one key at a time. The call fails if its deadline passes while it waits.
func (s *Service) CreateKey(ctx context.Context, call *Call, accountID, description string, bits int) (k *Key, privatePEM string, err error) {
	bits = cmp.Or(bits, 2048)
	if bits != 2048 && bits != 4096 {
		return nil, "", invalid("key_algorithm", fmt.Sprint(bits), credential.ErrKeyBits.Error(), "use RSA_2048 or RSA_4096")
	}
	if err := checkDescription(description); err != nil {
		return nil, "", err
	}
	if err := s.authorizeCreateKey(ctx, call, accountID); err != nil {
		return nil, "", err
	}
	private, public, err := s.generateKey(ctx, bits)
	if err != nil {
		return nil, "", err
	}
	k, err = s.addKey(ctx, call, accountID, Key{Description: description, Bits: bits, PublicPEM: public})
	if err != nil {
		return nil, "", err
	}
	// If the keys differ, this call is a retry and returned the key of the first call. The private half of
	// that key was not stored.
	if k.PublicPEM != public {
		return nil, "", keyAlreadyCreated(k.ID)
	}
	return k, credential.LabelPrivateKey(k.ID, private), nil
}

func keyAlreadyCreated(id string) *Error {
	return &Error{
		Reason:   apierr.RequestAlreadyCompleted,
		Detail:   apierr.CaseKeyAlreadyCreated,
		Value:    id,
		Metadata: map[string]string{"key_id": id},
		Message:  fmt.Sprintf("this call already created key %s, and its secret cannot be returned again", id),
		Fix:      "delete this key and retry the call with a new idempotency key",
	}
}

// authorizeCreateKey checks that the caller may create a key. It runs before the key is generated, to avoid
// wasting seconds of CPU time on a call that will be rejected.
func (s *Service) authorizeCreateKey(ctx context.Context, call *Call, accountID string) error {
	c, err := s.begin(ctx, call)
	if err != nil {
		return err
	}
	done, err := c.earlierOperation()
	if err != nil {
		return err
	}
	if done != nil && done.Key != nil {
		return keyAlreadyCreated(done.Key.ID)
	}
	_, err = c.keyAccount(accountID, "iam.keys.create")
	return err
}

// keyAccount loads the service account for which a key is to be created. An empty accountID
// means the caller's own account. The caller needs the given permission on the account and must
// be allowed to act as it.
func (c *change) keyAccount(accountID, permission string) (*Account, error) {
	accountID, err := c.caller.accountOrSelf(accountID)
	if err != nil {
		return nil, err
	}
	a, err := c.account(accountID, permission)
	if err != nil {
		return nil, err
	}
	if err := c.authorizeActAs(a.subject()); err != nil {
		return nil, err
	}
	_, err = c.requireActive(Resource{FolderKind, a.FolderID})
	return a, err
}

// generateKey generates an RSA key pair. Concurrent calls run one after another.
func (s *Service) generateKey(ctx context.Context, bits int) (private, public string, err error) {
	release, err := s.keyGeneration.Acquire(ctx, work.Of(ctx).Owner())
	switch {
	case err != nil && errors.Is(ctx.Err(), context.Canceled):
		return "", "", &Error{Reason: apierr.Canceled, Message: "the call was canceled", Err: ctx.Err()}
	case err != nil:
		return "", "", &Error{
			Reason:  apierr.Throttled,
			Detail:  apierr.LimitName("key_generation"),
			Message: "this node is busy creating other keys",
			Fix:     "try again, or create the key yourself and send the public key",
		}
	}
	defer release()
	// Key generation cannot be interrupted, so do not start it if the call has already been canceled.
	if err := authz.Yield(ctx); err != nil {
		return "", "", err
	}
	private, public, err = credential.GenerateKey(bits)
	if err != nil {
		return "", "", internalError("generate a key", err)
	}
	return private, public, nil
}

// AddKey adds an existing public key to a service account as an authorized key. An empty
// accountID means the caller's own account.
func (s *Service) AddKey(ctx context.Context, call *Call, accountID, description, publicPEM string) (*Key, error) {
	if err := checkDescription(description); err != nil {
		return nil, err
	}
	public, err := credential.ParsePublicKey(publicPEM)
	if err != nil {
		return nil, invalid("public_key", "", err.Error(), "send a public RSA key")
	}
	return s.addKey(ctx, call, accountID, Key{Description: description, Bits: public.N.BitLen(), PublicPEM: publicPEM})
}

// addKey stores an authorized key for a service account under a new ID, and returns the stored key.
func (s *Service) addKey(ctx context.Context, call *Call, accountID string, key Key) (*Key, error) {
	op, err := s.change(ctx, call, "CreateKey", "Create key", func(c *change) error {
		a, err := c.keyAccount(accountID, "iam.keys.create")
		if err != nil {
			return err
		}
		k := key
		k.ID = credential.NewID(keyPrefix)
		k.AccountID = a.ID
		k.CreatedAt = c.view.Time
		c.put(keyKey(k.ID), &k)
		c.place(k.resource(), a.resource())
		c.op.Key = &k
		return nil
	})
	if err != nil {
		return nil, err
	}
	return op.Key, nil
}

// key loads an authorized key and checks that the caller has the given permission on it.
func (c *change) key(id, permission string) (*Key, error) {
	return loadKeyForChange(c, "key_id", Resource{KeyKind, id}, permission, keyAt)
}

// keyAt returns an authorized key, or nil if it does not exist.
func keyAt(v *authz.ReservedView, id string) (*Key, error) {
	var k Key
	if found, err := load(v, keyKey(id), &k); err != nil || !found {
		return nil, err
	}
	var err error
	k.LastUsedAt, err = lastUse(v, id)
	return &k, err
}

// Key returns an authorized key. A service account needs no permission to get its own keys.
func (s *Service) Key(ctx context.Context, call *Call, id string) (*Key, error) {
	return ownedKey(ctx, s, call, "key_id", Resource{KeyKind, id}, keyAt)
}

// Keys lists the authorized keys of a service account, newest first. An empty accountID means
// the caller's own account. An account needs no permission to list its own keys.
func (s *Service) Keys(ctx context.Context, call *Call, accountID string, p Page) ([]*Key, string, error) {
	return ownedKeys(ctx, s, call, accountID, KeyKind, "iam.keys.list", p, keyAt)
}

// UpdateKey sets the description of an authorized key if fields contains FieldDescription.
func (s *Service) UpdateKey(ctx context.Context, call *Call, id, description string, fields []string) (*Operation, error) {
	if err := checkDescription(description); err != nil {
		return nil, err
	}
	return s.change(ctx, call, "UpdateKey", "Update key", func(c *change) error {
		k, err := c.key(id, "iam.keys.update")
		if err != nil {
			return err
		}
		if slices.Contains(fields, FieldDescription) {
			k.Description = description
		}
		c.put(keyKey(id), k)
		c.op.Resource = k.resource()
		c.op.Key = k
		return nil
	})
}

// DeleteKey deletes a key. Tokens that were issued for it become invalid.
func (s *Service) DeleteKey(ctx context.Context, call *Call, id string) (*Operation, error) {
	return s.change(ctx, call, "DeleteKey", "Delete key", func(c *change) error {
		k, err := c.key(id, "iam.keys.delete")
		if err != nil {
			return err
		}
		return c.deleteOwnedKey(k.resource(), k.AccountID)
	})
}
