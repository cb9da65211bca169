package follower

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/proto/consistencytoken"
	"github.com/pemba-authz/pemba/store"
)

// aheadWait is how long CheckAhead waits for a revision before it asks the cluster whether that revision exists.
const aheadWait = 50 * time.Millisecond

// readIndexes batches the read index requests of concurrent callers, so that at most one request is in
// flight.
//
// A caller never joins the request in flight. That request was sent before the caller arrived, so it could
// miss a write that the caller must see.
type readIndexes struct {
	// wanted wakes the sending goroutine when a request is pending. Its capacity is 1.
	wanted chan struct{}

	mu sync.Mutex
	// next is the pending request, which has not been sent yet. It is nil if no caller is waiting. Guarded by
	// mu.
	next *readIndex
}

// A readIndex is a request for the cluster's read index, shared by several callers. Its done channel is
// closed when the result is available.
type readIndex struct {
	done chan struct{}
	latest
	err error
}

// A latest value holds the cluster's newest revision and current time, as confirmed by a node.
type latest struct {
	position consistencytoken.Position
	time     serverTime
}

// join returns the pending read index request, creating one if necessary.
func (r *readIndexes) join() *readIndex {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.next == nil {
		r.next = &readIndex{done: make(chan struct{})}
		// This cannot block, because the sending goroutine empties r.wanted before it clears r.next.
		r.wanted <- struct{}{}
	}
	return r.next
}

// send calls fetch for each pending request, one at a time, until ctx ends.
func (r *readIndexes) send(ctx context.Context, fetch func(context.Context) (latest, error)) {
	for {
		select {
		case <-r.wanted:
		case <-ctx.Done():
			return
		}
		r.mu.Lock()
		request := r.next
		r.next = nil
		r.mu.Unlock()
		request.latest, request.err = fetch(ctx)
		close(request.done)
	}
}

// fetchReadIndex gets the read index from the cluster. It tries each node only once, so that callers learn
// quickly if the cluster is down.
func (f *Follower) fetchReadIndex(ctx context.Context) (latest, error) {
	token, now, err := client.InternalOf(f.failFast).ReadIndex(ctx, f.config.Tenant)
	if err != nil {
		return latest{}, err
	}
	position, err := consistencytoken.Parse(token)
	return latest{position, serverTime{now.UnixNano(), time.Now()}}, err
}

// ReadIndex waits until the replica has every write that was acknowledged before the call, and returns a
// revision that includes those writes. It also advances the replica's clock, so that expirations on the
// cluster take effect locally.
//
// An error wraps commitlog.ErrNoCluster, or is one of the errors that Wait returns.
func (r *Replica) ReadIndex(ctx context.Context) (uint64, error) {
	request := r.follower.readIndexes.join()
	if err := r.await(ctx, request.done, func() bool { return false }); err != nil {
		return 0, err
	}
	p, err := r.positionOf(request)
	if err != nil {
		return 0, err
	}
	// Callers can get here out of order, so never replace a newer clock reading with an older one.
	for known := r.confirmed.Load(); known == nil || known.receivedAt.Before(request.time.receivedAt); known = r.confirmed.Load() {
		r.confirmed.CompareAndSwap(known, &request.time)
	}
	// Comparing revision numbers is not enough, because the cluster may have lost writes and reused their
	// revisions.
	return p.Revision, r.await(ctx, nil, func() bool { return r.store.Contains(p.Cluster, p.Incarnation, p.Revision) })
}

// positionOf returns the position from a finished read index request. If the position belongs to another
// cluster or to a recreated tenant, the replica is obsolete, and positionOf returns store.ErrDropped.
func (r *Replica) positionOf(request *readIndex) (consistencytoken.Position, error) {
	p := request.position
	if request.err != nil {
		// Do not wrap the cause, so that a timeout of the shared request is not mistaken for the caller's own
		// timeout.
		return p, fmt.Errorf("%w: %s", commitlog.ErrNoCluster, request.err.Error())
	}
	cluster, _ := r.store.Identity()
	if tenant, _ := r.store.Tenant(r.follower.config.Tenant); p.Cluster != cluster || p.Tenant != tenant.Incarnation {
		return p, store.ErrDropped
	}
	return p, nil
}

// CheckAhead returns commitlog.ErrFuture if the cluster has not committed the given revision. It can also
// return the same errors as Wait.
//
// If the cluster does not respond, CheckAhead returns nil. The caller's next call to Wait reports the outage.
func (r *Replica) CheckAhead(ctx context.Context, rev uint64) error {
	hasRevision := func() bool { return r.store.Revision() >= rev }
	// Wait briefly before asking the cluster, because the revision is almost always about to arrive.
	waited, cancel := context.WithTimeout(context.Background(), aheadWait)
	defer cancel()
	if err := r.await(ctx, waited.Done(), hasRevision); err != nil || hasRevision() {
		return err
	}
	request := r.follower.readIndexes.join()
	if err := r.await(ctx, request.done, hasRevision); err != nil || hasRevision() {
		return err
	}
	switch p, err := r.positionOf(request); {
	case errors.Is(err, commitlog.ErrNoCluster):
		return nil
	case err != nil:
		return err
	case p.Revision < rev:
		return commitlog.ErrFuture
	}
	return nil
}
