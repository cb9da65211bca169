package native

import (
	"context"
	"time"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/cluster/member"
	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// Config configures the native API. Request limits and deadlines are configured in package guard.
type Config struct {
	// Service handles the requests. It is required.
	Service *authz.Service

	// Node handles administrative requests. It is required for ClusterService and NodeInfoService.
	Node Node
	// Raft is set only if the node is a member of a Raft cluster. If it is nil, Raft-specific requests fail
	// with FEATURE_NOT_ENABLED.
	Raft Raft

	// Version is shown by ClusterService.GetStatus.
	Version string

	// Problems, if not nil, returns the health problems that ClusterService.GetStatus reports to the caller
	// in ctx. It receives the result of Node.Nodes, or nil if the request is only about this node.
	Problems func(ctx context.Context, nodes []commitlog.NodeStatus) []commitlog.Problem

	// BackupRecord returns the encoded backup.State of the cluster. It is nil if no backups are
	// scheduled.
	BackupRecord func() []byte

	// Diagnose implements NodeInfoService.Diagnose. If it is nil, that method returns UNIMPLEMENTED.
	Diagnose DiagnoseFunc

	// Heartbeat is how long a watch may be idle before it sends a message with just its consistency token.
	// The default is 5 seconds.
	Heartbeat time.Duration
}

// A Node provides the administrative operations that every kind of node supports. *cluster.Node and
// *pglog.Node implement it.
type Node interface {
	// Health describes this node. It also works while the node is not ready.
	Health() commitlog.Health
	// Nodes describes all nodes, ordered by ID.
	Nodes(ctx context.Context) []commitlog.NodeStatus
	// HoldLevel prevents feature level upgrades if hold is true, and allows them again if hold is false. It
	// returns the current level.
	HoldLevel(ctx context.Context, by commitlog.Actor, hold bool) (level int, err error)
}

// Raft provides the administrative operations that only a member of a Raft cluster supports. The embedded Log
// covers all tenants. The methods are documented on cluster.Node.
type Raft interface {
	commitlog.Log
	Status() member.Status
	Info() member.NodeInfo
	HashNodes(ctx context.Context) ([]commitlog.NodeStatus, error)
	Operate(ctx context.Context, o member.Operation) (string, error)
}

// These errors are returned for Raft-only requests if Config.Raft is nil.
var (
	errNoMembers = &authz.Error{
		Reason:  apierr.FeatureNotEnabled,
		Detail:  apierr.Case("raft"),
		Message: "nodes that use a database have no members and no leader",
		Fix:     "start or stop nodes as you need them",
	}
	errNoHashes = &authz.Error{
		Reason:  apierr.FeatureNotEnabled,
		Detail:  apierr.Case("raft"),
		Message: "nodes that use a database hold different tenants, so they have no common hash",
		Fix:     "omit --hash",
	}
	errNoWholeBackup = &authz.Error{
		Reason:  apierr.FeatureNotEnabled,
		Detail:  apierr.Case("raft"),
		Message: "nodes that use a database cannot back up all tenants at once",
		Fix:     `back up the database with PostgreSQL's tools, or one tenant with "pemba backup --tenant"`,
	}
)
