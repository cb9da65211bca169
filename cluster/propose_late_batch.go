package cluster

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// This file keeps the leader from applying stale forwarded commands. A batch can be delayed in the network
// while a caller gives up, retries on another node, and then reverses the change. The delayed command would
// undo that reversal. So each forwarded batch echoes a recent timestamp from the leader. If the timestamp is
// too old when the batch arrives, the leader asks the follower which callers are still waiting.

const (
	// batchLifetime is how long a forwarded batch stays valid. The leader must confirm an older batch with
	// its sender before proposing it.
	batchLifetime = time.Second
	// lateBatchTimeout is how long a leader tries to confirm a late batch with its sender.
	lateBatchTimeout = 30 * time.Second
)

var errAbandoned = errors.New("the caller has stopped waiting")

// timestamp returns this process's monotonic clock, in nanoseconds. The clock starts at a large value, so
// that a batch with a zero timestamp always counts as late.
func (pr *proposer) timestamp() int64 { return pr.started.UnixNano() + int64(time.Since(pr.started)) }

// renewTimestamp fetches a new timestamp from the leader, at most once per batchLifetime/2. A failure is
// harmless: the leader then treats the next batches as late, and confirms them with this node.
func (s *remoteSender) renewTimestamp() {
	if time.Since(s.renewedAt) < batchLifetime/2 {
		return
	}
	s.renewedAt = time.Now()
	ctx, cancel := context.WithTimeout(s.ctx, batchLifetime/2)
	defer cancel()
	if timestamp, err := s.leader.Timestamp(ctx); err == nil {
		s.timestamp = timestamp
	}
}

// awaitedCommands implements Service.AwaitedCommands.
func (pr *proposer) awaitedCommands(id uint64) []bool {
	pr.mu.Lock()
	defer pr.mu.Unlock()
	var isAwaited []bool
	for _, p := range pr.sent[id] {
		isAwaited = append(isAwaited, !p.IsAbandoned())
	}
	return isAwaited
}

// lateErrors checks whether the n commands of a forwarded batch are still wanted. It returns one error per
// command, which is nil if the command may be proposed. It blocks only if the batch is late.
func (pr *proposer) lateErrors(ctx context.Context, b Batch, n int) []error {
	errs := make([]error, n)
	if time.Duration(pr.timestamp()-b.Timestamp) <= batchLifetime {
		return errs
	}
	isAwaited, err := pr.confirmBatch(ctx, b)
	for i := range errs {
		switch {
		case err != nil:
			// ErrNotLeader makes the follower retry the command.
			errs[i] = fmt.Errorf("%w: the command arrived late, and %s did not confirm it: %s", ErrNotLeader, b.Sender, err.Error())
		case i >= len(isAwaited) || !isAwaited[i]:
			errs[i] = errAbandoned
		}
	}
	return errs
}

// confirmBatch asks the sender of b which callers are still waiting. If the response takes too long to be
// trusted, it asks again.
func (pr *proposer) confirmBatch(ctx context.Context, b Batch) ([]bool, error) {
	sender, isMember := pr.member(b.Sender)
	if !isMember {
		return nil, errors.New("it is not a member")
	}
	ctx, cancel := context.WithTimeout(ctx, lateBatchTimeout)
	defer cancel()
	// Retries use a longer limit, so that they can succeed on any link that is fast enough for openSender.
	for limit := batchLifetime; ; limit = max(batchLifetime, pr.cfg.HeartbeatTimeout) {
		requestedAt := time.Now()
		isAwaited, err := pr.peer(sender).AwaitedCommands(ctx, b.ID)
		if err != nil || time.Since(requestedAt) <= limit {
			return isAwaited, err
		}
	}
}
