package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/cluster/member"
	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/store"
)

// TakeSnapshots makes the members that r selects replace their snapshot and log by new files, one
// member after the other. It may be called on any member, and returns a result for each selected
// one, ordered by ID. The error is a *RefusedError if there is no such member.
func (n *Node) TakeSnapshots(ctx context.Context, r member.SnapshotRequest) ([]member.SnapshotResult, error) {
	defer work.Suspend(ctx).Resume(ctx)
	members := slices.SortedFunc(slices.Values(n.members()), func(a, b raft.Server) int { return strings.Compare(string(a.ID), string(b.ID)) })
	members = slices.DeleteFunc(members, func(m raft.Server) bool { return !r.All && string(m.ID) != r.ID })
	if len(members) == 0 {
		return nil, unknownNode(r.ID)
	}
	var results []member.SnapshotResult
	for _, m := range members {
		index, err := n.takeSnapshotOn(ctx, m, r.Force)
		result := member.SnapshotResult{ID: string(m.ID), Index: index}
		if err != nil {
			result.Problem = problemText(err)
		}
		results = append(results, result)
	}
	return results, nil
}

func (n *Node) takeSnapshotOn(ctx context.Context, m raft.Server, force bool) (index uint64, err error) {
	switch {
	case string(m.ID) == n.cfg.NodeID:
		return (&Service{n}).TakeSnapshot(ctx, force)
	case !n.hasPeers():
		return 0, errors.New("this node has no port for other nodes")
	}
	// A snapshot may take long, so first make sure that the member answers.
	statusCtx, cancel := context.WithTimeout(ctx, infoTimeout)
	defer cancel()
	if _, err := n.peer(m).Status(statusCtx); err != nil {
		return 0, err
	}
	return n.peer(m).TakeSnapshot(ctx, force)
}

// TakeSnapshot verifies this node's memory, and replaces its snapshot and log by new files. It returns
// the last log index that the snapshot covers. force has the same meaning as in member.SnapshotRequest.
// The error is a *RefusedError. If ctx ends after the verification, the files are still replaced.
func (s *Service) TakeSnapshot(ctx context.Context, force bool) (index uint64, err error) {
	n := s.node
	n.restoreIdentity()
	err = n.replaceFiles(ctx, force)
	if err == nil {
		index, err = n.disk.snaps.newest()
	}
	if err != nil && !errors.As(err, new(*RefusedError)) {
		return 0, &RefusedError{apierr.OperationRefused, err.Error(), fmt.Sprintf("see the log of node %s, and try again", n.cfg.NodeID)}
	}
	return index, err
}

// verifyMemory runs a round of hashes, and returns nil if a majority of the voters has confirmed this
// node's state. If force is true, it is enough that the state is consistent and no voter contradicts.
func (n *Node) verifyMemory(ctx context.Context, force bool) error {
	own, t, roundErr := n.compareState(ctx)
	agreed, hasMajority := t.majority()
	isDisputed := slices.ContainsFunc(n.alarms.Active(), func(a member.Alarm) bool { return a.Cause == member.AlarmNoAgreement })
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case n.isIsolated() || len(t.contradicting(own)) > 0 && agreed != own:
		return n.wrongMemoryError()
	case hasMajority && agreed == own:
		return nil
	case hasMajority:
		return &RefusedError{apierr.NotCaughtUp, fmt.Sprintf("node %s has not compared its data: %v", n.cfg.NodeID, roundErr), "try again when it has caught up"}
	case isDisputed:
		return n.wrongMemoryError()
	case !force:
		return &RefusedError{apierr.Quorum, fmt.Sprintf("no majority has confirmed the data of node %s", n.cfg.NodeID),
			fmt.Sprintf(`start the voters that are down; if they are lost, run "pemba cluster snapshot %s --force"`, n.cfg.NodeID)}
	}
	discards := n.store.Discards()
	_, err := n.hashCapture(ctx, n.store.Capture())
	if errors.Is(err, store.ErrDamaged) {
		n.isolate(discards, divergence{Detail: fmt.Sprintf("Before a snapshot, %s.", problemText(err))})
		return n.wrongMemoryError()
	}
	return err
}

func (n *Node) wrongMemoryError() error {
	return &RefusedError{apierr.OperationRefused, fmt.Sprintf("the data of node %s is damaged or differs from that of other voters", n.cfg.NodeID),
		`see its alarm in "pemba cluster status"`}
}

// compareState runs a round of hashes, and waits until this node has acted on its result. It returns
// this node's hash and those of the voters. The error says why own is missing, and t is valid even then.
func (n *Node) compareState(ctx context.Context) (own StateHash, t tally, err error) {
	// Without a majority, the round's marker is never committed.
	startCtx, cancel := context.WithTimeout(ctx, searchTimeouts*n.cfg.ElectionTimeout)
	defer cancel()
	marker, _, err := n.startRound(startCtx, n.members())
	if err != nil {
		return StateHash{}, tally{}, err
	}
	report, err := (&Service{n}).Hash(ctx, HashRequest{Marker: marker, AfterVerdict: true})
	if err == nil && report.Problem != "" {
		err = errors.New(report.Problem)
	}
	return report.Hash, n.pollVoters(ctx, marker), err
}
