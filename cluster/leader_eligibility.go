package cluster

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/internal/wait"
)

// leadership decides whether this node should be the leader, and transfers leadership if it should not.
//
// When a component finds the node unhealthy, it calls the restrict method, and later the lift method with the
// same cause. Neither method blocks, so they may be called from Raft's goroutines and before Raft starts.
//
// A restricted node transfers leadership, leaves elections to other nodes, and rejects incoming transfers. It
// still votes and stores entries. It leads only if no other voter can, because an unhealthy leader is better
// than none.
//
// A transfer takes time. Callers must not rely on a restriction to prevent wrong results or the spread of
// corruption.
type leadership struct {
	*core
	// needsSnapshot is set when a corrupt file is found. If no other voter takes over, this node's memory may
	// hold the only copy of the data.
	needsSnapshot atomic.Bool

	mu sync.Mutex
	// reasons holds the causes that keep the node from leading. Guarded by mu.
	reasons map[commitlog.Cause]bool
	// restricted is notified when a restriction is added.
	restricted wait.Signal
}

// lastResortTimeouts is how many election timeouts an unhealthy node waits for another node to become the
// leader before it campaigns itself.
const lastResortTimeouts = 3

// restrict keeps this node from being the leader until ld.lift is called with the same cause. It is
// idempotent.
func (ld *leadership) restrict(cause commitlog.Cause) {
	ld.mu.Lock()
	defer ld.mu.Unlock()
	if ld.reasons[cause] {
		return
	}
	if ld.reasons == nil {
		ld.reasons = map[commitlog.Cause]bool{}
	}
	ld.reasons[cause] = true
	ld.restricted.Notify()
}

// lift removes the restriction with the given cause, if there is one.
func (ld *leadership) lift(cause commitlog.Cause) {
	ld.mu.Lock()
	defer ld.mu.Unlock()
	delete(ld.reasons, cause)
}

// isRestricted reports whether there is a reason why this node should not lead.
func (ld *leadership) isRestricted() bool {
	ld.mu.Lock()
	defer ld.mu.Unlock()
	return len(ld.reasons) > 0
}

// mayCampaign reports whether this node may start an election now.
func (ld *leadership) mayCampaign() bool {
	return ld.Err() == nil && (!ld.isRestricted() || time.Since(ld.raft.LastContact()) >= lastResortTimeouts*ld.cfg.ElectionTimeout)
}

// maxTransferBacklog limits how far behind a node may be when it accepts a leadership transfer. It counts
// entries that are committed but not yet applied. A new leader accepts no writes until it has applied them.
const maxTransferBacklog = 2048

// mayTakeOver reports whether this node accepts a leadership transfer. It returns false while the node is
// unhealthy or is replaying a long log.
func (ld *leadership) mayTakeOver() bool {
	return !ld.isRestricted() && ld.CommittedCommand() <= ld.store.Revision()+maxTransferBacklog
}

// enforceEligibility runs until the node stops. It gives up leadership while the node should not lead.
func (ld *leadership) enforceEligibility() {
	ctx := ld.ctx
	for {
		restricted := ld.restricted.Changed()
		leaderChanged := ld.transport.LeaderChange().Changed()

		var retry <-chan time.Time
		if ld.IsLeader() && ld.isRestricted() {
			if ld.isSoleVoter() || !ld.resign(ctx) {
				ld.saveIfCorrupt()
			}
			retry = time.After(ld.cfg.ElectionTimeout)
		}

		select {
		case <-restricted:
		case <-leaderChanged:
		case <-retry:
		case <-ld.ctx.Done():
			return
		}
	}
}

// resign transfers leadership to a healthy voter. It reports whether the node has given up leadership.
func (ld *leadership) resign(ctx context.Context) bool {
	if ld.isDiskHanging() {
		return false // Raft is blocked on the disk; see requestTakeover
	}
	withSpace, full := ld.readyTransferTargets(ctx)
	return ld.handOverToAny(append(withSpace, full...), "this node is unhealthy")
}

// saveIfCorrupt takes a snapshot if a corrupt file has been found. It is called when no other voter can take
// over from this leader. In that case, the only intact copy of the data may be in this node's memory.
func (ld *leadership) saveIfCorrupt() {
	if !ld.needsSnapshot.Swap(false) {
		return
	}
	if err := ld.Snapshot(); err != nil && !ld.isStopping() {
		ld.log.Error("failed to take a snapshot after detecting corruption", "err", err)
		ld.needsSnapshot.Store(true)
	}
}
