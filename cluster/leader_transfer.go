package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/cluster/internal/transport"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// transferLeadership transfers leadership to the voter with the given ID. If the ID is empty, it picks the
// most up-to-date healthy voter. It returns once this node is no longer the leader.
func (ld *leadership) transferLeadership(to string) error {
	target, err := ld.transferTarget(to)
	if err != nil {
		return err
	}

	err = ld.transport.TransferLeadership(target)
	var unhealthy []raft.ServerID
	for to == "" && errors.Is(err, transport.ErrIneligible) {
		unhealthy = append(unhealthy, target.ID)
		next, noneLeft := ld.bestTransferTarget(unhealthy...)
		if noneLeft != nil {
			break
		}
		target = next
		err = ld.transport.TransferLeadership(target)
	}

	switch {
	case errors.Is(err, transport.ErrIneligible):
		return &RejectedError{apierr.LeadershipTransferFailed,
			fmt.Sprintf("node %s must not lead for now, because it has an alarm or still replays its log", target.ID),
			"choose another node; \"pemba cluster status\" shows the alarms"}
	case errors.Is(err, transport.ErrTransferring):
		return &RejectedError{apierr.LeadershipTransferFailed, err.Error(), "wait a moment and check which node is the leader"}
	}
	return err
}

// transferTarget returns the member with the given ID, or the best transfer target if the ID is empty. It
// returns a *RejectedError if leadership cannot be transferred to that member.
func (ld *leadership) transferTarget(to string) (raft.Server, error) {
	if to == "" {
		return ld.bestTransferTarget()
	}
	m, ok := ld.member(to)
	switch {
	case !ok:
		return m, unknownNode(to)
	case m.Suffrage != raft.Voter:
		return m, &RejectedError{apierr.LeadershipTransferFailed, fmt.Sprintf("node %s is not a voter", to), "promote it first"}
	case !ld.isReachable(m.ID, voterContactTimeouts*ld.cfg.HeartbeatTimeout):
		return m, &RejectedError{apierr.NodeUnreachable, fmt.Sprintf("node %s does not answer", to), "choose another one"}
	case ld.transport.HasFailedTransfer(m.ID):
		return m, &RejectedError{apierr.LeadershipTransferFailed, fmt.Sprintf("an earlier transfer of leadership to node %s failed", to),
			"choose another node, or restart the leader to try again"}
	}
	return m, nil
}

// bestTransferTarget returns the most up-to-date voter that is reachable and not excluded.
func (ld *leadership) bestTransferTarget(excluded ...raft.ServerID) (raft.Server, error) {
	var best raft.Server
	if len(ld.voters()) < 2 {
		return best, &RejectedError{apierr.QuorumAtRisk, fmt.Sprintf("node %s is the only voter", ld.cfg.NodeID), "promote or add another node first"}
	}

	hasFailed := false
	for _, m := range ld.transport.Members() {
		switch {
		case m.Suffrage != raft.Voter, string(m.ID) == ld.cfg.NodeID, slices.Contains(excluded, m.ID), !ld.isReachable(m.ID, ld.cfg.HeartbeatTimeout):
			// The member cannot take over.
		case ld.transport.HasFailedTransfer(m.ID):
			hasFailed = true
		case best.ID == "" || ld.transport.Followers.IsAhead(m.ID, best.ID):
			best = m
		}
	}

	switch {
	case best.ID != "":
		return best, nil
	case hasFailed:
		return best, &RejectedError{apierr.LeadershipTransferFailed, "earlier transfers of leadership to the reachable voters failed",
			"check whether they lag behind with \"pemba cluster status\", or restart the leader to try again"}
	}
	return best, &RejectedError{apierr.NodeUnreachable, "no other voter is reachable", "restart one first"}
}

// handOverToAny offers leadership to each target in turn, and logs the given reason. It reports whether this
// node has given up or lost leadership.
func (ld *leadership) handOverToAny(targets []raft.Server, why string) bool {
	term := ld.raft.CurrentTerm()
	for _, m := range targets {
		ld.log.Warn("transferring leadership", "to", m.ID, "why", why)
		var err error
		if ld.transport.HasFailedTransfer(m.ID) {
			// Retrying Raft's own transfer could trigger a bug; see transferState in package transport.
			err = ld.transport.RequestCampaign(m)
		} else {
			err = ld.transferLeadership(string(m.ID))
		}
		if err == nil || !ld.transport.LeadsIn(term) {
			return true
		}
		ld.log.Warn("failed to transfer leadership", "to", m.ID, "err", err)
	}
	return false
}

// readyTransferTargets returns the other voters that are reachable and ready. It returns two lists: voters
// with enough disk space, and voters without. Each list begins with the most up-to-date voter.
//
// After a failed transfer, the target is included only if it has all committed entries.
func (ld *leadership) readyTransferTargets(ctx context.Context) (withSpace, full []raft.Server) {
	voters := slices.DeleteFunc(ld.transport.Voters(), func(server raft.Server) bool {
		return string(server.ID) == ld.cfg.NodeID || !ld.isReachable(server.ID, ld.cfg.HeartbeatTimeout)
	})

	ctx, cancel := context.WithTimeout(ctx, ld.cfg.ElectionTimeout/4)
	defer cancel()
	committed := ld.raft.CommitIndex()
	statuses := ld.statusesOf(ctx, voters)
	slices.SortStableFunc(statuses, func(a, b NodeStatus) int { return cmp.Compare(b.LastLogIndex, a.LastLogIndex) })

	for _, s := range statuses {
		m, isMember := ld.member(s.ID)
		switch {
		case !isMember, !s.Ready, ld.transport.HasFailedTransfer(m.ID) && s.LastLogIndex < committed:
			// The voter cannot take over.
		case s.DiskFull:
			full = append(full, m)
		default:
			withSpace = append(withSpace, m)
		}
	}
	return withSpace, full
}

// transferIfFull transfers leadership if this leader's disk is too full for ordinary writes and another voter
// has enough space. It reports whether it did.
func (ld *leadership) transferIfFull(ctx context.Context) bool {
	if !ld.isDiskLow() {
		return false
	}
	withSpace, _ := ld.readyTransferTargets(ctx)
	return ld.handOverToAny(withSpace, "this node's disk is almost full")
}
