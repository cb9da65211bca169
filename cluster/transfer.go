package cluster

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/internal/apierr"
)

// transferState works around a bug in the leadership transfers of hashicorp/raft v1.7.3.
//
// A transfer that times out while its target lags can leave a message in a channel of capacity 1.
// If the node loses leadership during a second transfer to that target in the same term, the second
// transfer blocks forever on the channel. When the node leads again, it refuses all writes, because
// it believes that a transfer is in progress.
//
// So a node runs one transfer at a time, always names the target, and does not retry a target that
// has failed in the same term.
type transferState struct {
	// mu guards the fields below.
	mu sync.Mutex
	// busy says that a transfer is in progress.
	busy bool
	// failed holds, for each target, the node's term right after the last failed transfer to it.
	failed map[raft.ServerID]uint64
}

// begin marks a transfer as in progress. It returns false if there already is one.
func (s *transferState) begin() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.busy {
		return false
	}
	s.busy = true
	return true
}

func (s *transferState) end() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.busy = false
}

func (s *transferState) hasFailed(id raft.ServerID, term uint64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	failedTerm, ok := s.failed[id]
	return ok && failedTerm == term
}

// noteFailure records that a transfer to id has failed in term or earlier.
func (s *transferState) noteFailure(id raft.ServerID, term uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.failed == nil {
		s.failed = map[raft.ServerID]uint64{}
	}
	s.failed[id] = term
}

// transferLeadership transfers leadership to the voter to, or to the most up-to-date
// voter that answers if to is "". It returns once this node no longer leads.
// All transfers must go through it. It takes at most three election timeouts.
func (n *Node) transferLeadership(to string) error {
	if !n.transfers.begin() {
		return transferInProgressError()
	}
	defer n.transfers.end()
	target, err := n.successor(to)
	if err != nil {
		return err
	}
	err = n.transferTo(target)
	var unhealthy []raft.ServerID
	for to == "" && isRefusedAsIneligible(err) {
		unhealthy = append(unhealthy, target.ID)
		next, noneLeft := n.bestSuccessor(unhealthy...)
		if noneLeft != nil {
			break
		}
		target = next
		err = n.transferTo(target)
	}
	switch {
	case err == nil:
		return nil
	case isRefusedAsIneligible(err):
		return &RefusedError{apierr.NodeUnhealthy, fmt.Sprintf("node %s must not lead for now, because it has an alarm or still replays its log", target.ID),
			"choose another node; \"pemba cluster status\" shows the alarms"}
	case errors.Is(err, raft.ErrNotLeader):
		return notProposed(fmt.Errorf("%w: %w", ErrNotLeader, err))
	case isTransferring(err):
		return transferInProgressError()
	case !isHarmless(err):
		// Reading the term afterwards is safe: it is not lower than that of the
		// transfer.
		n.transfers.noteFailure(target.ID, n.raft.CurrentTerm())
	}
	return unknownOutcome(fmt.Errorf("transfer leadership to node %s: %w", target.ID, err))
}

// transferTo starts a transfer. It retries for up to an election timeout,
// because Raft reports the end of a transfer slightly before it accepts the
// next one.
func (n *Node) transferTo(target raft.Server) error {
	began := time.Now()
	for {
		err := n.raft.LeadershipTransferToServer(target.ID, target.Address).Error()
		if !isTransferring(err) || time.Since(began) > n.cfg.ElectionTimeout {
			return err
		}
		select {
		case <-time.After(transferRetryInterval):
		case <-n.stop:
			return err
		}
	}
}

// requestCampaign asks the voter m to start an election at once, without Raft's main loop. Unlike a
// transfer, it does not stop writes or bring m up to date first, so another voter may win.
func (n *Node) requestCampaign(m raft.Server) error {
	request := &raft.TimeoutNowRequest{RPCHeader: n.rpcHeader()}
	return retryOnStaleConn(func() error { return n.transport.TimeoutNow(m.ID, m.Address, request, new(raft.TimeoutNowResponse)) })
}

// isTransferring reports whether Raft has refused a transfer because it is busy with another one.
func isTransferring(err error) bool {
	return errors.Is(err, raft.ErrLeadershipTransferInProgress) || errors.Is(err, raft.ErrEnqueueTimeout)
}

// isHarmless reports whether a transfer that failed with err cannot have triggered the bug that
// transferState describes, so that its target may be tried again. Unknown errors do not count as
// harmless.
func isHarmless(err error) bool {
	return strings.Contains(err.Error(), "failed to make TimeoutNow RPC")
}

// isRefusedAsIneligible reports whether the target of a transfer has answered with errIneligible.
// Raft passes that error on only as text.
func isRefusedAsIneligible(err error) bool {
	return err != nil && strings.Contains(err.Error(), errIneligible.Error())
}

func transferInProgressError() error {
	return &RefusedError{apierr.Transferring, "a transfer of leadership is already in progress", "wait a second and check who is the leader"}
}

// successor returns the member with the ID to, or the best successor if to is empty. It returns a
// *RefusedError if leadership cannot be transferred to that member.
func (n *Node) successor(to string) (raft.Server, error) {
	if to == "" {
		return n.bestSuccessor()
	}
	m, ok := n.member(to)
	switch {
	case !ok:
		return m, unknownNode(to)
	case m.Suffrage != raft.Voter:
		return m, &RefusedError{apierr.NotAVoter, fmt.Sprintf("node %s is not a voter", to), "promote it first"}
	case !n.isReachable(m.ID, voterContactTimeouts*n.cfg.HeartbeatTimeout):
		return m, &RefusedError{apierr.Silent, fmt.Sprintf("node %s does not answer", to), "choose another one"}
	case n.hasFailedTransfer(m):
		return m, &RefusedError{apierr.HeirFailed, fmt.Sprintf("an earlier transfer of leadership to node %s failed", to),
			"choose another node, or restart the leader to try again"}
	}
	return m, nil
}

// bestSuccessor returns the most up-to-date voter that answers and is not excluded.
func (n *Node) bestSuccessor(excluded ...raft.ServerID) (raft.Server, error) {
	var best raft.Server
	if len(n.voters()) < 2 {
		return best, &RefusedError{apierr.LastVoter, fmt.Sprintf("node %s is the only voter", n.cfg.NodeID), "promote or add another node first"}
	}
	hasFailed := false
	for _, m := range n.members() {
		switch {
		case m.Suffrage != raft.Voter, string(m.ID) == n.cfg.NodeID, slices.Contains(excluded, m.ID), !n.isReachable(m.ID, n.cfg.HeartbeatTimeout):
			// The member cannot take over.
		case n.hasFailedTransfer(m):
			hasFailed = true
		case best.ID == "" || n.transport.followers.isAhead(m.ID, best.ID):
			best = m
		}
	}
	switch {
	case best.ID != "":
		return best, nil
	case hasFailed:
		return best, &RefusedError{apierr.HeirFailed, "earlier transfers of leadership to the reachable voters failed",
			"check whether they lag behind with \"pemba cluster status\", or restart the leader to try again"}
	}
	return best, &RefusedError{apierr.Silent, "no other voter is reachable", "restart one first"}
}

// hasFailedTransfer reports whether a transfer to m has failed in this term.
func (n *Node) hasFailedTransfer(m raft.Server) bool {
	return n.transfers.hasFailed(m.ID, n.raft.CurrentTerm())
}
