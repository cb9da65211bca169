package pglog

import (
	"context"
	"time"

	"github.com/pemba-authz/pemba/cluster/member"
	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/store"
)

// A refusedError explains why an operation of Raft does not exist with a database.
type refusedError struct{ message, fix string }

func (e *refusedError) Error() string { return e.message + "; " + e.fix }

// Refusal returns the parts of the error for the client.
func (e *refusedError) Refusal() (reason apierr.Reason, message, fix string) {
	return apierr.OperationRefused, e.message, e.fix
}

var errNoMembers = &refusedError{"nodes that use a database have no members, no leader and no files", "start or stop nodes as you need them"}

// IsLeader reports whether this node should do the work that only one node should do.
func (n *Node) IsLeader() bool { return true }

// FeatureLevel returns the feature level at which commands are applied.
func (n *Node) FeatureLevel() int { return store.FeatureLevel }

// Status describes this node.
func (n *Node) Status() member.Status {
	id, incarnation := n.store.Cluster()
	return member.Status{NodeID: n.config.NodeID, Ready: n.Ready(), ClusterID: id, Incarnation: incarnation, Level: n.FeatureLevel(), DiskFree: -1}
}

// Info describes this node to anyone who asks.
func (n *Node) Info() member.NodeInfo {
	return member.NodeInfo{NodeID: n.config.NodeID, Level: store.FeatureLevel}
}

// Nodes describes the running nodes.
func (n *Node) Nodes(context.Context, bool) ([]member.NodeStatus, error) { return nil, errNoMembers }

// AddNode always fails, because there are no members.
func (n *Node) AddNode(context.Context, string) (string, error) { return "", errNoMembers }

// Operate always fails, because there are no members.
func (n *Node) Operate(context.Context, member.Operation) (string, error) { return "", errNoMembers }

// TakeSnapshots always fails, because nodes have no files to replace.
func (n *Node) TakeSnapshots(context.Context, member.SnapshotRequest) ([]member.SnapshotResult, error) {
	return nil, errNoMembers
}

// HoldLevel keeps the feature level from rising, or lets it rise again.
func (n *Node) HoldLevel(context.Context, bool, string, string) (int, error) { return 0, errNoMembers }

// TimeAhead returns how far the time is ahead of the database's clock.
func (n *Node) TimeAhead(context.Context) (time.Duration, error) { return 0, nil }

// ResetTime sets the time back to that of the database's clock.
func (n *Node) ResetTime(context.Context, time.Duration, string, string) error { return errNoMembers }
