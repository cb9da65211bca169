package cluster

import "github.com/pemba-authz/pemba/cluster/member"

// What a node says about itself and its cluster is in package member, which does not need
// Raft.
type (
	Status        = member.Status
	Member        = member.Member
	MemoryUse     = member.MemoryUse
	NodeStatus    = member.NodeStatus
	NodeInfo      = member.NodeInfo
	Stage         = member.Stage
	StateHash     = member.StateHash
	Operation     = member.Operation
	OperationKind = member.OperationKind
	Pending       = member.Pending
)

// DefaultTenant is the first tenant of every new cluster.
const DefaultTenant = member.DefaultTenant

// The kinds of operations.
const (
	Remove   = member.Remove
	Promote  = member.Promote
	Demote   = member.Demote
	Transfer = member.Transfer
)
