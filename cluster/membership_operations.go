package cluster

import (
	"context"
	"errors"
	"fmt"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/store"
)

// operate implements Node.Operate.
func (ms *membership) operate(ctx context.Context, o Operation) (string, error) {
	defer work.Suspend(ctx).Resume(ctx)
	var s leaderSearch
	for {
		changed := ms.transport.LeaderChange().Changed()
		leaderID, err := ms.operateOnce(ctx, o)
		if !errors.Is(err, ErrNotLeader) || errors.Is(err, ErrUnknownOutcome) || !ms.retry(ctx, &s, changed) {
			return leaderID, err
		}
	}
}

// operateOnce sends o to the leader that this node knows, without retrying.
func (ms *membership) operateOnce(ctx context.Context, o Operation) (string, error) {
	to := ms.route()
	if to.local {
		return ms.perform(ctx, o)
	}
	if to.addr == "" {
		return "", commitlog.NotProposed(ErrNotLeader)
	}
	peer := ms.leaderPeer(to)
	// Make sure that the leader is reachable first. If the operation itself failed in transit, its outcome
	// would be unknown.
	if _, err := peer.Info(ctx); err != nil {
		return "", commitlog.NotProposed(fmt.Errorf("%w: leader %s at %s: %s", ErrNotLeader, to.id, to.addr, err.Error()))
	}
	return peer.Operate(ctx, o)
}

// perform implements Service.Operate.
func (ms *membership) perform(ctx context.Context, operation Operation) (string, error) {
	if err := ms.lockMembership(ctx); err != nil {
		return "", err
	}
	defer ms.unlockMembership()

	ms.operation.Store(&operation)
	defer ms.operation.Store(nil)

	if operation.Kind == Transfer {
		return ms.transfer(ctx, operation.ID)
	}

	m, ok := ms.member(operation.ID)
	if !ok && operation.Kind == Remove {
		return "", ms.forget(operation.ID)
	}
	if !ok {
		return "", unknownNode(operation.ID)
	}

	if operation.ID == ms.cfg.NodeID && operation.Kind != Promote {
		// A leader does not remove or demote itself. It transfers leadership and lets the next leader perform
		// the operation.
		if err := ms.checkQuorumWithout(m, operation.Force); err != nil {
			return "", err
		}
		if _, err := ms.transfer(ctx, ""); err != nil {
			return "", err
		}
		return "", commitlog.NotProposed(ErrNotLeader) // the caller retries with the next leader
	}

	switch operation.Kind {
	case Remove:
		return "", ms.remove(m, operation.Force)
	case Promote:
		return "", ms.promote(ctx, m)
	case Demote:
		return "", ms.demote(m, operation.Force)
	}
	return "", fmt.Errorf("unknown operation %q", operation.Kind)
}

func unknownNode(id string) error {
	return &RejectedError{apierr.NodeNotFound, fmt.Sprintf("there is no member %q", id), "\"pemba cluster status\" shows the members"}
}

// voterContactTimeouts is how many heartbeat timeouts a voter may be silent and still
// count as available.
const voterContactTimeouts = 3

// checkQuorumWithout checks that the cluster can do without the given voter. The remaining reachable voters must form
// a majority. If force is true, it is enough that another voter exists.
//
// The check takes up to a second. It requests the status of every member, because a new leader does not know
// yet which members are down.
func (ms *membership) checkQuorumWithout(server raft.Server, force bool) error {
	if server.Suffrage != raft.Voter {
		return nil
	}

	remaining, reachable := 0, 0
	for _, v := range ms.statusesOf(ms.ctx, ms.transport.Voters()) {
		if v.ID == string(server.ID) {
			continue
		}
		remaining++
		if v.Problem == "" && ms.isReachable(raft.ServerID(v.ID), voterContactTimeouts*ms.cfg.HeartbeatTimeout) {
			reachable++
		}
	}

	switch {
	case remaining == 0:
		return &RejectedError{apierr.QuorumAtRisk, fmt.Sprintf("node %s is the last voter", server.ID), "promote or add another node first"}
	case reachable < remaining/2+1 && !force:
		return &RejectedError{apierr.QuorumAtRisk,
			fmt.Sprintf("without node %s, only %d of %d voters are reachable, which is not a majority", server.ID, reachable, remaining),
			"restart the others first, or use --force"}
	}
	return nil
}

// remove removes the given member in three steps:
//  1. Mark its record as removed, so that it cannot rejoin between the next two steps.
//  2. Take it out of Raft's configuration.
//  3. Ban its disk from joining again.
func (ms *membership) remove(server raft.Server, force bool) error {
	if err := ms.checkQuorumWithout(server, force); err != nil {
		return err
	}
	r, _, err := ms.memberRecord(string(server.ID))
	if err != nil {
		return err
	}
	r.Addr = string(server.Address)
	r.Removed = true
	if err := ms.setMember(string(server.ID), &r); err != nil {
		return err
	}
	ms.log.Info("removing a member", "id", server.ID, "addr", server.Address)
	if err := ms.awaitChange(ms.raft.RemoveServer(server.ID, 0, 0)); err != nil {
		return err
	}
	return ms.noteRemoved(string(server.ID), r)
}

// noteRemoved is the last step of a removal: it frees the member's ID and bans its disk. It also makes all
// replicas reload their data, because they may have copied corrupt data from the member.
func (ms *membership) noteRemoved(id string, r record) error {
	e := recordEdit{membership: ms}
	e.set(memberKey+id, nil)
	e.set(store.RemovalRecord, []byte(id+" "+r.Disk))
	if r.Disk != "" {
		e.set(removedKey+r.Disk, []byte(id))
	}
	return e.commit()
}

// forget removes a node that has a member record but is not in Raft's configuration. Either the node was
// accepted and never joined, or an earlier leader did not finish removing it.
func (ms *membership) forget(id string) error {
	r, found, err := ms.memberRecord(id)
	if err != nil {
		return err
	}
	if !found {
		return unknownNode(id)
	}
	return ms.noteRemoved(id, r)
}

// promote makes server a voter. The member must have caught up first; until then it would not take part in
// elections.
func (ms *membership) promote(ctx context.Context, server raft.Server) error {
	if server.Suffrage == raft.Voter {
		return nil
	}
	st, err := ms.peer(server).Status(ctx)
	if err != nil || !st.Ready || st.Applied+promotionLag < ms.store.Revision() {
		return &RejectedError{apierr.NodeNotCaughtUp, fmt.Sprintf("node %s has not caught up", server.ID),
			"wait until it has; \"pemba cluster status\" shows the progress"}
	}
	if err := ms.setVoter(string(server.ID), true); err != nil {
		return err
	}
	return ms.awaitChange(ms.raft.AddVoter(server.ID, server.Address, 0, 0))
}

// demote makes server a nonvoter. See checkQuorumWithout for the force argument.
func (ms *membership) demote(server raft.Server, force bool) error {
	if server.Suffrage != raft.Voter {
		return nil
	}
	if err := ms.checkQuorumWithout(server, force); err != nil {
		return err
	}
	if err := ms.setVoter(string(server.ID), false); err != nil {
		return err
	}
	return ms.awaitChange(ms.raft.DemoteVoter(server.ID, 0, 0))
}

// setVoter updates a member's record to say whether the member should be a voter. It does nothing if there is
// no record.
func (ms *membership) setVoter(id string, voter bool) error {
	r, found, err := ms.memberRecord(id)
	if err != nil || !found || r.Voter == voter {
		return err
	}
	r.Voter = voter
	return ms.setMember(id, &r)
}

// transfer transfers leadership, waits for the new leader and returns its ID.
func (ms *membership) transfer(ctx context.Context, to string) (string, error) {
	if to == ms.cfg.NodeID {
		return to, nil
	}

	term := ms.raft.CurrentTerm()
	if err := ms.leadership.transferLeadership(to); err != nil {
		return "", err
	}

	ctx, cancel := context.WithTimeout(ctx, searchTimeouts*ms.cfg.ElectionTimeout)
	defer cancel()
	for {
		changed := ms.transport.LeaderChange().Changed()
		switch id, _ := ms.transport.Leader(); {
		case id != "" && id != ms.cfg.NodeID:
			return id, nil
		case ms.IsLeader() && ms.raft.CurrentTerm() > term:
			return "", commitlog.UnknownOutcome(errors.New("transfer leadership: the other node lost the election, and this node is the leader again"))
		}

		select {
		case <-changed:
		case <-ctx.Done():
			return "", commitlog.UnknownOutcome(context.Cause(ctx))
		case <-ms.ctx.Done():
			return "", commitlog.UnknownOutcome(ErrClosed)
		}
	}
}
