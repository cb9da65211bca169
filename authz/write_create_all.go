package authz

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"

	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// CreateAll creates tuples that must not exist yet. It is atomic if the tuples fit into one write. Otherwise
// it writes them in order, in several batches.
//
// Even on failure, CreateAll returns the number of tuples that are known to be durable, and an *Error
// includes that number in its message. After an unknown outcome, more tuples may be durable. If the iterator
// yields an error that is not an *Error, it is returned unchanged.
func (tn *Tenant) CreateAll(ctx context.Context, by Caller, tuples iter.Seq2[tuple.Tuple, error]) (created uint64, err error) {
	v, err := tn.view(ctx, Consistency{Mode: Latest})
	if err != nil {
		return 0, err
	}
	incarnation := v.Incarnation()

	var batch []Update
	size := 0
	maxBytes := maxUpdateBytes(nil)
	flush := func() error {
		if _, err := tn.write(ctx, by, WriteRequest{Updates: batch}, incarnation); err != nil {
			return creationError(err, created)
		}
		created += uint64(len(batch))
		batch, size = batch[:0], 0
		return nil
	}

	for t, err := range tuples {
		if err != nil {
			return created, creationError(err, created)
		}

		u := Update{Op: Create, Tuple: t}
		if len(batch) == store.MaxUpdates || (len(batch) > 0 && size+u.Size() > maxBytes) {
			if err := flush(); err != nil {
				return created, err
			}
			if err := PrivilegesOf(ctx).awaitRateLimit(ctx); err != nil {
				return created, creationError(contextError(err), created)
			}
		}
		batch = append(batch, u)
		size += u.Size()
	}

	if len(batch) > 0 {
		err = flush()
	}
	return created, err
}

// creationError adapts the error that ends CreateAll, and adds the number of tuples that earlier writes have
// created.
func creationError(err error, durable uint64) error {
	var cause *Error
	if !errors.As(err, &cause) {
		return err
	}

	e := *cause
	if e.Reason == apierr.DuplicateUpdate {
		// A duplicate in a later batch fails with TupleAlreadyExists. Use the same reason for a duplicate
		// within one batch.
		e.Reason = apierr.TupleAlreadyExists
		e.Message = "tuple " + truncate(e.Value) + " occurs twice"
		e.Fix = "send each tuple once"
	}

	if durable > 0 {
		e.Message = fmt.Sprintf("the first %d tuples are durable, then: %s", durable, e.Message)
		e.Metadata = map[string]string{"durable": fmt.Sprint(durable)}
		maps.Copy(e.Metadata, cause.Metadata)
	}
	return &e
}
