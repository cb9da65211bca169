package iam

import (
	"context"

	"github.com/pemba-authz/pemba/internal/authz"
)

// A backup contains credentials that may have been revoked since, and the cluster that it was
// made of may still run. So a restored cluster accepts nothing that was issued before: its
// signing keys are new, session tokens are made with another key, and logins name the restore.
// All of this compares IDs and no times, which could differ between the two clusters.

// RestoredRecords returns the changes to Tenant that make the data of a backup that of a new
// cluster with this ID. The first node with a master key completes them; see CompleteRestore.
func RestoredRecords(cluster string) []authz.RecordUpdate {
	return []authz.RecordUpdate{{Key: signingKey, Delete: true}, {Key: restoredKey, Value: []byte(cluster)}}
}

// restoredAs returns the ID that the cluster got when it was restored, "" if it was not.
func restoredAs(v *authz.ReservedView) string {
	id, _ := v.Record(restoredKey)
	return string(id)
}

// CompleteRestore makes a signing key if a restore has deleted the old ones. Until then, there
// are no valid IAM tokens. It does nothing if that has already been done.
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
		key, err := newSealedKey(master, c.view.Time)
		if err != nil {
			return false, err
		}
		c.put(signingKey, keyringRecord{Current: key.ID, Keys: []sealedKey{key}})
		return false, nil
	})
}
