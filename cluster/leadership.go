package cluster

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pemba-authz/pemba/cluster/internal/wait"
	"github.com/pemba-authz/pemba/commitlog"
)

// leadership decides whether this node should lead, and hands leadership over if it should not.
//
// Code that finds the node unhealthy calls restrict, and later lift with the same cause. Neither call blocks, so
// both may be made from Raft's goroutines and before Raft starts. While there is a reason, the node hands over
// leadership, starts no election and refuses transfers of leadership to it. It still votes and stores entries.
// A sole voter always leads.
//
// A handover takes time. So a restriction does not prevent wrong answers or the spread of damage: the
// caller must refuse those itself.
type leadership struct {
	*core
	// needsSnapshot says that a file was found damaged. If no other voter takes over, this node's memory may
	// hold the only copy of the data.
	needsSnapshot atomic.Bool

	mu sync.Mutex
	// reasons holds the restriction for each cause. Guarded by mu.
	reasons map[commitlog.AlarmCause]restriction
	// restricted is notified when a reason is added.
	restricted wait.Signal
}

// restriction says how strictly a node is kept from leading. Higher values are stricter.
type restriction int

const (
	// unrestricted means that the node may lead.
	unrestricted restriction = iota
	// leadAsLastResort means that the node is a better leader than none. It keeps leading until another
	// voter takes over, and campaigns if the cluster has had no leader for lastResortTimeouts.
	leadAsLastResort
	// neverLead means that the node steps down even if no other voter can take over.
	neverLead
)

// lastResortTimeouts is how many election timeouts a node with leadAsLastResort leaves to the others.
const lastResortTimeouts = 3

// restrict adds or replaces the reason with the given cause. Callers may repeat the call.
func (ld *leadership) restrict(cause commitlog.AlarmCause, r restriction) {
	ld.mu.Lock()
	defer ld.mu.Unlock()
	if ld.reasons[cause] == r {
		return
	}
	if ld.reasons == nil {
		ld.reasons = map[commitlog.AlarmCause]restriction{}
	}
	ld.reasons[cause] = r
	ld.restricted.Notify()
}

// lift removes the reason with the given cause, if there is one.
func (ld *leadership) lift(cause commitlog.AlarmCause) {
	ld.mu.Lock()
	defer ld.mu.Unlock()
	delete(ld.reasons, cause)
}

// strictest returns the strictest restriction of all reasons.
func (ld *leadership) strictest() restriction {
	ld.mu.Lock()
	defer ld.mu.Unlock()
	strictest := unrestricted
	for _, r := range ld.reasons {
		strictest = max(strictest, r)
	}
	return strictest
}

// mayCampaign reports whether this node may start an election now.
func (ld *leadership) mayCampaign() bool {
	if ld.Err() != nil {
		return false
	}
	switch ld.strictest() {
	case unrestricted:
		return true
	case leadAsLastResort:
		return time.Since(ld.raft.LastContact()) >= lastResortTimeouts*ld.cfg.ElectionTimeout
	default:
		return false
	}
}

// maxSuccessorBacklog is how many committed entries a node may still have to apply when leadership is
// transferred to it. A new leader accepts no writes until it has applied them.
const maxSuccessorBacklog = 2048

// mayTakeOver reports whether this node accepts a transfer of leadership. It does not while it replays a long log.
func (ld *leadership) mayTakeOver() bool {
	return ld.strictest() == unrestricted && ld.CommittedCommand() <= ld.store.Revision()+maxSuccessorBacklog
}

// enforceEligibility runs until the node stops. It gives up leadership while the node should not lead.
func (ld *leadership) enforceEligibility() {
	ctx := ld.ctx
	for {
		restricted := ld.restricted.Changed()
		leaderChanged := ld.transport.LeaderChange().Changed()
		var retry <-chan time.Time
		if ld.IsLeader() && ld.strictest() != unrestricted {
			if ld.isSoleVoter() || !ld.resign(ctx) {
				ld.saveIfDamaged()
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

// resign transfers leadership to a healthy voter. If none takes over and this node must never lead,
// it steps down. It reports whether the node has given up leadership.
func (ld *leadership) resign(ctx context.Context) bool {
	if ld.isDiskHanging() {
		return false // Raft cannot act now; see requestTakeover
	}
	term := ld.raft.CurrentTerm()
	withRoom, full := ld.readySuccessors(ctx)
	if ld.handOverToAny(append(withRoom, full...), "this node is unhealthy") {
		return true
	}
	if ld.strictest() != neverLead || !ld.transport.LeadsIn(term) {
		return false
	}
	ld.log.Warn("stepping down because this node is unhealthy, although no other voter has taken over")
	ld.transport.ForgetLeader(term)
	return true
}

// saveIfDamaged is called on a leader that no other voter has replaced. If a file is damaged, the memory
// may hold the only copy of the data, so the node takes a snapshot.
func (ld *leadership) saveIfDamaged() {
	if !ld.needsSnapshot.Swap(false) {
		return
	}
	if err := ld.Snapshot(); err != nil && !ld.isStopping() {
		ld.log.Error("save the state after damage was found", "err", err)
		ld.needsSnapshot.Store(true)
	}
}
