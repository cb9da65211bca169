package cluster

import (
	"bytes"
	"context"
	"errors"

	"github.com/pemba-authz/pemba/store"
)

// backupKey names the system record that members use to coordinate scheduled backups. Package backup defines
// the record's content.
const backupKey = "backup"

// BackupRecord returns the replicated record that members use to coordinate scheduled backups, or nil if
// there is none.
func (n *Node) BackupRecord() []byte { return n.systemRecord(backupKey) }

// SwapBackupRecord performs a compare-and-swap on the backup record. It reports whether the local store holds
// the new value afterward.
//
// If the error wraps ErrUnknownOutcome, the result still describes the local store, but the swap may take
// effect later.
func (n *Node) SwapBackupRecord(ctx context.Context, old, value []byte) (bool, error) {
	if err := n.proposer.ensureSystemTenant(ctx); err != nil {
		return false, err
	}

	out, err := n.Propose(ctx, store.Command{
		Kind:          store.KindWrite,
		Tenant:        systemTenant,
		Actor:         actor,
		Records:       []store.RecordUpdate{{Key: backupKey, Value: value}},
		Preconditions: []store.Precondition{{Kind: store.PreRecordEquals, Record: backupKey, Value: old}},
	})
	if err != nil && !errors.Is(err, ErrUnknownOutcome) {
		return false, err
	}

	if err == nil {
		if err := n.Wait(ctx, out.Revision); err != nil {
			return false, err
		}
	}
	return bytes.Equal(n.BackupRecord(), value), err
}
