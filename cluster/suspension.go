package cluster

import (
	"context"
	"time"

	"github.com/pemba-authz/pemba/cluster/member"
)

// A clockComparison describes the moment at which a node last compared its copy of the cluster's time with
// other clocks. It lets the node notice a suspension of its machine, which stops the monotonic clock and so
// leaves the copy behind.
type clockComparison struct {
	// skew is the result of clock.skew before the comparison.
	skew time.Duration
	// replaced is closed after the next comparison.
	replaced chan struct{}
}

// skew returns how far the wall clock is ahead of the monotonic clock.
func (c *clock) skew() time.Duration { return time.Duration(c.wall() - c.mono()) }

// mayLag reports whether the wall clock has jumped ahead since a comparison, as it does in a suspension.
func (c *clock) mayLag(since *clockComparison) bool { return c.skew()-since.skew > member.MaxSlew }

// noteComparison records a comparison that began at the given skew.
func (c *clock) noteComparison(skew time.Duration) {
	previous := c.compared.Swap(&clockComparison{skew: skew, replaced: make(chan struct{})})
	close(previous.replaced)
}

// awaitCurrentTime returns at once, unless the machine may just have been suspended. It then waits for the
// next comparison, so that the node does not allow what has expired during the suspension.
func (n *Node) awaitCurrentTime(ctx context.Context) error {
	for {
		last := n.clock.compared.Load()
		if !n.clock.mayLag(last) {
			return nil
		}
		n.clock.doubt()
		select {
		case <-last.replaced:
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-n.failed:
			return failedBy(n.Err())
		case <-n.stop:
			return ErrClosed
		}
	}
}
