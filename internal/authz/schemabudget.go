package authz

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/work"
)

// A schemaBudget limits the memory of the schemas that are outside the cache: those that are being
// compiled, and drafts that requests still use. One owner may hold half of the budget, so it can never
// keep the others waiting. It is safe for concurrent use.
type schemaBudget struct {
	// perOwner is the number of bytes that one owner may hold.
	perOwner int64

	// mu guards the fields below, and reservation.bytes.
	mu      sync.Mutex
	byOwner map[work.Owner]int64
	total   int64
	// freed is closed and replaced whenever bytes are released.
	freed chan struct{}
}

func newSchemaBudget(perOwner int64) *schemaBudget {
	return &schemaBudget{perOwner: perOwner, byOwner: map[work.Owner]int64{}, freed: make(chan struct{})}
}

// A reservation is the part of a schemaBudget that one schema holds.
type reservation struct {
	budget *schemaBudget
	owner  work.Owner
	bytes  int64
}

// A reserveFunc raises the memory that is reserved for a schema to a number of bytes. After an error,
// the caller must drop what it has built and return that error.
type reserveFunc func(bytes int64) error

// A shortageError stops an attempt whose reservation cannot grow to bytes at the moment.
type shortageError struct {
	bytes int64
}

func (e *shortageError) Error() string {
	return fmt.Sprintf("%d bytes for a schema are not free", e.bytes)
}

// run calls attempt, which reserves memory before each of its steps. If memory is short, run waits
// for it and calls attempt again. It waits with neither memory nor a slot, so waiting cannot deadlock.
//
// If run succeeds, the caller must release the reservation. The error is that of attempt, or the cause of ctx.
func (b *schemaBudget) run(ctx context.Context, owner work.Owner, attempt func(reserveFunc) error) (*reservation, error) {
	r := &reservation{budget: b, owner: owner}
	isKept := false
	defer func() {
		if !isKept {
			r.release()
		}
	}()
	for {
		err := attempt(r.reserve)
		shortage, isShort := errors.AsType[*shortageError](err)
		if !isShort {
			isKept = err == nil
			return r, err
		}
		r.release()
		if err := r.await(ctx, shortage.bytes); err != nil {
			return nil, err
		}
	}
}

// reserve is the reserveFunc of r. It never waits.
func (r *reservation) reserve(bytes int64) error {
	if _, isRaised := r.raise(bytes); !isRaised {
		return &shortageError{bytes}
	}
	return nil
}

// raise raises the reservation to bytes, but at most to the limit for one owner. If the budget has no
// room for that, it returns false and a channel that is closed when that may have changed.
func (r *reservation) raise(bytes int64) (freed <-chan struct{}, isRaised bool) {
	b := r.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	more := max(0, min(bytes, b.perOwner)-r.bytes)
	if b.byOwner[r.owner]+more > b.perOwner || b.total+more-b.perOwner > b.perOwner {
		return b.freed, false
	}
	r.bytes += more
	b.byOwner[r.owner] += more
	b.total += more
	return nil, true
}

// await waits until the reservation has been raised to bytes.
func (r *reservation) await(ctx context.Context, bytes int64) error {
	defer work.Suspend(ctx).Resume(ctx)
	for {
		freed, isRaised := r.raise(bytes)
		if isRaised {
			return nil
		}
		select {
		case <-freed:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// release returns the reserved memory to the budget. It may be called repeatedly.
func (r *reservation) release() {
	b := r.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	b.byOwner[r.owner] -= r.bytes
	if b.byOwner[r.owner] == 0 {
		delete(b.byOwner, r.owner)
	}
	b.total -= r.bytes
	if r.bytes > 0 {
		close(b.freed)
		b.freed = make(chan struct{})
	}
	r.bytes = 0
}

// refusingAbove returns a reserveFunc that refuses a schema that needs more than limit bytes, and
// otherwise calls reserve. owner is named in the error.
func refusingAbove(limit int64, owner work.Owner, reserve reserveFunc) reserveFunc {
	return func(bytes int64) error {
		if bytes <= limit {
			return reserve(bytes)
		}
		return &Error{Reason: apierr.TooLarge, Field: "schema",
			Message: fmt.Sprintf("compiling this schema may take %d MiB, and the schemas of %s may take %d MiB at a time", bytes>>20+1, owner, limit>>20),
			Fix:     "use fewer relations, partials, arrows or regular expressions, or raise --memory-limit, of which one schema may take a 32nd"}
	}
}
