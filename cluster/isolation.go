package cluster

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/pemba-authz/pemba/cluster/member"
)

// A divergence says why a node's state cannot be trusted. It is in node.json until the node is repaired,
// because the node's snapshots may hold the damage, too.
type divergence struct {
	// Detail describes the finding in whole sentences.
	Detail string `json:"detail"`
	// IsOutvoted says that a majority had another hash. Otherwise the state contradicted itself.
	IsOutvoted bool `json:"outvoted,omitempty"`
}

// isolation is the state of a node that has diverged. An isolated node takes part in Raft as a follower,
// but it answers no requests, accepts no writes, and makes and sends no snapshots. See DIVERGENCE.md.
type isolation struct {
	// isActive is true from the finding until the end of the repair.
	isActive atomic.Bool
	// count is the number of isolations since the node was started.
	count atomic.Uint64
	// changed is notified when isActive has changed.
	changed signal

	// mu serializes the beginning and the end of an isolation.
	mu sync.Mutex
	// cause is the reason for the latest isolation. Guarded by mu.
	cause divergence
}

var errRecoverDiverged = errors.New("the data of this node has diverged and may be wrong; recover another member or restore a backup; " +
	"to use it nevertheless, remove the entries \"diverged\" and \"checksum\" from node.json")

func (n *Node) isIsolated() bool { return n.isolation.isActive.Load() }

// isolate takes the node out of service and discards its state, which repairDivergence then replaces.
// discards is the value that Store.Discards had before the state was examined. If it has changed, the
// finding is about a state that is already gone, and isolate does nothing.
func (n *Node) isolate(discards uint64, cause divergence) {
	i := &n.isolation
	i.mu.Lock()
	defer i.mu.Unlock()
	if n.isIsolated() || n.store.Discards() != discards {
		return
	}
	i.cause = cause
	i.isActive.Store(true)
	i.count.Add(1)
	n.eligibility.restrict(member.AlarmDiverged, neverLead)
	n.gate.close(func() { n.store.Discard(systemTenant) })
	n.hashRounds.cancelAll(ErrDiverged)
	n.alarms.Raise(member.AlarmDiverged, cause.Detail+" The node answers no requests until it has replaced its data. Check the memory of its machine.")
	n.alarms.Clear(member.AlarmNoAgreement)
	// If the write fails, the node fails.
	_ = n.failOnIdentityError(n.disk.identity.change(func(id *identity) error {
		if id.Diverged == nil {
			id.Diverged = &cause
		}
		return nil
	}))
	i.changed.notify()
}

// resumeIsolation isolates a starting node whose repair was interrupted.
func (n *Node) resumeIsolation() {
	if cause := n.disk.identity.get().Diverged; cause != nil {
		n.isolate(n.store.Discards(), *cause)
	}
}

// endIsolation returns the node to service.
func (n *Node) endIsolation() error {
	i := &n.isolation
	i.mu.Lock()
	defer i.mu.Unlock()
	err := n.failOnIdentityError(n.disk.identity.change(func(id *identity) error {
		id.Diverged = nil
		return nil
	}))
	if err != nil {
		return err
	}
	n.alarms.Clear(member.AlarmDiverged)
	n.eligibility.lift(member.AlarmDiverged)
	i.isActive.Store(false)
	i.changed.notify()
	return nil
}

// latestCause returns the reason for the latest isolation.
func (i *isolation) latestCause() divergence {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.cause
}

// awaitIsolation waits until the node's isolation is active or not, as wanted. It returns false if the
// node stops or cancel is closed first.
func (n *Node) awaitIsolation(wanted bool, cancel <-chan struct{}) bool {
	for {
		changed := n.isolation.changed.changed()
		if n.isIsolated() == wanted {
			return true
		}
		select {
		case <-changed:
		case <-cancel:
			return false
		case <-n.stop:
			return false
		}
	}
}

// refuseIfIsolated returns ErrDiverged while the node is isolated.
func (n *Node) refuseIfIsolated() error {
	if n.isIsolated() {
		return ErrDiverged
	}
	return nil
}

// admitWhileIsolated returns an error unless an isolated node may propose a command for the tenant. It
// may only forward the cluster's own records to another leader, because its repair needs them.
func (n *Node) admitWhileIsolated(tenant string) error {
	switch {
	case tenant != systemTenant:
		return ErrDiverged
	case n.IsLeader():
		return fmt.Errorf("%w: %w", ErrNotLeader, ErrDiverged)
	}
	return nil
}
