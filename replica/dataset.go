package replica

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync/atomic"
	"time"

	"github.com/pemba-authz/pemba/audit/decisionlog"
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/check"
	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/commitlog/clock"
	"github.com/pemba-authz/pemba/store"
)

// A dataset is one local copy of a tenant. It implements commitlog.Source, so the code that evaluates
// consistency modes, tokens and checks is the same as in a server.
type dataset struct {
	store  *store.Store
	clock  *clock.Clock
	reader *authz.Reader

	// fresh is nil until the server has answered a first ping.
	fresh atomic.Pointer[freshness]
	// token is the newest consistency token that the server has sent.
	token atomic.Pointer[string]
	// applied is closed and replaced whenever the store's revision increases.
	applied atomic.Pointer[chan struct{}]

	// The remaining fields belong to the follower's goroutine.

	// marks records the store's revision at intervals, oldest first. It determines which old
	// revisions can be discarded.
	marks           []revisionTime
	memoryCheckedAt time.Time
	// refused is set if the tenant has no schema, or if this program cannot compile the schema.
	refused error
}

// A freshness is the result of the latest ping, and says how current a dataset is.
type freshness struct {
	// pingSentAt and receivedAt are the local times at which the ping was sent and answered.
	pingSentAt, receivedAt time.Time
	// age is how stale the server's own data may have been. The dataset contains everything that was
	// committed more than age before pingSentAt.
	age time.Duration
	// now is the server's time in Unix nanoseconds, read between pingSentAt and receivedAt.
	now int64
	// syncs holds the syncs that have a maximum age, with their ages at that time.
	syncs []client.ReplicatedSync
}

// A revisionTime records the revision that a dataset had at a certain time.
type revisionTime struct {
	time time.Time
	rev  uint64
}

const (
	// retention is how long old revisions stay readable.
	retention = time.Minute
	// markInterval is the time between two entries of dataset.marks, and between two memory checks.
	markInterval = 5 * time.Second
	// tokenWait is how long a request waits for its token's revision before it goes to the cluster.
	tokenWait = 20 * time.Millisecond
)

var errBehind = errors.New("the replica does not have the revision yet")

func newDataset(tenant string, loaded *store.Store, checker *check.Checker, maxStaleness time.Duration, log *decisionlog.Log) *dataset {
	d := &dataset{store: loaded, marks: []revisionTime{{time.Now(), loaded.Revision()}}}
	d.clock = clock.NewManual(d.now)
	d.reader = authz.NewReader(d, tenant, checker, authz.Options{
		MaxStaleness: maxStaleness,
		OldSyncs:     d.oldSyncs,
		// With a cache of one byte, the reader keeps only the two newest schemas.
		SchemaCache: 1,
		// The program chose MaxStaleness itself, so it need not be told the age of the data.
		ReportAge:   func(context.Context, time.Duration) bool { return true },
		DecisionLog: log, Origin: func(context.Context) (caller, traceID string) { return "replica", "" },
	})
	d.applied.Store(new(make(chan struct{})))
	d.token.Store(new(""))
	return d
}

// elapsedSince returns the time elapsed since t, by the monotonic clock or by the wall clock, whichever is
// longer. The monotonic clock stops while a virtual machine is suspended, and the wall clock can be
// set back.
func elapsedSince(t time.Time) time.Duration {
	now := time.Now()
	return max(now.Sub(t), time.Duration(now.UnixNano()-t.UnixNano()))
}

// now estimates the server's current time in Unix nanoseconds. The estimate can lag by up to the age
// of the data, but is never ahead, because a tuple that bans a user must not expire early. It is 0
// before the first ping, when the dataset is too stale to answer.
func (d *dataset) now() int64 {
	f := d.fresh.Load()
	if f == nil {
		return 0
	}
	return f.now + int64(time.Since(f.receivedAt))
}

// oldSyncs returns the syncs that may be older than their maximum age by now.
func (d *dataset) oldSyncs() []authz.SyncAge {
	f := d.fresh.Load()
	if f == nil {
		return nil
	}
	var old []authz.SyncAge
	for _, s := range f.syncs {
		s.Age += elapsedSince(f.pingSentAt)
		if age := authz.SyncAge(s); age.IsTooOld() {
			old = append(old, age)
		}
	}
	return old
}

// Store implements commitlog.Source.
func (d *dataset) Store() *store.Store { return d.store }

// Ready implements commitlog.Source. A dataset is complete before questions reach it.
func (d *dataset) Ready() bool { return true }

// LastContact implements commitlog.Source.
func (d *dataset) LastContact() time.Duration {
	f := d.fresh.Load()
	if f == nil {
		return math.MaxInt64
	}
	return f.age + elapsedSince(f.pingSentAt)
}

// Wait implements commitlog.Source. It gives up after tokenWait, because asking the cluster is then faster.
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

// Clock implements commitlog.Source.
func (d *dataset) Clock() *clock.Clock { return d.clock }

// apply applies the changes of a revision. It ignores revisions that the copy already has.
func (d *dataset) apply(rev uint64, entry []byte) error {
	if rev <= d.store.Revision() {
		return nil
	}
	e, err := store.DecodeEntry(entry)
	if err != nil {
		return err
	}
	if horizon := d.advanceHorizon(rev); horizon > 0 {
		e.Commands = append(e.Commands, store.Command{Kind: store.KindHorizon, Horizon: horizon})
		entry = e.Append(nil)
	}
	for i, out := range d.store.Apply(rev, entry) {
		if out.Code != store.OK {
			return fmt.Errorf("apply command %d of revision %d: outcome %d: %s", i, rev, out.Code, out.Detail)
		}
	}
	return nil
}

// advanceHorizon notes that the dataset is reaching the revision rev. It returns the new oldest revision
// that must stay readable, or 0 if that revision has not changed.
func (d *dataset) advanceHorizon(rev uint64) (oldest uint64) {
	now := time.Now()
	if now.Sub(d.marks[len(d.marks)-1].time) < markInterval {
		return 0
	}
	d.marks = append(d.marks, revisionTime{now, rev})
	for len(d.marks) > 1 && now.Sub(d.marks[1].time) >= retention {
		d.marks = d.marks[1:]
		oldest = d.marks[0].rev
	}
	return oldest
}

// notify wakes the requests that are blocked in Wait.
func (d *dataset) notify() {
	close(*d.applied.Swap(new(make(chan struct{}))))
}
