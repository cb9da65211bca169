package cluster

import (
	"errors"
	"fmt"

	"github.com/hashicorp/raft"
)

var errNoCluster = errors.New("this node does not belong to a cluster yet")

// admitMessage decides whether a message from another member is passed to Raft. It returns nil if
// so, and otherwise the reason for the refusal. This keeps a node that may have lost data from
// voting, a node with a full disk from accepting entries, and any node from storing damage.
func (n *Node) admitMessage(rpc raft.RPC) error {
	if err := n.Err(); err != nil {
		return failedBy(err)
	}
	switch voteStatus(n.voteStatus.Load()) {
	case superseded:
		return errSuperseded
	case unverified:
		if isElection(rpc) {
			return errUnverified
		}
	}
	id := n.disk.identity.get()
	if err := n.admitStage(id, rpc); err != nil {
		return err
	}
	if err := n.admitTransfer(rpc); err != nil {
		return err
	}
	if err := verifyRequest(rpc); err != nil {
		return err
	}
	n.noteRival(rpc)
	return n.admitEntries(rpc)
}

// admitStage returns an error if this node must not accept rpc in its current Stage.
func (n *Node) admitStage(id identity, rpc raft.RPC) error {
	switch stageOf(id, n.hasLog()) {
	case Fresh:
		return errNoCluster
	case Promised:
		if id.Bootstrapped {
			return nil
		}
		if from := senderID(rpc); !id.Plan.hasFounder(from) {
			return fmt.Errorf("node %q does not take part in the bootstrap of this cluster", from)
		}
	case Joining:
		if isElection(rpc) {
			return errors.New("this node has not caught up with its cluster yet")
		}
	}
	return nil
}

// isElection reports whether rpc asks this node to vote or to become a
// candidate.
func isElection(rpc raft.RPC) bool {
	switch rpc.Command.(type) {
	case *raft.RequestVoteRequest, *raft.RequestPreVoteRequest, *raft.TimeoutNowRequest:
		return true
	}
	return false
}

// senderID returns the ID of the member that sent rpc.
func senderID(rpc raft.RPC) string {
	if h, ok := rpc.Command.(raft.WithRPCHeader); ok {
		return string(h.GetRPCHeader().ID)
	}
	return ""
}
