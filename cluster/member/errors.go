// Package member describes the members of a cluster: their status, what an operator can do
// with them, and their errors. Package cluster uses the types by the same names. They are
// separate so that programs which only read do not contain Raft.
//
// This package is not part of the supported API and may change in any version.
package member

import (
	"context"
	"errors"

	"github.com/pemba-authz/pemba/store"
)

// DefaultTenant is the first tenant of every new cluster.
const DefaultTenant = "default"

// Errors of proposals. Every error of Propose wraps exactly one of these two.
var (
	// ErrNotProposed: the command was not applied and never will be.
	ErrNotProposed = errors.New("not proposed")
	// ErrUnknownOutcome: the command may have been applied, or may still be.
	// Proposing it again with the same request ID is safe.
	ErrUnknownOutcome = errors.New("outcome unknown")
)

// Causes, wrapped together with one of the above, or returned by reads.
var (
	ErrNotLeader  = errors.New("this node is not the leader")
	ErrOverloaded = errors.New("too many commands are waiting")
	ErrTooLarge   = errors.New("the command is too large")
	ErrDiskFull   = errors.New("the disk is almost full")
	// ErrStoreFull: a voter has almost no memory left. Only commands that add
	// no data are accepted.
	ErrStoreFull = errors.New("the store is full")
	ErrFuture    = errors.New("the revision is newer than the cluster's newest")
	ErrClosed    = errors.New("the node is closed")
	ErrFailed    = errors.New("the node has failed")
	ErrLevel     = errors.New("not every member of the cluster supports this yet; upgrade all members")
	// ErrNoTrail is returned by nodes without an audit trail.
	ErrNoTrail = errors.New("this node has no audit trail")
)

// Pending is a submitted command.
type Pending interface {
	// Wait returns the command's outcome, like Propose.
	Wait(ctx context.Context) (store.Outcome, error)
}
