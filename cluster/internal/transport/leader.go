package transport

import (
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/internal/wait"
)

// announcement identifies the sender of a heartbeat.
type announcement struct {
	// id and addr are the leader's ID and node port.
	id, addr string
	term     uint64
}

// leaderView tracks the leader from its heartbeats, for the times when Raft is blocked on the disk and does
// not process them.
type leaderView struct {
	// change is notified when the known leader or this node's own role changes.
	change wait.Signal
	// lastHeartbeat identifies the leader with the highest term that has sent a heartbeat, or is nil.
	lastHeartbeat atomic.Pointer[announcement]
	// isDiskSlow is true while the disk is slow, so that Raft's view of the leader may be out of date.
	isDiskSlow atomic.Bool
}

// LeaderChange returns a signal that is notified when the known leader or this node's own role changes.
func (t *Transport) LeaderChange() *wait.Signal { return &t.leader.change }

// SetDiskSlow records whether the disk is slow enough to block Raft for a long time. While it is, the
// transport identifies the leader from heartbeats instead of relying on Raft.
func (t *Transport) SetDiskSlow(isSlow bool) {
	if t.leader.isDiskSlow.Swap(isSlow) != isSlow {
		t.leader.change.Notify()
	}
}

// noteLeader records the sender of a heartbeat if its term is the highest so far. It must be called only from
// Transport.receive.
func (t *Transport) noteLeader(r *raft.AppendEntriesRequest) {
	last := t.leader.lastHeartbeat.Load()
	if last != nil && last.term >= r.Term {
		return
	}
	t.leader.lastHeartbeat.Store(&announcement{id: string(r.ID), addr: string(t.DecodePeer(r.Addr)), term: r.Term})
	if t.leader.isDiskSlow.Load() {
		t.leader.change.Notify()
	}
}

// announcedLeader returns the leader according to recent heartbeats. It is needed while Raft is blocked on a
// slow disk and has not processed them; Raft may even believe that this node is still the leader. ok is false
// if Raft's own view is current.
func (t *Transport) announcedLeader() (leader announcement, ok bool) {
	if !t.leader.isDiskSlow.Load() {
		return announcement{}, false
	}
	last := t.leader.lastHeartbeat.Load()
	if last == nil || last.term <= t.failover.lostTerm.Load() {
		return announcement{}, false
	}
	// Raft may be blocked even if its term is current: it stores its vote after it stores the term.
	term := t.raft.CurrentTerm()
	return *last, last.term > term || (last.term == term && t.disk.Times().IsWriting)
}

// Leader returns the ID and node port of the leader, or empty strings if this node knows of none.
func (t *Transport) Leader() (id, addr string) {
	if announced, ok := t.announcedLeader(); ok {
		return announced.id, announced.addr
	}
	a, i := t.raft.LeaderWithID()
	return string(i), string(a)
}

// State returns this node's Raft role. A leader that has received a heartbeat from a newer leader counts as a
// follower.
func (t *Transport) State() raft.RaftState {
	if _, ok := t.announcedLeader(); ok {
		return raft.Follower
	}
	return t.raft.State()
}

// LeadsIn reports whether this node is the leader of term. Terms only increase, so a true result
// also means that the node has been in this term ever since it won the election.
func (t *Transport) LeadsIn(term uint64) bool {
	return t.State() == raft.Leader && t.raft.CurrentTerm() == term
}

// Await waits for a Raft operation on the leader to complete, and returns its error. If another node becomes
// the leader while Raft is blocked on the disk, Await gives up, so that later commands can be forwarded to
// the new leader.
func (t *Transport) Await(future raft.Future) error {
	done := make(chan error, 1)
	go func() { done <- future.Error() }() // ends when the disk responds
	for {
		changed := t.leader.change.Changed()
		if _, isReplaced := t.announcedLeader(); isReplaced {
			return raft.ErrLeadershipLost
		}
		select {
		case err := <-done:
			return err
		case <-changed:
		}
	}
}

// ProposalError converts an error that Raft has returned for a command or a membership change. The result
// wraps commitlog.ErrNotProposed if Raft rejected the entry before it reached the log, and
// commitlog.ErrUnknownOutcome otherwise.
func ProposalError(err error) error {
	switch {
	case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrLeadershipTransferInProgress):
		return fmt.Errorf("%w: %w: %w", commitlog.ErrNotProposed, commitlog.ErrNotLeader, err)
	case errors.Is(err, raft.ErrEnqueueTimeout):
		return fmt.Errorf("%w: %w: %w", commitlog.ErrNotProposed, commitlog.ErrOverloaded, err)
	}
	return fmt.Errorf("%w: %w", commitlog.ErrUnknownOutcome, err)
}
