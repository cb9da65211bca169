package cluster

import (
	"context"
	"time"

	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/store"
)

// This file has the methods of Node that only delegate to one of the node's components.

// Propose replicates c and returns its outcome. The leader sets the time of c. A follower forwards c to the
// leader, and waits up to a few seconds if there is no leader. The local store may not have applied the
// command yet when Propose returns; see Wait.
//
// An Outcome other than OK is not an error. Every error wraps either ErrNotProposed or ErrUnknownOutcome. It
// also wraps a cause: ErrNotLeader, ErrOverloaded, ErrTooLarge, ErrDiskFull, ErrStoreFull, ErrLevel,
// ErrFailed, ErrClosed or the context's error.
func (n *Node) Propose(ctx context.Context, c store.Command) (store.Outcome, error) {
	return n.proposer.propose(ctx, c)
}

// Submit queues c for replication and returns without waiting for the outcome. It does not retry,
// and its error always wraps ErrNotProposed.
//
// Commands that one goroutine submits for one tenant are applied in the order of the calls. Only a
// command whose outcome is unknown may be applied after later ones.
func (n *Node) Submit(ctx context.Context, c store.Command) (Pending, error) {
	return n.proposer.submit(ctx, c, &proposal{})
}

// ReadIndex returns a revision that includes every write that any node acknowledged before the call. For a
// linearizable read, pass the revision to Wait before reading. A follower requests the revision from the
// leader, and waits up to a few seconds if there is no leader. The error is ErrNotLeader, the context's
// error, ErrFailed or ErrClosed.
func (n *Node) ReadIndex(ctx context.Context) (uint64, error) {
	return n.reader.readIndex(ctx)
}

// CheckAhead validates a revision that this node has not applied yet. It returns nil if the revision is
// committed, and ErrFuture if it is newer than the cluster's latest revision. Any other error means that the
// node cannot tell.
func (n *Node) CheckAhead(ctx context.Context, rev uint64) error {
	return n.reader.checkAhead(ctx, rev)
}

// LastContact returns how long ago this node's store was last known to contain every committed write. The
// result is an upper bound on the staleness of local reads. It is 0 for a standalone node, and the maximum
// duration if the node has never caught up.
//
// A leader may have been replaced without knowing it. Its result is therefore the time since it last
// confirmed its leadership.
func (n *Node) LastContact() time.Duration {
	return n.reader.lastContact()
}

// Operate asks the leader to perform o. It may be called on any member. For a Transfer, it returns
// the ID of the new leader. A leader that is to be removed or demoted transfers leadership first.
// The disk of a removed member cannot be used in this cluster again.
//
// The error is a *RejectedError if the operation is not possible, for example because the remaining
// reachable voters would not be a majority. ErrNotLeader means that there is no leader, and
// ErrUnknownOutcome means that the operation may have taken effect.
func (n *Node) Operate(ctx context.Context, o Operation) (string, error) {
	return n.membership.operate(ctx, o)
}

// Retention returns how long old revisions currently stay readable. It is shorter than
// Config.HistoryRetention while memory is low. A negative result means forever.
func (n *Node) Retention() time.Duration {
	return n.housekeeper.retention()
}

// Alarms returns the node's alarms. The caller may raise additional alarms.
func (n *Node) Alarms() *commitlog.Alarms { return n.alarms }

// QueueBudget returns the memory budget of the proposal queue, for use in metrics.
func (n *Node) QueueBudget() *work.Budget { return n.proposer.queue.Budget }

// JoinError returns the error that keeps the node from joining its cluster or reaching its leader, or nil if
// there is none.
func (n *Node) JoinError() error {
	if err := n.joiner.lastErr.Load(); err != nil {
		return *err
	}
	return nil
}
