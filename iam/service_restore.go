package iam

import (
	"context"

	"github.com/pemba-authz/pemba/authz"
)

// A backup contains credentials that may have been revoked since, and the original cluster may
// still be running. A restored cluster therefore accepts no token or login that was issued before
// the restore. It generates new signing keys, derives a new key for session tokens, and accepts
// only logins that carry its own cluster ID. None of this relies on timestamps, because the clocks
// of the two clusters could differ.

// RestoredRecords returns the record updates that a restore must apply to the IAM's tenant. They
// delete the signing keys and store the ID of the new cluster. CompleteRestore later creates a new
// signing key, which needs the master key.
func RestoredRecords(cluster string) []authz.RecordUpdate {
	return []authz.RecordUpdate{{Key: signingKey, Delete: true}, {Key: restoredKey, Value: []byte(cluster)}}
}

// restoredClusterID returns the ID that the cluster was given when it was restored from a backup. It returns
// "" if the cluster was never restored.
func restoredClusterID(v *authz.ReservedView) string {
	id, _ := v.Record(restoredKey)
	return string(id)
}

// lacksSigningKey reports whether the data has been restored from a backup and CompleteRestore has not yet
// created a new signing key.
func (s *Service) lacksSigningKey(ctx context.Context) bool {
	v, err := s.tenant.View(ctx, authz.Consistency{})
	if err != nil {
		return false
	}
	_, hasKey := v.Record(signingKey)
	return !hasKey && restoredClusterID(&v) != ""
}

// CompleteRestore creates a signing key if a restore has deleted the old ones, and otherwise does
// nothing. A restored cluster cannot issue or accept IAM tokens until it has been called.
func (s *Service) CompleteRestore(ctx context.Context) error {
	return s.changeKeys(ctx, "system:restore", createSigningKeyEvent, func(c *change) (done bool, err error) {
		var r keyringRecord
		if _, err := c.load(signingKey, &r); err != nil || len(r.Keys) > 0 {
			return true, err
		}
		master, err := c.master()
		if err != nil {
			return false, err
		}
		key := newSealedKey(master, c.view.Time)
		c.put(signingKey, keyringRecord{Current: key.ID, Keys: []sealedKey{key}})
		return false, nil
	})
}
