package native

import (
	"context"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/cluster/member"
	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/proto/apierr"
)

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
