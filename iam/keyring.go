package iam

import (
	"context"
	"crypto/ed25519"
	"fmt"
	"strings"
	"unsafe"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/iam/credential"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// keyringRecord is the stored form of the keys that sign IAM tokens. The private keys are sealed,
// that is, encrypted with the master key, so that logs, snapshots and backups do not reveal them.
type keyringRecord struct {
	Current string      `json:"current"` // ID of the key that signs new tokens
	Keys    []sealedKey `json:"keys"`
}

// sealedKey is one signing key of a keyringRecord.
type sealedKey struct {
	ID        string `json:"id"`
	Public    []byte `json:"public"`
	Sealed    []byte `json:"sealed"`
	CreatedAt int64  `json:"createdAt"` // Unix nanoseconds
	// RetiredAt is when a newer key replaced this one, in Unix nanoseconds, or 0.
	RetiredAt int64 `json:"retiredAt,omitempty"`
}

// keyring is a decoded keyringRecord. A node can verify tokens without the master key, but needs
// it to sign them.
type keyring struct {
	record []byte
	keys   map[string]ed25519.PublicKey
	// current is the key that signs new tokens. If this node cannot decrypt it, current is nil and openErr
	// holds the reason.
	current *credential.SigningKey
	openErr *Error
}

// public returns the public key with the given ID, and reports whether it exists.
func (k *keyring) public(id string) (ed25519.PublicKey, bool) {
	key, ok := k.keys[id]
	return key, ok
}

// signer returns the current signing key, or an error if this node cannot decrypt it.
func (k *keyring) signer() (*credential.SigningKey, error) {
	if k.openErr != nil {
		return nil, k.openErr
	}
	return k.current, nil
}

// sealContext returns the encryption context for a private signing key. It prevents the ciphertext from being
// used under another key ID.
func sealContext(id string) string { return "signing key " + id }

// newSealedKey generates a key and seals it with a master key.
func newSealedKey(master *credential.MasterKey, now int64) sealedKey {
	key := credential.NewSigningKey()
	return sealedKey{ID: key.ID, Public: key.Public, Sealed: master.Seal(key.MarshalPrivate(), sealContext(key.ID)), CreatedAt: now}
}

// keyring returns the keys that are valid at a view.
func (s *Service) keyring(v *authz.ReservedView) (*keyring, error) {
	record, ok := v.Record(signingKey)
	switch {
	case !ok && restoredClusterID(v) != "":
		return nil, &Error{Reason: apierr.NodeNotReady, Message: "the restored cluster has no key for IAM tokens yet", Fix: "try again later"}
	case !ok:
		return nil, notInitialized()
	}

	// Stored records are immutable, so the cached keyring is current if its record has the same address.
	cached := s.ring.Load()
	if cached != nil && unsafe.SliceData(cached.record) == unsafe.SliceData(record) && len(cached.record) == len(record) {
		return cached, nil
	}

	var r keyringRecord
	if _, err := load(v, signingKey, &r); err != nil {
		return nil, err
	}

	k := &keyring{record: record, keys: map[string]ed25519.PublicKey{}}
	for _, key := range r.Keys {
		k.keys[key.ID] = key.Public
		if key.ID == r.Current {
			k.current, k.openErr = s.openSigningKey(&key, cached)
		}
	}
	if k.current == nil && k.openErr == nil {
		return nil, internalError("open the signing key", fmt.Errorf("no key %q", r.Current))
	}

	s.ring.Store(k)
	return k, nil
}

// openSigningKey decrypts the current signing key k. If the previous keyring already holds that key,
// the key is reused. This lets a node whose master key has been replaced continue to sign until the
// next rotation. Comparing IDs is enough, because an ID is derived from the public key.
func (s *Service) openSigningKey(k *sealedKey, previous *keyring) (*credential.SigningKey, *Error) {
	if previous != nil && previous.current != nil && previous.current.ID == k.ID {
		return previous.current, nil
	}
	fingerprint, ok := credential.SealedUnder(k.Sealed)
	if !ok {
		return nil, internalError("open the signing key", credential.ErrSealed)
	}
	master, masterErr := s.masterOf(fingerprint)
	if masterErr != nil {
		return nil, masterErr
	}
	private, err := master.Open(k.Sealed, sealContext(k.ID))
	if err != nil {
		return nil, internalError("open the signing key", err)
	}
	key, err := credential.ParseSigningKey(private)
	if err != nil || key.ID != k.ID {
		return nil, internalError("open the signing key", fmt.Errorf("what is sealed for %q: %v, %w", k.ID, key, err))
	}
	return key, nil
}

// masterOf returns the configured master key with this fingerprint.
func (s *Service) masterOf(fingerprint string) (*credential.MasterKey, *Error) {
	configured := []string{}
	for _, k := range []*credential.MasterKey{s.config.Master, s.config.Old} {
		switch {
		case k == nil:
			// Config.Old is optional.
		case k.Fingerprint() == fingerprint:
			return k, nil
		default:
			configured = append(configured, k.Fingerprint())
		}
	}
	return nil, &Error{
		Reason:  apierr.MasterKeyMismatch,
		Message: fmt.Sprintf("the IAM secrets are encrypted with master key %s, but this node has %s", fingerprint, strings.Join(configured, " and ")),
		Fix:     "start it with the master key of the other nodes or, after a restore, of the time of the backup",
	}
}

// master returns the master key that encrypts the secrets stored at the view v, or nil if there are no
// secrets yet.
func (s *Service) master(v *authz.ReservedView) (*credential.MasterKey, error) {
	fingerprint, ok := v.Record(masterKey)
	if !ok {
		return nil, nil
	}
	k, masterErr := s.masterOf(string(fingerprint))
	if masterErr != nil {
		return nil, masterErr
	}
	return k, nil
}

// CheckMaster returns an error if this node cannot decrypt the IAM's secrets. It returns nil if no secrets
// exist yet.
//
// A node must not start serving after an error. A node that is already running can continue: it can still
// verify all tokens, and can sign with its decrypted key until the next rotation.
func (s *Service) CheckMaster(ctx context.Context) error {
	v, err := s.tenant.View(ctx, authz.Consistency{})
	if hasReason(err, apierr.TenantNotFound) {
		return nil
	}
	if err != nil {
		return err
	}
	if k, err := s.master(&v); err != nil || k == nil {
		return err
	}
	ring, err := s.keyring(&v)
	if err != nil {
		return err
	}
	_, err = ring.signer()
	return err
}
