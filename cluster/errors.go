package cluster

import (
	"errors"
	"fmt"

	"github.com/pemba-authz/pemba/cluster/member"
	"github.com/pemba-authz/pemba/store"
)

// Errors of proposals and reads; see package member.
var (
	ErrNotProposed    = member.ErrNotProposed
	ErrUnknownOutcome = member.ErrUnknownOutcome
	ErrNotLeader      = member.ErrNotLeader
	ErrOverloaded     = member.ErrOverloaded
	ErrTooLarge       = member.ErrTooLarge
	ErrDiskFull       = member.ErrDiskFull
	ErrDiskHangs      = member.ErrDiskHangs
	ErrStoreFull      = member.ErrStoreFull
	ErrFuture         = member.ErrFuture
	ErrClosed         = member.ErrClosed
	ErrFailed         = member.ErrFailed
	ErrLevel          = member.ErrLevel
	ErrNoTrail        = member.ErrNoTrail
)

// Errors that end a node although its disk is healthy.
var (
	// ErrRemoved means that an operator or the leader has removed this node.
	ErrRemoved = errors.New("this node was removed from its cluster")
	// ErrOtherCluster means that the addresses in Config.Join lead to a different cluster than the
	// one that this node belongs to.
	ErrOtherCluster = errors.New("this node belongs to another cluster")
	// ErrTooSmall means that this node is a nonvoter and does not have enough memory for the data.
	ErrTooSmall = errors.New("this node has too little memory for the cluster's data")
	// ErrCopied means that two processes use the same disk ID. If both kept running, one member
	// could vote twice.
	ErrCopied = errors.New("another process uses a copy of this node's data directory")
	// ErrTooOld means that this node was downgraded after the cluster's feature level had risen, so
	// it could not read new commands.
	ErrTooOld = errors.New("this version of pemba is too old for the cluster's data")
	// ErrNotLost means that this node was recovered from a lost quorum, but the other members still
	// have a quorum.
	ErrNotLost = errors.New("this node was recovered although the other members still have a majority")
)

// Errors of opening a data directory.
var (
	ErrLocked     = errors.New("the data directory is in use by another process")
	ErrForeignDir = errors.New("the data directory belongs to another node")
)

// ErrNeedsReplacement is wrapped by the errors of a node that cannot run with its data directory again.
// An operator must replace the node like one that has lost its disk.
var ErrNeedsReplacement = errors.New("this node must be replaced")

// CorruptError says that a file of the data directory is damaged, or was written by another
// version (see store.IsOtherVersion). The node does not start, so that acknowledged writes are never
// lost silently.
type CorruptError struct {
	File string
	Err  error
}

func (e *CorruptError) Error() string {
	switch {
	case errors.Is(e.Err, store.ErrNewerVersion):
		return fmt.Sprintf("%s: %v; start the node with that version", e.File, e.Err)
	case errors.Is(e.Err, store.ErrOlderVersion):
		// The error already says how to move the data.
		return fmt.Sprintf("%s: %v", e.File, e.Err)
	}
	return fmt.Sprintf("%s is corrupt: %v", e.File, e.Err)
}

func (e *CorruptError) Unwrap() error { return e.Err }

// Is matches ErrNeedsReplacement, unless the file only belongs to another version.
func (e *CorruptError) Is(target error) bool {
	return target == ErrNeedsReplacement && !store.IsOtherVersion(e.Err)
}

func notProposed(why error) error { return fmt.Errorf("%w: %w", ErrNotProposed, why) }

func unknownOutcome(why error) error { return fmt.Errorf("%w: %w", ErrUnknownOutcome, why) }

// failedBy returns the error that callers get from a failed node. It wraps ErrFailed and why.
func failedBy(why error) error {
	if isExpectedEnd(why) {
		return &expectedEnd{why}
	}
	return fmt.Errorf("%w: %w", ErrFailed, why)
}

// isExpectedEnd reports whether why is one of the errors that end a node although its disk is
// healthy, such as ErrRemoved.
func isExpectedEnd(why error) bool {
	return errors.Is(why, ErrRemoved) || errors.Is(why, ErrOtherCluster) || errors.Is(why, ErrNotLost) ||
		errors.Is(why, ErrCopied) || errors.Is(why, ErrTooSmall) || errors.Is(why, ErrTooOld)
}

// expectedEnd is an error that matches both ErrFailed and why, but prints only why. A node that was
// removed, for example, should not tell its operator that it has failed.
type expectedEnd struct{ why error }

func (e *expectedEnd) Error() string   { return e.why.Error() }
func (e *expectedEnd) Unwrap() []error { return []error{ErrFailed, e.why} }
