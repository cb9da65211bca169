package iam

import (
	"context"
	"strings"
	"time"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/tuple"
)

const (
	// maxOperationBytes is the approximate limit on the total size of finished operations.
	maxOperationBytes = 64 << 20

	// operationOverhead estimates the memory that an operation uses in addition to its record, in bytes. It
	// covers the operation's tuples, names and index entries.
	operationOverhead = 600

	// operationCleanupPeriod is how often the leader deletes the operations that exceed maxOperationBytes.
	// Between cleanups, only the store's general memory limits apply to operations.
	operationCleanupPeriod = time.Minute

	// maxDeletedOperations limits the operations that one command deletes.
	maxDeletedOperations = 1_000
)

// deleteOldOperations deletes the oldest finished operations to keep their total size within the limit.
func (s *Service) deleteOldOperations(ctx context.Context) error {
	for more := true; more; {
		v, err := s.view(ctx, authz.Consistency{Mode: authz.Latest})
		if hasReason(err, apierr.IAMNotInitialized) {
			return nil
		}
		if err != nil {
			return err
		}
		w := newCascade(s.systemChange(ctx, v))
		if more, err = w.deleteOldOperations(s.maxOperationBytes); err != nil {
			return err
		}
		// The command needs no conflict detection: finished operations never change, and it is harmless if
		// two nodes delete the same one.
		if len(w.c.write.Updates) > 0 {
			if _, err := w.c.commit(maintenanceCaller); err != nil {
				return err
			}
		}
	}
	return nil
}

// deleteOldOperations adds deletions of old operations to the command, and reports whether more remain than
// the command can hold.
//
// The limit is in bytes, and each organization gets a share of it. Going from newest to oldest, an
// organization's operations are kept until its share is used up. The remaining finished operations are
// deleted, as are the operations of deleted organizations. Expiry buckets that are due within about a day are
// skipped, because maintenance deletes them soon and they also hold idempotency keys.
func (cs *cascade) deleteOldOperations(limit int64) (more bool, err error) {
	c := cs.c
	now := c.view.Time
	kept := &work.Budget{Size: limit, Part: work.DataPart}
	for expiry := now + int64(operationTTL); expiry > now+int64(idempotencyTTL+time.Hour); expiry -= int64(time.Hour) {
		for t := range c.view.Tuples(entriesOf(expiryBucket(expiry))) { // newest first
			key := t.Subject.ID
			record, found := c.view.Record(key)
			if !found || !strings.HasPrefix(key, "operation/") {
				continue
			}
			owner := work.Organization(c.view.RecordOrganization(key))
			if !isOwnerDeleted(c.view, key) && kept.Take(owner, int64(len(record))+operationOverhead) == nil {
				continue
			}
			if len(c.write.Records) == maxDeletedOperations {
				return true, nil
			}
			if err := cs.deleteOperation(t); err != nil {
				return false, err
			}
		}
	}
	return false, nil
}

// deleteOperation deletes an operation, given its tuple in an expiry bucket. It skips unfinished operations.
// It also skips an operation that finished in a later hour than it started, because that operation is also
// listed in a later bucket.
func (cs *cascade) deleteOperation(listed tuple.Tuple) error {
	c := cs.c
	var op Operation
	if _, err := load(c.view, listed.Subject.ID, &op); err != nil {
		return err
	}
	if !op.Done || expiryBucket(op.ModifiedAt+int64(operationTTL)) != listed.Object {
		return nil
	}
	c.drop(listed.Subject.ID)
	c.remove(listed)
	// Do not use removeTuples here, because it stops at the smaller size limit of a cascade.
	for t := range c.view.Tuples(tuple.Filter{Type: operationType, ID: op.ID}) {
		c.remove(t)
	}
	return nil
}
