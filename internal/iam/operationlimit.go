package iam

import (
	"context"
	"strings"
	"sync/atomic"
	"time"

	"github.com/pemba-authz/pemba/internal/authz"
	"github.com/pemba-authz/pemba/tuple"
)

const (
	// maxOperationBytes is the approximate limit on the total size of finished operations.
	maxOperationBytes = 64 << 20

	// operationOverhead is the size of an operation's tuples, names and index entries, in
	// bytes.
	operationOverhead = 600

	// cleanupsPerLimit is how many cleanups a node runs while it creates operations that would fill
	// the limit.
	cleanupsPerLimit = 32

	// maxDeletedOperations limits the operations that one command deletes.
	maxDeletedOperations = 1_000
)

// operationLimit decides when to look for old operations to delete. It triggers a cleanup whenever
// this node has created operations worth 1/32 of the size limit. Each node counts only its own
// operations, because a shared counter would make all changes conflict with each other.
type operationLimit struct {
	// bytes is the limit on the total size of the finished operations of all nodes.
	bytes int64
	// created is the size of the operations that this node has created since its last cleanup.
	created atomic.Int64
	// reached signals that a cleanup is due. It has a capacity of 1.
	reached chan struct{}
}

// init initializes l with a size limit in bytes.
func (l *operationLimit) init(bytes int64) {
	l.bytes = bytes
	l.reached = make(chan struct{}, 1)
	// Start above the threshold, so that the first change after a restart triggers a cleanup.
	l.created.Store(bytes)
}

// count counts an operation that this node has created.
func (l *operationLimit) count(bytes int64) {
	if l.created.Add(bytes) < l.bytes/cleanupsPerLimit {
		return
	}
	select {
	case l.reached <- struct{}{}:
	default:
		// A cleanup is already due.
	}
}

// limitOperations keeps the size of all finished operations near the limit until ctx ends. It
// runs on every node that creates operations, because the leader may be busy with a large
// deletion or may not serve the IAM.
func (s *Service) limitOperations(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-s.operations.reached:
		}
		if err := s.deleteOldOperations(ctx); err != nil && ctx.Err() == nil {
			s.config.Log.Warn("deleting old operations failed and will be retried", "error", err)
		}
	}
}

// deleteOldOperations deletes the oldest finished operations beyond the limit.
func (s *Service) deleteOldOperations(ctx context.Context) error {
	created := s.operations.created.Load()
	for more := true; more; {
		v, err := s.view(ctx, authz.Consistency{Mode: authz.Latest})
		if err != nil {
			return err
		}
		w := newCascade(s.systemChange(ctx, v))
		if more, err = w.deleteOldOperations(s.operations.bytes); err != nil {
			return err
		}
		// A finished operation does not change, so the command has no requirements, and two
		// nodes may delete the same one.
		if len(w.c.write.Updates) > 0 {
			if _, err := w.c.commit(maintenanceCaller); err != nil {
				return err
			}
		}
	}
	s.operations.created.Add(-created)
	return nil
}

// deleteOldOperations adds the deletion of old operations to the command, and reports whether more
// remain than the command can hold. It walks the expiry buckets from newest to oldest, keeps the
// operations that fit into limit bytes, and deletes the finished ones beyond that and those of deleted
// organizations. It skips the buckets that expire within about a day, because maintenance deletes
// those soon and they also hold idempotency keys.
func (w *cascade) deleteOldOperations(limit int64) (more bool, err error) {
	c := w.c
	now := c.view.Time
	for expiry := now + int64(operationTTL); expiry > now+int64(idempotencyTTL+time.Hour); expiry -= int64(time.Hour) {
		bucket := expiryBucket(expiry)
		for t := range c.view.Tuples(tuple.Filter{Type: bucket.Type, ID: bucket.ID, Relation: holdsRelation}) { // newest first
			key := t.Subject.ID
			record, found := c.view.Record(key)
			if !found || !strings.HasPrefix(key, "operation/") {
				continue
			}
			if !isOwnerDeleted(c.view, key) {
				limit -= int64(len(record)) + operationOverhead
				if limit >= 0 {
					continue
				}
			}
			if len(c.write.Records) == maxDeletedOperations {
				return true, nil
			}
			if err := w.deleteOperation(t); err != nil {
				return false, err
			}
		}
	}
	return false, nil
}

// deleteOperation takes a tuple of an expiry bucket and deletes the operation that it lists. It keeps
// an operation that is not done. It also keeps one that finished in a later hour than it started,
// because a later bucket is responsible for that operation.
func (w *cascade) deleteOperation(listed tuple.Tuple) error {
	c := w.c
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
