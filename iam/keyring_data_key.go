package iam

import (
	"context"
	"errors"
	"fmt"
	"unsafe"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/iam/credential"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// dataKeyRecord is the stored form of the data key, which encrypts the secrets of access keys and OAuth
// clients. The data key is generated on first use and is itself encrypted (sealed) with the master key.
// Replacing the master key therefore requires re-encrypting only this record, and not every secret.
type dataKeyRecord struct {
	ID     string `json:"id"`
	Sealed []byte `json:"sealed"`
}

const dataKeyContext = "data key"

// decoyID is the ID of the dummy access key in dataKey.decoy, and of its account. No real access key has this
// ID.
const decoyID = accessKeyPrefix + "00000000000000000"

// open decrypts the data key.
func (r *dataKeyRecord) open(master *credential.MasterKey) (*credential.DataKey, error) {
	raw, err := master.Open(r.Sealed, dataKeyContext)
	if err != nil {
		return nil, internalError("open the data key", err)
	}
	k, err := credential.ParseDataKey(raw)
	if err != nil || k.ID() != r.ID {
		return nil, internalError("open the data key", fmt.Errorf("what is sealed for %q: %v, %w", r.ID, k, err))
	}
	return k, nil
}

func sealDataKey(master *credential.MasterKey, k *credential.DataKey) dataKeyRecord {
	return dataKeyRecord{k.ID(), master.Seal(k.Marshal(), dataKeyContext)}
}

// dataKey is the decrypted data key, with values derived from it.
type dataKey struct {
	*credential.DataKey
	// sessions is the key that protects the session tokens of ephemeral access keys.
	sessions *credential.DataKey
	// restored is the cluster ID that the session key was derived from. See restoredClusterID.
	restored string
	// record is the stored value that the key was read from.
	record []byte
	// decoy is the record of a dummy access key. Signatures that name an unknown key are verified against the
	// decoy, so that timing does not reveal whether a key exists.
	decoy []byte
}

// dataKey returns the data key at a view, or nil if none has been generated yet. If this node
// lacks the master key, it fails with UNAVAILABLE, so that the client tries another node. A node
// that has already decrypted the data key keeps using it after the master key is replaced.
func (s *Service) dataKey(view *authz.ReservedView) (*dataKey, error) {
	record, ok := view.Record(dataKeyKey)
	if !ok {
		return nil, nil
	}

	// Stored records are immutable, so the cached key is current if its record has the same address.
	cached := s.data.Load()
	if restored, _ := view.Record(restoredKey); cached != nil && cached.restored != string(restored) {
		// The cluster was restored while this node was running, so the cached session key is stale.
		cached = nil
	}
	if cached != nil && unsafe.SliceData(cached.record) == unsafe.SliceData(record) && len(cached.record) == len(record) {
		return cached, nil
	}

	var r dataKeyRecord
	if _, err := load(view, dataKeyKey, &r); err != nil {
		return nil, err
	}

	k := &dataKey{record: record, restored: restoredClusterID(view)}
	// If the record holds the same data key as before, reuse the decrypted copy. This works even without the
	// new master key.
	if cached != nil && cached.ID() == r.ID {
		k.DataKey = cached.DataKey
		k.sessions = cached.sessions
		k.decoy = cached.decoy
	} else {
		master, err := s.master(view)
		if err != nil {
			return nil, asUnavailable(err)
		}
		if k.DataKey, err = r.open(master); err != nil {
			return nil, err
		}
		k.sessions = k.ForCluster(k.restored)

		decoy := newAccessKey(k.DataKey, decoyID, credential.NewAccessSecret())
		// Fill in the fields, so that the decoy takes as long to decode as a real record.
		decoy.AccountID = decoyID
		decoy.CreatedAt = view.Time
		k.decoy = encode(decoy)
	}

	s.data.Store(k)
	return k, nil
}

// asUnavailable changes the error reason MasterKeyMismatch to MasterKeyUnavailable, whose status code makes
// clients try another node. It returns other errors unchanged.
func asUnavailable(err error) error {
	var e *Error
	if !errors.As(err, &e) || e.Reason != apierr.MasterKeyMismatch {
		return err
	}
	other := *e
	other.Reason = apierr.MasterKeyUnavailable
	return &other
}

// dataKey returns the data key. If none exists yet, it generates one and adds it to the change's writes.
func (c *change) dataKey() (*credential.DataKey, error) {
	c.write.Require = append(c.write.Require, authz.Requirement{Kind: authz.RecordUnchanged, Record: dataKeyKey})
	stored, err := c.s.dataKey(c.view)
	if err != nil {
		return nil, err
	}
	if stored != nil {
		return stored.DataKey, nil
	}
	master, err := c.master()
	if err != nil {
		return nil, asUnavailable(err)
	}
	k := credential.NewDataKey()
	c.put(dataKeyKey, sealDataKey(master, k))
	return k, nil
}

// ensureDataKey returns the data key, and a consistency token of a view that includes it. If
// there is no data key yet, it generates and commits one.
func (s *Service) ensureDataKey(ctx context.Context, v *authz.ReservedView) (*dataKey, string, error) {
	k, err := s.dataKey(v)
	if err != nil || k != nil {
		return k, v.Token, err
	}
	err = s.changeKeys(ctx, "system:data-key", createDataKeyEvent, func(c *change) (done bool, err error) {
		_, err = c.dataKey()
		return len(c.write.Records) == 0, err
	})
	if err != nil {
		return nil, "", err
	}
	if v, err = s.view(ctx, authz.Consistency{Mode: authz.Latest}); err != nil {
		return nil, "", err
	}
	k, err = s.dataKey(v)
	return k, v.Token, err
}

// resealDataKey re-encrypts the data key with a new master key.
func (c *change) resealDataKey(old, next *credential.MasterKey) error {
	var r dataKeyRecord
	found, err := c.load(dataKeyKey, &r)
	if err != nil || !found {
		return err
	}
	k, err := r.open(old)
	if err != nil {
		return err
	}
	c.put(dataKeyKey, sealDataKey(next, k))
	return nil
}
