package cluster

import (
	"fmt"

	"github.com/hashicorp/raft"
)

// A NodeName identifies a node among the nodes of all clusters. An address is not enough, because another
// process can take it over at any time. So every call between members names its intended recipient, and every
// response names its sender.
type NodeName struct {
	// Cluster is the ID of the node's cluster, or "" if the node belongs to none.
	Cluster string
	// RecoveryEpoch identifies the cluster's latest recovery from a lost quorum.
	RecoveryEpoch uint64
	// ID is the node's ID. For the recipient of a call, it may be AnyMember.
	ID string
}

// AnyMember is a wildcard for NodeName.ID. It addresses a call to whichever member of the cluster receives
// it.
const AnyMember = ""

// String describes the node for an operator.
func (n NodeName) String() string {
	node := "node " + n.ID
	if n.ID == AnyMember {
		node = "a node"
	}
	switch {
	case n.Cluster == "":
		return node + " of no cluster"
	case n.RecoveryEpoch == 0:
		return fmt.Sprintf("%s of cluster %s", node, n.Cluster)
	}
	return fmt.Sprintf("%s of cluster %s (recovery epoch %d)", node, n.Cluster, n.RecoveryEpoch)
}

// Check verifies that a call addressed to n has reached the right node. It returns a *WrongNodeError unless
// the two names have the same cluster, recovery epoch and ID. A node without a cluster never matches.
func (n NodeName) Check(got NodeName) error {
	isSameCluster := n.Cluster != "" && n.Cluster == got.Cluster && n.RecoveryEpoch == got.RecoveryEpoch
	isSameNode := n.ID == AnyMember || n.ID == got.ID
	if isSameCluster && isSameNode {
		return nil
	}
	return &WrongNodeError{Want: n, Got: got}
}

// isForeignTo reports whether the two nodes belong to different clusters or recovery epochs. It returns false
// if either node has no cluster.
func (n NodeName) isForeignTo(other NodeName) bool {
	return n.Cluster != "" && other.Cluster != "" && (n.Cluster != other.Cluster || n.RecoveryEpoch != other.RecoveryEpoch)
}

// A WrongNodeError reports that a call has reached the wrong node. It wraps ErrNotProposed, because the call
// had no effect. It also wraps ErrNotLeader, so that the caller looks up the leader again.
type WrongNodeError struct{ Want, Got NodeName }

func (e *WrongNodeError) Error() string {
	return fmt.Sprintf("%v answers at the address of %v", e.Got, e.Want)
}

func (e *WrongNodeError) Unwrap() []error { return []error{ErrNotProposed, ErrNotLeader} }

// nameOf returns the NodeName for a member ID in this node's cluster.
func (c *core) nameOf(id string) NodeName {
	l := c.transport.Lineage()
	return NodeName{Cluster: l.Cluster, RecoveryEpoch: l.RecoveryEpoch, ID: id}
}

// nameIn returns the name of the node that info describes.
func nameIn(info NodeInfo) NodeName {
	return NodeName{Cluster: info.ClusterID, RecoveryEpoch: info.RecoveryEpoch, ID: info.NodeID}
}

// leaderPeer returns a client for the leader on the given route. The leader must be another member.
func (c *core) leaderPeer(to route) Peer { return c.cfg.Peers.Peer(to.addr, c.nameOf(to.id)) }

// memberOf returns a client for the node at addr, which must be in the same cluster as the given node.
func (c *core) memberOf(info NodeInfo, addr string) Peer {
	name := nameIn(info)
	name.ID = AnyMember
	return c.cfg.Peers.Peer(addr, name)
}

// anyNodeAt returns a client for whichever node runs at addr.
func (c *core) anyNodeAt(addr string) OpenPeer { return c.cfg.Peers.Peer(addr, NodeName{}) }

// peer returns the Peer for server at its current address.
func (c *core) peer(server raft.Server) Peer {
	return c.cfg.Peers.Peer(string(c.transport.Addresses.Current(server.ID, server.Address)), c.nameOf(string(server.ID)))
}
