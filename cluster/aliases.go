package cluster

import (
	"github.com/pemba-authz/pemba/cluster/internal/disk"
	"github.com/pemba-authz/pemba/cluster/internal/transport"
	"github.com/pemba-authz/pemba/cluster/member"
	"github.com/pemba-authz/pemba/commitlog"
)

// These types describe a node and its cluster. They are defined in the packages member and commitlog, so that programs
// can use them without importing Raft.
type (
	Status        = member.Status
	Member        = member.Member
	MemoryUse     = commitlog.MemoryUse
	NodeStatus    = commitlog.NodeStatus
	NodeInfo      = member.NodeInfo
	Stage         = member.Stage
	StateHash     = commitlog.StateHash
	Operation     = member.Operation
	OperationKind = member.OperationKind
	Pending       = commitlog.Pending
)

// DefaultTenant is the first tenant of every new cluster.
const DefaultTenant = commitlog.DefaultTenant

// These are the kinds of membership operations.
const (
	Remove   = member.Remove
	Promote  = member.Promote
	Demote   = member.Demote
	Transfer = member.Transfer
)

// These are the stages that a node passes through as it joins a cluster.
const (
	Fresh     = member.Fresh
	Promised  = member.Promised
	Joining   = member.Joining
	InCluster = member.InCluster
)

// These types are part of a node's data directory.
type (
	BootstrapPlan = disk.BootstrapPlan
	InitialMember = disk.InitialMember
	LogPosition   = disk.Position
	CorruptError  = disk.CorruptError
	Disk          = disk.Stores
)

// NodeTLS is the configuration of mutual TLS between nodes.
type NodeTLS = transport.TLS
