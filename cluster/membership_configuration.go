package cluster

import (
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/cluster/internal/transport"
	"github.com/pemba-authz/pemba/cluster/member"
)

// member looks up a member by ID in the latest Raft configuration, which may be uncommitted.
func (c *core) member(id string) (raft.Server, bool) { return c.transport.Member(raft.ServerID(id)) }

// voters returns the voters in the latest configuration.
func (c *core) voters() []raft.ServerID {
	var ids []raft.ServerID
	for _, s := range c.transport.Members() {
		if s.Suffrage == raft.Voter {
			ids = append(ids, s.ID)
		}
	}
	return ids
}

// isSoleVoter reports whether this node is the only voter.
func (c *core) isSoleVoter() bool {
	v := c.voters()
	return len(v) == 1 && v[0] == raft.ServerID(c.cfg.NodeID)
}

// isVoter reports whether c has a voter with the given ID.
func isVoter(c raft.Configuration, id string) bool {
	return slices.ContainsFunc(c.Servers, func(s raft.Server) bool { return s.ID == raft.ServerID(id) && s.Suffrage == raft.Voter })
}

// otherMembers returns the members besides this node, or nil if Config.Peers is not set.
func (c *core) otherMembers() []raft.Server {
	var out []raft.Server
	for _, m := range c.transport.Members() {
		if string(m.ID) != c.cfg.NodeID && c.hasPeers() {
			out = append(out, m)
		}
	}
	return out
}

// isReachable reports whether the given member has responded to this leader within the duration d.
func (c *core) isReachable(id raft.ServerID, d time.Duration) bool {
	return id == raft.ServerID(c.cfg.NodeID) || c.transport.Followers.SinceContact(id) < d
}

// hasPeers reports whether this node can forward requests to other members.
func (c *core) hasPeers() bool { return c.cfg.Peers != nil }

// isStandalone reports whether the node has no transport, and so cannot have other members.
func (c *core) isStandalone() bool { return c.cfg.RaftAddr == "" && c.cfg.Transport == nil }

// addr returns the address at which other members reach this node.
func (c *core) addr() string { return string(c.transport.LocalAddr()) }

// hasLog reports whether this node has any replicated data.
func (c *core) hasLog() bool { return c.raft.LastIndex() > 0 }

// Info describes this node to other nodes that are looking for a cluster.
func (c *core) Info() NodeInfo {
	id := c.disk.Identity.Get()
	info := NodeInfo{
		NodeID:        id.NodeID,
		DiskID:        id.DiskID,
		Addr:          c.addr(),
		Stage:         id.Stage(c.hasLog()),
		ClusterID:     id.Cluster(),
		Expect:        c.cfg.BootstrapExpect,
		Level:         c.cfg.level,
		RecoveryEpoch: id.RecoveryEpoch,
		Starting:      c.transport.VoteStatus() == transport.Unverified,
		Process:       c.process,
		Protocol:      member.Protocol,
	}

	if info.ClusterID == "" && info.Stage == InCluster {
		// The node has not saved its cluster's ID yet.
		info.ClusterID, _ = c.store.Cluster()
	}
	if info.Stage == Promised {
		info.Proposer = id.Plan.InitialMembers[0].ID
	}
	_, info.Leader = c.transport.Leader()
	return info
}
