package iam

import (
	"context"
	"slices"
	"time"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/iam/credential"
	"github.com/pemba-authz/pemba/proto/apierr"
)

const (
	// retiredTTL is how long a signing key is kept after it has been replaced: the
	// maximum lifetime of a token plus an allowance for clock differences between
	// nodes.
	retiredTTL = credential.MaxTokenLife + 10*time.Minute

	maxSigningKeys = 16
)

// RotateSigningKey creates a new signing key for IAM tokens. Existing tokens stay
// valid until they expire. The caller must be an operator.
func (s *Service) RotateSigningKey(ctx context.Context, call *Call) (*Operation, error) {
	return s.change(ctx, call, "RotateSigningKey", "Rotate the key that signs IAM tokens", func(c *change) error {
		if err := c.requireOperator(); err != nil {
			return err
		}
		var r keyringRecord
		if found, err := c.load(signingKey, &r); err != nil || !found {
			return err
		}
		if len(r.Keys) >= maxSigningKeys {
			return limitExceeded(apierr.LimitName("signing_keys"), maxSigningKeys,
				"too many keys of the last 12 hours are still needed to verify tokens", "wait until the oldest of them expires")
		}
		master, err := c.master()
		if err != nil {
			return err
		}
		next := newSealedKey(master, c.view.Time)
		for i := range r.Keys {
			if r.Keys[i].ID == r.Current {
				r.Keys[i].RetiredAt = c.view.Time
			}
		}
		r.Current = next.ID
		r.Keys = append(r.Keys, next)
		c.put(signingKey, &r)
		return nil
	})
}

// master returns the master key for encrypting new secrets. It makes the commit fail if the master
// key is replaced in the meantime, because all stored secrets must use the same key.
func (c *change) master() (*credential.MasterKey, error) {
	k, err := c.s.master(c.view)
	if err == nil && k == nil {
		err = notInitialized()
	}
	c.write.Require = append(c.write.Require, authz.Requirement{Kind: authz.RecordUnchanged, Record: masterKey})
	return k, err
}

// firstOrganization returns the organization that Initialize created. Its owners are the operators, who
// administer everything that the organizations share.
func firstOrganization(v *authz.ReservedView) (Resource, error) {
	var first Initialized
	found, err := load(v, initializedKey, &first)
	if err != nil {
		return Resource{}, err
	}
	if !found {
		return Resource{}, notInitialized()
	}
	return Resource{OrganizationKind, first.OrganizationID}, nil
}

// requireOperator returns an error unless the caller is an operator, that is, an owner of the first
// organization. It also sets the operation's resource to that organization.
func (c *change) requireOperator() error {
	first, err := firstOrganization(c.view)
	if err != nil {
		return err
	}
	c.op.Resource = first
	return c.require(OrganizationOwner, first)
}

// authorizeDelete returns an error unless the caller may delete a resource. Only operators may delete
// organizations.
func (c *change) authorizeDelete(r Resource) error {
	if r.Kind != OrganizationKind {
		permission, err := c.s.permissionOn(c.view, r, "delete")
		if err != nil {
			return err
		}
		return c.require(permission, r)
	}
	first, err := firstOrganization(c.view)
	if err != nil {
		return err
	}
	return c.require(OrganizationOwner, first)
}

// retireKeys deletes old signing keys once all tokens that they signed have expired.
func (s *Service) retireKeys(ctx context.Context) error {
	v, err := s.view(ctx, authz.Consistency{Mode: authz.Latest})
	if err != nil {
		return err
	}
	c := s.systemChange(ctx, v)
	var r keyringRecord
	if found, err := c.load(signingKey, &r); err != nil || !found {
		return err
	}

	kept := slices.DeleteFunc(slices.Clone(r.Keys), func(k sealedKey) bool {
		return k.ID != r.Current && k.RetiredAt+int64(retiredTTL) <= v.Watermark()
	})

	// If a key was retired while the clocks were ahead, its RetiredAt is now in the future. Correct it, so
	// that the key is not kept too long.
	isCorrected := false
	for i := range kept {
		if kept[i].RetiredAt > v.Time+int64(time.Minute) {
			kept[i].RetiredAt = v.Time
			isCorrected = true
		}
	}

	if len(kept) < len(r.Keys) {
		c.setEvent(&Event{Kind: deleteSigningKeysEvent})
	} else if !isCorrected {
		return nil
	}

	r.Keys = kept
	c.put(signingKey, &r)
	if _, err = c.commit(maintenanceCaller); isConflict(err) {
		// The next round of maintenance tries again.
		return nil
	}
	return err
}

// Reseal re-encrypts the IAM's secrets, from the given old master key to this node's master key. It does
// nothing if that has already been done.
//
// Afterwards, a node starts only if it has the new key as Config.Master or Config.Old. A running node without
// the new key still verifies tokens, and signs with the key it has already decrypted.
func (s *Service) Reseal(ctx context.Context, old *credential.MasterKey) error {
	return s.changeKeys(ctx, "system:reseal", replaceMasterKeyEvent, func(c *change) (bool, error) { return c.reseal(old) })
}

// changeKeys commits a change to the IAM's secrets, retrying after conflicts. The callback collects the
// writes, or returns true if none are needed. changeKeys does nothing if the IAM is not initialized.
func (s *Service) changeKeys(ctx context.Context, caller, event string, do func(*change) (done bool, err error)) error {
	for range maxAttempts {
		v, err := s.view(ctx, authz.Consistency{Mode: authz.Latest})
		if hasReason(err, apierr.IAMNotInitialized) {
			return nil
		}
		if err != nil {
			return err
		}
		c := s.systemChange(ctx, v)
		done, err := do(c)
		if err != nil || done {
			return err
		}
		c.setEvent(&Event{Kind: event})
		if err = s.commitAndWait(ctx, authz.Caller{Name: caller}, c); !isConflict(err) {
			return err
		}
	}
	return &Error{Reason: apierr.WriteConflict, Message: "the signing keys keep changing", Fix: "try again later"}
}

// commitAndWait commits a change and waits until this node has applied it.
func (s *Service) commitAndWait(ctx context.Context, caller authz.Caller, c *change) error {
	token, err := c.commit(caller)
	if err != nil {
		return err
	}
	_, err = s.tenant.View(ctx, authz.Consistency{Mode: authz.AtLeast, Token: token})
	return err
}

// reseal collects the writes of Reseal. It returns true if the secrets already use the new key.
func (c *change) reseal(old *credential.MasterKey) (done bool, err error) {
	fingerprint, _ := c.view.Record(masterKey)
	next := c.s.config.Master
	switch string(fingerprint) {
	case next.Fingerprint():
		return true, nil
	case old.Fingerprint():
		// The secrets still use the old key, so they are re-encrypted below.
	default:
		return false, newError(apierr.MasterKeyMismatch,
			"the IAM secrets are encrypted with master key "+string(fingerprint)+", but the old key of this node is "+old.Fingerprint(),
			"use the previous master key of the nodes")
	}

	var r keyringRecord
	if _, err := c.load(signingKey, &r); err != nil {
		return false, err
	}
	for i, k := range r.Keys {
		private, err := old.Open(k.Sealed, sealContext(k.ID))
		if err != nil {
			return false, internalError("open a signing key", err)
		}
		r.Keys[i].Sealed = next.Seal(private, sealContext(k.ID))
	}
	if err := c.resealDataKey(old, next); err != nil {
		return false, err
	}

	c.write.Require = append(c.write.Require, authz.Requirement{Kind: authz.RecordIs, Record: masterKey, Value: fingerprint})
	c.put(signingKey, &r)
	c.putBytes(masterKey, []byte(next.Fingerprint()))
	return false, nil
}

// AbandonMaster gives up a lost or compromised master key, identified by its fingerprint, and
// switches to this node's master key. It does nothing if that has already been done.
//
// It replaces all signing keys, which invalidates all IAM tokens. It also discards the data key,
// which invalidates all access keys and client secrets. Accounts, authorized keys and bindings
// contain no secrets and are kept.
func (s *Service) AbandonMaster(ctx context.Context, fingerprint string) error {
	return s.changeKeys(ctx, "system:abandon", abandonMasterKeyEvent, func(c *change) (bool, error) { return c.abandon(fingerprint) })
}

// abandon collects the writes of AbandonMaster. It returns true if the secrets already use this
// node's master key.
func (c *change) abandon(fingerprint string) (done bool, err error) {
	stored, _ := c.view.Record(masterKey)
	next := c.s.config.Master
	switch string(stored) {
	case next.Fingerprint():
		return true, nil
	case fingerprint:
		// The secrets still use the abandoned key. Replace them below.
	default:
		return false, newError(apierr.MasterKeyMismatch, "the IAM secrets are encrypted with master key "+string(stored)+", not "+fingerprint,
			"use the fingerprint of the key to abandon")
	}
	key := newSealedKey(next, c.view.Time)
	c.write.Require = append(c.write.Require, authz.Requirement{Kind: authz.RecordIs, Record: masterKey, Value: stored})
	c.put(signingKey, keyringRecord{Current: key.ID, Keys: []sealedKey{key}})
	c.drop(dataKeyKey)
	c.putBytes(masterKey, []byte(next.Fingerprint()))
	return false, nil
}
