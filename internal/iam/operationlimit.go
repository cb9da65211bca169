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
	// maxOperationBytes is the approximate maximum size of all finished operations.
	maxOperationBytes = 64 << 20

	// operationOverhead is the size of an operation's tuples, names and index entries, in
	// bytes.
	operationOverhead = 600

	maxDeletedOperations = 1_000 // in one command
)

// operationLimit tells when this node has created enough operations that the oldest must be
// deleted. Each node counts only its own: a shared counter would be a conflict between all
// changes.
type operationLimit struct {
	bytes   int64         // for the finished operations of all nodes
	created atomic.Int64  // bytes that this node has created since the last deletion
	reached chan struct{} // capacity 1
}

func (l *operationLimit) set(bytes int64) {
	l.bytes, l.reached = bytes, make(chan struct{}, 1)
	l.created.Store(bytes) // after a restart, the first change looks for earlier ones
}

// count counts an operation that this node has created.
func (l *operationLimit) count(bytes int64) {
	if l.created.Add(bytes) < l.bytes/32 {
		return
	}
	select {
	case l.reached <- struct{}{}:
	default:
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
			if _, err := s.tenant.Commit(ctx, maintenance, w.c.write); err != nil {
				return err
			}
		}
	}
	s.operations.created.Add(-created)
	return nil
}

// deleteOldOperations adds to a command the deletion of finished operations that do not fit
// into limit bytes, and reports whether there may be more than it can hold. It reads the
// expiry buckets from the newest to those of the next day, which contain idempotency keys,
// too, and will be deleted soon.
func (w *cascade) deleteOldOperations(limit int64) (more bool, err error) {
	c := w.c
	now := c.view.Time
	for at := now + int64(operationTTL); at > now+int64(idempotencyTTL+time.Hour); at -= int64(time.Hour) {
		bucket := expiryBucket(at)
		for t := range c.view.Tuples(tuple.Filter{Type: bucket.Type, ID: bucket.ID, Relation: holdsRelation}) { // newest first
			key := t.Subject.ID
			record, found := c.view.Record(key)
			if !found || !strings.HasPrefix(key, "operation/") {
				continue
			}
			if limit -= int64(len(record)) + operationOverhead; limit >= 0 {
				continue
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

// deleteOperation deletes an operation that an expiry bucket lists, unless it is not done or
// has finished so much later that another bucket lists it, too.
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
	// Not removeTuples, which stops at the size of a step of a deletion.
	for t := range c.view.Tuples(tuple.Filter{Type: operationType, ID: op.ID}) {
		c.remove(t)
	}
	return nil
}
