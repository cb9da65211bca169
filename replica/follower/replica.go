package follower

import (
	"context"
	"fmt"
	"math"
	"sync/atomic"
	"time"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/commitlog/clock"
	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/store"
)

// A Replica holds one tenant's data in memory: a snapshot from the cluster, with all later changes applied.
// It implements authz.ReplicaSource, and has the read methods of a commitlog.Log. It is safe for concurrent
// use.
type Replica struct {
	// Reader is the result of Config.NewReader, or nil.
	Reader *authz.Reader

	follower *Follower
	store    *store.Store
	clock    *clock.Clock
	// fresh is the result of the latest ping. It is nil until the server has responded to the first ping.
	fresh atomic.Pointer[freshness]
	// confirmed is the server's time from the newest read index response, or nil if there has been none.
	confirmed atomic.Pointer[serverTime]
	// token is the newest consistency token that the server has sent.
	token atomic.Pointer[string]
	// applied is closed and replaced whenever the store's revision increases.
	applied atomic.Pointer[chan struct{}]
	// discarded is closed when the replica stops receiving changes for good, and must no longer serve
	// queries.
	discarded chan struct{}

	// marks holds periodic samples of the store's revision, oldest first. They are used to find the revisions
	// that are older than the retention period. Only the goroutine that consumes the replication stream uses
	// this field.
	marks []revisionTime
}

// A freshness is the result of a ping to the server, and bounds how stale a replica is.
type freshness struct {
	// pingSentAt is the local time at which the ping was sent.
	pingSentAt time.Time
	// age is how stale the server's own data may have been. The replica has every write committed before
	// pingSentAt.Add(-age).
	age time.Duration
	// time is a reading of the server's clock, taken after pingSentAt.
	time serverTime
	// syncs holds the lag of each sync at the time of the ping. It omits syncs that have no maximum age.
	syncs []client.ReplicatedSync
}

// A serverTime is a reading of a server's clock, in Unix nanoseconds, with the local time at which the
// reading arrived.
type serverTime struct {
	reading    int64
	receivedAt time.Time
}

// now returns a lower bound on the server's current time, in Unix nanoseconds.
func (t *serverTime) now() int64 { return t.reading + int64(time.Since(t.receivedAt)) }

// A revisionTime records the revision that a replica had at a certain time.
type revisionTime struct {
	time time.Time
	rev  uint64
}

const (
	// markInterval is the time between two entries in Replica.marks.
	markInterval = 5 * time.Second
	// connectedAge is how stale a replica can be and still count as connected to the cluster. Even a healthy
	// replica can appear two seconds stale: one for the server's own lag, and one for the ping interval.
	connectedAge = 3 * time.Second
)

func newReplica(f *Follower, loaded *store.Store) *Replica {
	r := &Replica{follower: f, store: loaded, discarded: make(chan struct{}), marks: []revisionTime{{time.Now(), loaded.Revision()}}}
	r.clock = clock.NewManual(r.now)
	r.applied.Store(new(make(chan struct{})))
	r.token.Store(new(""))
	if f.config.NewReader != nil {
		r.Reader = f.config.NewReader(r)
	}
	return r
}

// elapsedSince returns the time elapsed since t. It takes the larger of the monotonic and wall clock
// measurements, because either can be too small. The monotonic clock stops while a virtual machine is
// suspended, and the wall clock can be set back.
func elapsedSince(t time.Time) time.Duration {
	now := time.Now()
	return max(now.Sub(t), time.Duration(now.UnixNano()-t.UnixNano()))
}

// now estimates the server's current time in Unix nanoseconds. It returns 0 before the first ping, when the
// replica does not serve queries yet.
//
// The estimate may lag by as much as the data does. It is never ahead, because that could make a ban expire
// early.
func (r *Replica) now() int64 {
	f := r.fresh.Load()
	if f == nil {
		return 0
	}
	// An operator may reset the cluster's clock, so ignore a read index time that is older than the last
	// ping.
	if t := r.confirmed.Load(); t != nil && t.receivedAt.After(f.pingSentAt) {
		return max(f.time.now(), t.now())
	}
	return f.time.now()
}

// OldSyncs implements authz.ReplicaSource.
func (r *Replica) OldSyncs() []authz.SyncAge {
	f := r.fresh.Load()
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
func (r *Replica) Store() *store.Store { return r.store }

// Permissions implements authz.ReplicaSource.
func (r *Replica) Permissions() authz.PermissionSet { return r.follower.config.Permissions }

// Token returns the consistency token of the newest revision.
func (r *Replica) Token() string { return *r.token.Load() }

// Size returns the replica's memory usage in bytes.
func (r *Replica) Size() int64 {
	// Each measure misses something. Stats omits the schema and the OpenFGA models, and Size omits unused
	// capacity.
	stats := r.store.Stats()
	return max(stats.Memory.Total(), r.store.Size())
}

// Retention returns Config.Retention.
func (r *Replica) Retention() time.Duration { return r.follower.config.Retention }

// HasLeader reports whether the replica is connected to the cluster and receiving updates.
func (r *Replica) HasLeader() bool { return r.LastContact() <= connectedAge && r.follower.Err() == nil }

// Ready implements commitlog.Source. It is true until the replica is discarded, because a replica is fully
// loaded before any query can reach it.
func (r *Replica) Ready() bool {
	select {
	case <-r.discarded:
		return false
	default:
		return true
	}
}

// LastContact implements commitlog.Source.
func (r *Replica) LastContact() time.Duration {
	f := r.fresh.Load()
	if f == nil {
		return math.MaxInt64
	}
	return f.age + elapsedSince(f.pingSentAt)
}

// RequireFresh returns an *authz.Error with the reason NODE_STALE if the replica may be older than
// Config.MaxStaleness.
func (r *Replica) RequireFresh() error {
	limit := r.follower.config.MaxStaleness
	if r.LastContact() <= limit {
		return nil
	}
	return &authz.Error{
		Reason:  apierr.NodeStale,
		Fix:     "ask the cluster, or try again later",
		Message: fmt.Sprintf("the copy of this tenant has not been confirmed by the cluster for more than %v", limit),
	}
}

// Wait implements commitlog.Source. It blocks until the replica has applied rev.
//
// It returns store.ErrDropped if the replica is discarded, the error from RequireFresh if the replica becomes
// stale, and commitlog.ErrNoCluster as soon as the cluster is known to be unreachable.
func (r *Replica) Wait(ctx context.Context, rev uint64) error {
	return r.await(ctx, nil, func() bool { return r.store.Revision() >= rev })
}

// await blocks until isReached returns true or the done channel, which may be nil, is closed. It calls
// isReached again after each applied change. It returns the same errors as Wait.
func (r *Replica) await(ctx context.Context, done <-chan struct{}, isReached func() bool) error {
	if isReached() {
		return nil
	}

	defer work.Suspend(ctx).Resume(ctx)
	staleness := time.NewTimer(0)
	defer staleness.Stop()

	for {
		applied := *r.applied.Load()
		if isReached() {
			return nil
		}
		if err := r.RequireFresh(); err != nil {
			return err
		}
		isCutOff, changed := r.follower.cutOff()
		if isCutOff {
			return commitlog.ErrNoCluster
		}

		staleness.Reset(r.follower.config.MaxStaleness - r.LastContact())
		select {
		case <-applied:
		case <-changed:
		case <-staleness.C:
		case <-done:
			return nil
		case <-r.discarded:
			return store.ErrDropped
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// Clock implements commitlog.Source.
func (r *Replica) Clock() *clock.Clock { return r.clock }

// apply applies the changes of a revision. It ignores revisions that the replica already has.
func (r *Replica) apply(rev uint64, entry []byte) error {
	if rev <= r.store.Revision() {
		return nil
	}
	e, err := store.DecodeEntry(entry)
	if err != nil {
		return err
	}
	if horizon := r.advanceHorizon(rev); horizon > 0 {
		e.Commands = append(e.Commands, store.Command{Kind: store.KindHorizon, Horizon: horizon, FeatureLevel: r.store.FeatureLevel()})
		entry = e.Append(nil)
	}
	for i, out := range r.store.Apply(rev, entry) {
		if out.Code != store.OK {
			return fmt.Errorf("apply command %d of revision %d: outcome %d: %s", i, rev, out.Code, out.Detail)
		}
	}
	return nil
}

// advanceHorizon returns the oldest revision that must stay readable under the retention policy, or 0 if that
// has not changed. It is called just before rev is applied.
func (r *Replica) advanceHorizon(rev uint64) (oldest uint64) {
	now := time.Now()
	retention := r.Retention()
	if retention < 0 || now.Sub(r.marks[len(r.marks)-1].time) < markInterval {
		return 0
	}
	r.marks = append(r.marks, revisionTime{now, rev})
	for len(r.marks) > 1 && now.Sub(r.marks[1].time) >= retention {
		r.marks = r.marks[1:]
		oldest = r.marks[0].rev
	}
	return oldest
}

// notify wakes the requests that are blocked in Wait.
func (r *Replica) notify() {
	close(*r.applied.Swap(new(make(chan struct{}))))
}
