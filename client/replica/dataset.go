package replica

import (
	"context"
	"errors"
	"math"
	"sync/atomic"
	"time"

	"github.com/pemba-authz/pemba/check"
	"github.com/pemba-authz/pemba/internal/authz"
	"github.com/pemba-authz/pemba/internal/decisionlog"
	"github.com/pemba-authz/pemba/store"
)

// A dataset is one copy of a tenant. It is an authz.Source, so the same code as in a server
// evaluates consistency levels, tokens and questions.
type dataset struct {
	tenant string
	store  *store.Store
	reader *authz.Reader

	fresh   atomic.Pointer[freshness]
	token   atomic.Pointer[string]
	applied atomic.Pointer[chan struct{}] // closed when the store's revision increases

	// Only the follower uses these.
	marks           []revisionTime // ascending; where the horizon can be raised to
	memoryCheckedAt time.Time      // when the memory was last measured
	refused         error          // there is no schema, or this program cannot compile it
}

// freshness says how current a dataset is: it contains everything that was committed before asked
// minus age. The server's time was now, in Unix nanoseconds, at some moment between asked and told.
type freshness struct {
	pingSentAt, receivedAt time.Time
	age                    time.Duration
	now                    int64
}

// A revisionTime is a revision at a time.
type revisionTime struct {
	at  time.Time
	rev uint64
}

const (
	retention    = time.Minute     // how far back views are readable
	markInterval = 5 * time.Second // between two marks, and two measurements of the memory
	tokenWait    = 20 * time.Millisecond
)

var errBehind = errors.New("the replica does not have the revision yet")

func newDataset(tenant string, from *store.Store, checker *check.Checker, maxStaleness time.Duration, log *decisionlog.Log) *dataset {
	d := &dataset{tenant: tenant, store: from, marks: []revisionTime{{time.Now(), from.Revision()}}}
	d.reader = authz.NewReader(d, checker, authz.Options{
		MaxStaleness: maxStaleness, Now: d.now, SchemaCache: 1, // byte; the two newest schemas are kept regardless
		ReportAge:   func(context.Context, time.Duration) bool { return true }, // the program has set the limit
		DecisionLog: log, Origin: func(context.Context) (caller, traceID string) { return "replica", "" },
	})
	d.applied.Store(new(make(chan struct{})))
	d.token.Store(new(""))
	return d
}

// since returns the time since t by the monotonic or the wall clock, the longer of both: one
// stops while a virtual machine is suspended, the other may be set back.
func since(t time.Time) time.Duration {
	now := time.Now()
	return max(now.Sub(t), time.Duration(now.UnixNano()-t.UnixNano()))
}

// now returns the server's time in Unix nanoseconds. It may be late, at most by the age of the
// data, but never early: a ban that expires must not end before.
func (d *dataset) now() int64 {
	f := d.fresh.Load()
	return f.now + int64(time.Since(f.receivedAt))
}

// Store implements authz.Source.
func (d *dataset) Store() *store.Store { return d.store }

// Ready implements authz.Source. A dataset is complete before questions reach it.
func (d *dataset) Ready() bool { return true }

// LastContact implements authz.Source.
func (d *dataset) LastContact() time.Duration {
	f := d.fresh.Load()
	if f == nil {
		return math.MaxInt64
	}
	return f.age + since(f.pingSentAt)
}

// Wait implements authz.Source. It waits only briefly: the cluster may have the revision.
func (d *dataset) Wait(ctx context.Context, rev uint64) error {
	if d.store.Revision() >= rev {
		return nil
	}
	timer := time.NewTimer(tokenWait)
	defer timer.Stop()
	for {
		applied := *d.applied.Load()
		if d.store.Revision() >= rev {
			return nil
		}
		select {
		case <-applied:
		case <-timer.C:
			return errBehind
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// CheckAhead implements authz.Source.
func (d *dataset) CheckAhead(context.Context, uint64) error { return nil }

// ReadIndex implements authz.Source. Only the cluster knows the latest revision.
func (d *dataset) ReadIndex(context.Context) (uint64, error) { return 0, errBehind }

// apply applies the changes of a revision. It ignores revisions that the copy already has.
func (d *dataset) apply(rev uint64, entry []byte) error {
	if rev <= d.store.Revision() {
		return nil
	}
	e, err := store.DecodeEntry(entry)
	if err != nil {
		return err
	}
	if horizon := d.horizon(rev); horizon > 0 {
		e.Commands = append(e.Commands, store.Command{Kind: store.KindHorizon, Horizon: horizon})
		entry = e.Append(nil)
	}
	for i, out := range d.store.Apply(rev, entry) {
		if out.Code != store.OK {
			return &appliedError{rev, i, out}
		}
	}
	return nil
}

// horizon returns the revision to which apply raises the horizon, 0 = not now.
func (d *dataset) horizon(rev uint64) (to uint64) {
	now := time.Now()
	if now.Sub(d.marks[len(d.marks)-1].at) < markInterval {
		return 0
	}
	d.marks = append(d.marks, revisionTime{now, rev})
	for len(d.marks) > 1 && now.Sub(d.marks[1].at) >= retention {
		d.marks = d.marks[1:]
		to = d.marks[0].rev
	}
	return to
}

// notify wakes the questions that wait for a revision.
func (d *dataset) notify() {
	close(*d.applied.Swap(new(make(chan struct{}))))
}
