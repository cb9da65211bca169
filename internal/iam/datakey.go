package iam

import (
	"context"
	"errors"
	"fmt"
	"unsafe"

	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/authz"
	"github.com/pemba-authz/pemba/internal/iam/credential"
)

// dataKeyRecord holds the data key, sealed by the master key. It is generated when it is
// first needed. Replacing the master key seals the same data key again.
type dataKeyRecord struct {
	ID     string `json:"id"`
	Sealed []byte `json:"sealed"`
}

const dataKeyContext = "data key"

// decoyID is in place of the IDs in dataKey.decoy. No access key has it.
const decoyID = accessKeyPrefix + "00000000000000000"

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

// dataKey is a decoded dataKeyRecord.
type dataKey struct {
	*credential.DataKey
	sessions *credential.DataKey // makes session tokens
	record   []byte
	decoy    []byte // record of an access key that belongs to no account
}

// dataKey returns the data key at a view, nil = there is none yet. It fails with UNAVAILABLE
// if this node lacks the master key, because other nodes may have it. A running node whose
// master key has been replaced keeps the data key that it has opened.
func (s *Service) dataKey(v *authz.ReservedView) (*dataKey, error) {
	record, ok := v.Record(dataKeyKey)
	if !ok {
		return nil, nil
	}
	before := s.data.Load()
	if before != nil && unsafe.SliceData(before.record) == unsafe.SliceData(record) && len(before.record) == len(record) {
		return before, nil
	}
	var r dataKeyRecord
	if _, err := load(v, dataKeyKey, &r); err != nil {
		return nil, err
	}
	k := &dataKey{record: record}
	if before != nil && before.ID() == r.ID {
		k.DataKey, k.sessions, k.decoy = before.DataKey, before.sessions, before.decoy
	} else {
		master, err := s.master(v)
		if err != nil {
			return nil, unavailable(err)
		}
		if k.DataKey, err = r.open(master); err != nil {
			return nil, err
		}
		k.sessions = k.ForCluster(restoredAs(v))
		decoy := newAccessKey(k.DataKey, decoyID, credential.NewAccessSecret())
		decoy.AccountID, decoy.CreatedAt = decoyID, v.Time // as long as a real one
		k.decoy = encode(decoy)
	}
	s.data.Store(k)
	return k, nil
}

// unavailable replaces the reason OtherMasterKey by WrongMasterKey, whose status code makes clients
// ask another node. It returns other errors unchanged.
func unavailable(err error) error {
	var e *Error
	if !errors.As(err, &e) || e.Reason != apierr.OtherMasterKey {
		return err
	}
	other := *e
	other.Reason = apierr.WrongMasterKey
	return &other
}

// dataKey returns the data key, which the change generates if there is none.
func (c *change) dataKey() (*credential.DataKey, error) {
	c.write.Require = append(c.write.Require, authz.Requirement{Kind: authz.RecordUnchanged, Record: dataKeyKey})
	if k, err := c.s.dataKey(c.view); err != nil || k != nil {
		return k.orNil(), err
	}
	master, err := c.master()
	if err != nil {
		return nil, unavailable(err)
	}
	k := credential.NewDataKey()
	c.put(dataKeyKey, sealDataKey(master, k))
	return k, nil
}

func (k *dataKey) orNil() *credential.DataKey {
	if k == nil {
		return nil
	}
	return k.DataKey
}

// needDataKey returns the data key and a consistency token of a view that includes it.
func (s *Service) needDataKey(ctx context.Context, v *authz.ReservedView) (*dataKey, string, error) {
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

// resealDataKey seals the data key with another master key.
func (c *change) resealDataKey(old, own *credential.MasterKey) error {
	var r dataKeyRecord
	found, err := c.load(dataKeyKey, &r)
	if err != nil || !found {
		return err
	}
	k, err := r.open(old)
	if err != nil {
		return err
	}
	c.put(dataKeyKey, sealDataKey(own, k))
	return nil
}
