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

// leaderView is what the transport knows about the leader beyond Raft's own view.
type leaderView struct {
	// change is notified when the known leader or this node's own role changes.
	change wait.Signal
	// lastHeartbeat is the sender of the heartbeat with the highest term, or nil if there has been none.
	lastHeartbeat atomic.Pointer[announcement]
	// isDiskSlow says that Raft's own view may be out of date, because it waits for the disk.
	isDiskSlow atomic.Bool
}

// LeaderChange is notified when the known leader changes. The node also notifies it when its own role has changed.
func (t *Transport) LeaderChange() *wait.Signal { return &t.leader.change }

// SetDiskSlow says whether Raft may wait for the disk for long. While it does, heartbeats tell who leads.
func (t *Transport) SetDiskSlow(isSlow bool) {
	if t.leader.isDiskSlow.Swap(isSlow) != isSlow {
		t.leader.change.Notify()
	}
}

// noteLeader records the sender of a heartbeat if its term is the highest so far. Only receive calls it.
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

// announcedLeader returns a leader that has sent heartbeats, but of which Raft may not know because
// it waits for a slow disk. Raft may even believe that this node still leads. ok is false if Raft's
// own view is current.
func (t *Transport) announcedLeader() (leader announcement, ok bool) {
	if !t.leader.isDiskSlow.Load() {
		return announcement{}, false
	}
	last := t.leader.lastHeartbeat.Load()
	if last == nil || last.term <= t.failover.lostTerm.Load() {
		return announcement{}, false
	}
	// After Raft has stored the new term, it may still have to store its vote.
	term := t.raft.CurrentTerm()
	return *last, last.term > term || last.term == term && t.disk.Times().IsWriting
}

// Leader returns the ID and node port of the leader, or empty strings if this node knows of none.
func (t *Transport) Leader() (id, addr string) {
	if announced, ok := t.announcedLeader(); ok {
		return announced.id, announced.addr
	}
	a, i := t.raft.LeaderWithID()
	return string(i), string(a)
}

// State returns this node's role. A leader whose successor has announced itself counts as a follower.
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

// Await returns the error of a future of this leader's Raft. It gives up if another node has taken over while Raft
// waits for the disk, so that later commands can be forwarded to that node.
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

// ProposalError converts Raft's error for a command or a change of the members. The result wraps
// commitlog.ErrNotProposed only if Raft has refused the entry before it reached the log.
func ProposalError(err error) error {
	switch {
	case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrLeadershipTransferInProgress):
		return fmt.Errorf("%w: %w: %w", commitlog.ErrNotProposed, commitlog.ErrNotLeader, err)
	case errors.Is(err, raft.ErrEnqueueTimeout):
		return fmt.Errorf("%w: %w: %w", commitlog.ErrNotProposed, commitlog.ErrOverloaded, err)
	}
	return fmt.Errorf("%w: %w", commitlog.ErrUnknownOutcome, err)
}
