package cluster

import (
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/cluster/internal/transport"
	"github.com/pemba-authz/pemba/cluster/member"
)

// member looks up a member by ID in the latest Raft configuration, which may be uncommitted.
func (n *core) member(id string) (raft.Server, bool) { return n.transport.Member(raft.ServerID(id)) }

// voters returns the voters in the latest configuration.
func (n *core) voters() []raft.ServerID {
	var ids []raft.ServerID
	for _, s := range n.transport.Members() {
		if s.Suffrage == raft.Voter {
			ids = append(ids, s.ID)
		}
	}
	return ids
}

// isSoleVoter reports whether this node is the only voter.
func (n *core) isSoleVoter() bool {
	v := n.voters()
	return len(v) == 1 && v[0] == raft.ServerID(n.cfg.NodeID)
}

// isVoter reports whether c has a voter with the given ID.
func isVoter(c raft.Configuration, id string) bool {
	return slices.ContainsFunc(c.Servers, func(s raft.Server) bool { return s.ID == raft.ServerID(id) && s.Suffrage == raft.Voter })
}

// otherMembers returns the members besides this node, or nil if Config.Peers is not set.
func (n *core) otherMembers() []raft.Server {
	var out []raft.Server
	for _, m := range n.transport.Members() {
		if string(m.ID) != n.cfg.NodeID && n.hasPeers() {
			out = append(out, m)
		}
	}
	return out
}

// isReachable reports whether the given member has responded to this leader within the duration d.
func (n *core) isReachable(id raft.ServerID, d time.Duration) bool {
	return id == raft.ServerID(n.cfg.NodeID) || n.transport.Followers.SinceContact(id) < d
}

// hasPeers reports whether this node can forward requests to other members.
func (n *core) hasPeers() bool { return n.cfg.Peers != nil }

// isStandalone reports whether the node has no transport, and so cannot have other members.
func (n *core) isStandalone() bool { return n.cfg.RaftAddr == "" && n.cfg.Transport == nil }

// addr returns the address at which other members reach this node.
func (n *core) addr() string { return string(n.transport.LocalAddr()) }

// hasLog reports whether this node has any replicated data.
func (n *core) hasLog() bool { return n.raft.LastIndex() > 0 }

// Info describes this node to other nodes that are looking for a cluster.
func (n *core) Info() NodeInfo {
	id := n.disk.Identity.Get()
	s := NodeInfo{
		NodeID:        id.NodeID,
		DiskID:        id.DiskID,
		Addr:          n.addr(),
		Stage:         id.Stage(n.hasLog()),
		ClusterID:     id.Cluster(),
		Expect:        n.cfg.BootstrapExpect,
		Level:         n.cfg.level,
		RecoveryEpoch: id.RecoveryEpoch,
		Starting:      n.transport.VoteStatus() == transport.Unverified,
		Process:       n.process,
		Protocol:      member.Protocol,
	}

	if s.ClusterID == "" && s.Stage == InCluster {
		// The node has not saved its cluster's ID yet.
		s.ClusterID, _ = n.store.Cluster()
	}
	if s.Stage == Promised {
		s.Proposer = id.Plan.InitialMembers[0].ID
	}
	_, s.Leader = n.transport.Leader()
	return s
}
