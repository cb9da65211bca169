package authz

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

const (
	defaultDeletions = 1_000_000
	deleteBatch      = 2_000                         // in later writes, small so that other writes are not delayed
	expiredBatch     = 500                           // each tuple also needs a precondition
	deleteBytes      = store.MaxCommandBytes * 3 / 4 // total size of the keys in one write
)

// maxAtomicDeletes is the maximum number of tuples in the first write.
var maxAtomicDeletes = store.MaxUpdates // a variable for tests

// DeleteMatchingRequest selects the tuples to delete.
type DeleteMatchingRequest struct {
	Tenant  string
	Filter  tuple.Filter
	Limit   uint64 // tuples; 0 = 1,000,000
	All     bool   // confirms a broad filter; see tuple.Filter.IsBroad
	Expired bool   // only tuples whose expiry has passed
}

// Deletion is the progress of DeleteMatching.
type Deletion struct {
	Deleted  uint64
	Complete bool   // all matching tuples of the first view are deleted
	Atomic   bool   // set at the end: one write deleted all of them
	Token    string // of the first view without them
	Start    string // token of the view before the deletion
	// Unsafe names the relations, as type#relation, for which no order of the writes is safe; see
	// OrderUpdates. It is reported before the first write.
	Unsafe []string
}

// DeleteMatching deletes the tuples that the filter selects in the latest view,
// including expired ones. It calls progress after each write and at the end.
//
// It is atomic if all tuples fit into one write: 10,000, or 500 if Expired is set.
// Otherwise it needs several writes, which take access away first and give it last, and
// after an error the tuples that progress has reported are deleted. A tuple that is written
// again during the call may also be deleted, unless Expired is set. Tuples of a new tenant
// with the same name are never deleted.
func (s *Service) DeleteMatching(ctx context.Context, by Caller, r DeleteMatchingRequest, progress func(Deletion) error) error {
	reading, err := s.Read(ctx, ReadRequest{Tenant: r.Tenant, Filter: r.Filter, Consistency: Consistency{Level: Latest}})
	if err != nil {
		return err
	}
	if r.Filter.IsBroad() && !r.All {
		return &Error{Code: Invalid, Reason: "BROAD_FILTER", Field: "all",
			Message: "the filter has a type without an ID, so it matches every ID of that type", Fix: "set the ID, or confirm the deletion with all"}
	}
	reading.expired = true // expired tuples are stored and can block a schema change
	d := &deleter{
		service: s, reading: reading, by: by, tenant: r.Tenant, incarnation: reading.page.view.Incarnation(), expired: r.Expired,
		progress: progress, done: Deletion{Token: reading.Token, Start: reading.Token}, remaining: cmp.Or(r.Limit, defaultDeletions),
	}
	steps, err := d.plan(ctx)
	if err == nil && len(d.done.Unsafe) > 0 {
		err = progress(d.done)
	}
	for i := 0; err == nil && i < len(steps) && !d.atLimit; i++ {
		err = d.deleteStep(ctx, steps[i])
	}
	if err == nil {
		err = d.flush(ctx)
	}
	if err != nil {
		return err
	}
	d.done.Complete, d.done.Atomic = !d.atLimit, d.writes <= 1
	return progress(d.done)
}

// each yields the tuples to delete.
func (d *deleter) each(ctx context.Context, yield func(tuple.Tuple) bool) error {
	d.reading.hasLast = false
	return d.reading.Each(ctx, func(t tuple.Tuple) bool {
		return d.expired && (t.Expires == 0 || t.Expires > d.reading.page.now) || yield(t)
	})
}

// plan returns the steps that have tuples to delete, in their order, and sets done.Unsafe.
func (d *deleter) plan(ctx context.Context) ([]schema.Step, error) {
	var changes []schema.TupleChange
	seen := map[schema.TupleChange]bool{}
	n, size := 0, 0
	err := d.each(ctx, func(t tuple.Tuple) bool {
		if n++; n <= maxAtomicDeletes {
			size += keySize(t)
		}
		if c := changeOf(Update{Op: Delete, Tuple: t}); !seen[c] {
			seen[c], changes = true, append(changes, c)
		}
		return true
	})
	if err != nil {
		return nil, err
	}
	order := d.reading.page.graph.Dependencies()
	if isAtomic := n <= maxAtomicDeletes && size < deleteBytes && uint64(n) <= d.remaining; !isAtomic && !d.expired {
		d.done.Unsafe = order.Unsafe(changes, false)
	}
	var steps []schema.Step
	for _, c := range changes {
		steps = append(steps, order.Step(c))
	}
	slices.Sort(steps)
	return slices.Compact(steps), nil
}

// deleteStep deletes the tuples of one step, up to the limit.
func (d *deleter) deleteStep(ctx context.Context, step schema.Step) error {
	order := d.reading.page.graph.Dependencies()
	var failed error
	err := d.each(ctx, func(t tuple.Tuple) bool {
		if order.Step(changeOf(Update{Op: Delete, Tuple: t})) != step {
			return true
		}
		if d.atLimit = d.remaining == 0; d.atLimit {
			return false
		}
		d.remaining--
		failed = d.add(ctx, t)
		return failed == nil
	})
	return errors.Join(err, failed)
}

// keySize returns the encoded size of a tuple's key, including length prefixes.
func keySize(t tuple.Tuple) int { return len(t.Key().String()) + 16 }

// deleter is the state of one DeleteMatching call.
type deleter struct {
	service     *Service
	reading     *Reading
	by          Caller
	tenant      string
	incarnation uint64
	expired     bool // delete only tuples that are still expired
	progress    func(Deletion) error

	done      Deletion
	remaining uint64 // tuples until the limit
	atLimit   bool   // there are more tuples than the limit
	writes    int
	batch     []Update
	size      int // total size of the keys in batch, bytes
}

func (d *deleter) add(ctx context.Context, t tuple.Tuple) error {
	d.batch = append(d.batch, Update{Op: Delete, Tuple: tuple.Tuple{Object: t.Object, Relation: t.Relation, Subject: t.Subject}})
	size := keySize(t)
	batchSize := deleteBatch
	switch {
	case d.expired:
		batchSize, size = expiredBatch, 2*size // the precondition contains the key again
	case d.writes == 0:
		batchSize = maxAtomicDeletes
	}
	if d.size += size; len(d.batch) < batchSize && d.size < deleteBytes {
		return nil
	}
	return d.flush(ctx)
}

// flush writes the current batch. If only expired tuples are deleted, preconditions
// protect tuples that were renewed.
func (d *deleter) flush(ctx context.Context) error {
	d.reading.ReleaseSlot() // do not hold a slot while waiting for the writes
	for len(d.batch) > 0 {
		r := WriteRequest{Tenant: d.tenant, Updates: d.batch}
		if d.expired {
			r.Preconditions = absentOrExpired(d.batch)
		}
		result, err := d.service.write(ctx, d.by, r, d.incarnation)
		if err == nil {
			d.writes++
			d.done.Deleted += uint64(len(d.batch) - result.Counts.Unchanged)
			d.done.Token = result.Token
			d.batch, d.size = d.batch[:0], 0
			return d.progress(d.done)
		}
		var refused *store.OutcomeError
		if !d.expired || !errors.As(err, &refused) || refused.Outcome.Code != store.CodePrecondition {
			return err
		}
		d.batch = slices.Delete(d.batch, refused.Outcome.Index, refused.Outcome.Index+1)
	}
	d.size = 0
	return nil
}

// absentOrExpired returns preconditions that each tuple is absent or expired. It
// uses filters, because they ignore expired tuples.
func absentOrExpired(updates []Update) []Precondition {
	out := make([]Precondition, len(updates))
	for i, u := range updates {
		out[i] = Precondition{Kind: TuplesAbsent, Filter: filterOf(u.Tuple.Key())}
	}
	return out
}
