package cluster

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/internal/wait"
)

// This file confirms that a leader still leads, which is step 3 of a read index round. The comment
// at the top of read_index.go explains the protocol, and why it is safe.

// A TermReport states which Raft term a node was in when it made the report. A leader counts these reports to
// confirm that it is still the leader. The zero value confirms nothing.
type TermReport struct {
	NodeID string
	Term   uint64
}

// termReport returns this node's current term, or the zero value if the node may not vote.
func (c *core) termReport() TermReport {
	if !c.transport.MayConfirm() {
		return TermReport{}
	}
	return TermReport{NodeID: c.cfg.NodeID, Term: c.raft.CurrentTerm()}
}

// isMajority reports whether a majority of the voters satisfy the predicate.
func isMajority(voters []raft.ServerID, confirms func(raft.ServerID) bool) bool {
	count := 0
	for _, v := range voters {
		if confirms(v) {
			count++
		}
	}
	return count > len(voters)/2
}

// confirmWith is the fast path for a follower's read: it confirms this node's leadership without sending a
// message, and returns the read index. It succeeds if the caller reports the leader's term, and the caller
// and the leader together form a majority of the voters.
//
// The index is valid only for reads that began before the caller made its report, so it must not be shared
// with other reads.
func (rd *reader) confirmWith(caller TermReport) (rev uint64, ok bool) {
	t := rd.leaderTerm.Load()
	if t == nil || !t.isReady() || caller.Term != t.term {
		return 0, false
	}
	commit := rd.raft.CommitIndex()
	ok = isMajority(rd.voters(), func(v raft.ServerID) bool { return string(v) == rd.cfg.NodeID || string(v) == caller.NodeID })
	if !ok || !rd.transport.LeadsIn(t.term) {
		return 0, false
	}
	return rd.disk.Log.LastCommand(commit), true
}

// broadcastAfter is how long a read index round waits for the fastest followers before it contacts all
// voters.
const broadcastAfter = 5 * time.Millisecond

// awaitMajority confirms that this node is still the leader of term t. It returns nil once a majority of the
// voters has responded in that term. Only responses to requests sent after the call began are counted,
// including heartbeats. It gives up after a heartbeat timeout.
//
// To halve the number of messages, it first contacts only the followers that formed the previous majority.
func (rd *reader) awaitMajority(t *leaderTerm) error {
	followers := &rd.transport.Followers
	self := raft.ServerID(rd.cfg.NodeID)
	since := followers.Tick()
	if slices.Equal(rd.voters(), []raft.ServerID{self}) {
		return nil
	}

	timer := time.NewTimer(rd.cfg.HeartbeatTimeout)
	defer timer.Stop()
	broadcast := time.NewTimer(broadcastAfter)
	defer broadcast.Stop()

	for {
		acked := followers.Acked.Changed()
		voters := rd.voters()
		confirmed := followers.Confirmed(voters, since, t.term)
		if isMajority(voters, func(v raft.ServerID) bool { return v == self || slices.Contains(confirmed, v) }) {
			rd.quickVoters = confirmed[:min(len(confirmed), len(voters)/2)]
			return nil
		}

		rd.requestTerms(since, t.term)
		select {
		case <-acked:
		case <-broadcast.C:
			rd.quickVoters = nil
		case <-t.ended:
			return fmt.Errorf("verify leader: %w", ErrNotLeader)
		case <-timer.C:
			return fmt.Errorf("verify leader: no majority answers: %w", ErrNotLeader)
		case <-rd.ctx.Done():
			return ErrClosed
		}
	}
}

// requestTerms asks voters for their current term, in the background. It asks only the voters in
// rd.quickVoters, or all voters if that list is empty. It skips voters that have already responded to a
// request sent after the given logical time.
//
// Each voter has at most one pending request, so a slow or dead voter costs little. Without Config.Peers,
// requestTerms does nothing, and the caller must wait for the next heartbeats.
func (rd *reader) requestTerms(since, term uint64) {
	if !rd.hasPeers() {
		return
	}

	followers := &rd.transport.Followers
	quick := rd.quickVoters
	for _, m := range rd.transport.Members() {
		isOtherVoter := m.Suffrage == raft.Voter && string(m.ID) != rd.cfg.NodeID
		if !isOtherVoter || (len(quick) > 0 && !slices.Contains(quick, m.ID)) {
			continue
		}
		sent, ok := followers.BeginTermRequest(m.ID, since)
		if !ok {
			continue
		}

		rd.loops.Go(func() {
			defer followers.EndTermRequest(m.ID)
			ctx, cancel := context.WithTimeout(rd.ctx, rd.cfg.HeartbeatTimeout)
			defer cancel()
			if r, err := rd.peer(m).Term(ctx); err == nil && r.NodeID == string(m.ID) && r.Term == term {
				followers.NoteAck(m.ID, sent, term)
			} else {
				// Leave the request marked as pending during the backoff, so that the caller does not retry
				// immediately.
				wait.Sleep(ctx, maxBackoff)
			}
		})
	}
}
