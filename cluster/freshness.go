package cluster

import (
	"context"
	"sync/atomic"
	"time"
)

// freshness records when this node's store last contained everything that was
// committed. Only answers to this node's own requests count. Other messages may
// be arbitrarily old, because they can wait in the buffers of a suspended
// process or behind a network partition.
type freshness struct {
	began time.Time    // before the first message could arrive
	since atomic.Int64 // nanoseconds after began, at least 1; 0 = never
	wall  atomic.Int64 // the same moment by the wall clock, Unix nanoseconds
}

// confirm records that the store contains everything that was committed at t.
func (f *freshness) confirm(t time.Time) {
	next := max(1, int64(t.Sub(f.began)))
	for {
		last := f.since.Load()
		if last >= next {
			return
		}
		f.wall.Store(t.UnixNano()) // first, because age reads since first
		if f.since.CompareAndSwap(last, next) {
			return
		}
	}
}

// age returns the time since then, the maximum duration if it has never been. It is that of the
// wall clock if that is longer: the monotonic clock stops while the machine is suspended.
func (f *freshness) age() time.Duration {
	since := f.since.Load()
	if since == 0 {
		return time.Duration(1<<63 - 1)
	}
	now := time.Now()
	return max(now.Sub(f.began)-time.Duration(since), time.Duration(now.UnixNano()-f.wall.Load()))
}

// freshnessRetryInterval is the pause after a failed round.
const freshnessRetryInterval = 50 * time.Millisecond

// maxFreshnessInterval keeps views fresh although the heartbeat timeout is long.
const maxFreshnessInterval = 500 * time.Millisecond

// keepFresh runs until the node stops. It runs a read index round twice per
// heartbeat timeout to learn how old this node's views are.
func (n *Node) keepFresh() {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	n.cancelOnStop(ctx, cancel)
	for {
		asked := time.Now()
		rev, err := n.joinRound(ctx)
		if err == nil {
			err = n.Wait(ctx, rev)
		}
		interval := min(n.cfg.HeartbeatTimeout/2, maxFreshnessInterval)
		if err == nil {
			n.freshness.confirm(asked)
		} else {
			interval = min(interval, freshnessRetryInterval)
		}
		timer := time.NewTimer(interval)
		select {
		case <-timer.C:
		case <-ctx.Done():
			timer.Stop()
			return
		}
	}
}

// LastContact is an upper bound for the age of this node's views: so long ago,
// the store contained everything that was committed. It is 0 without other
// members, and the maximum duration if the node has never caught up. On a
// leader, too, it is the time since the last successful round, because another
// node may already lead.
func (n *Node) LastContact() time.Duration {
	if n.isStandalone() {
		return 0
	}
	return n.freshness.age()
}

// isStandalone reports whether there can be no other members.
func (n *Node) isStandalone() bool { return n.cfg.RaftAddr == "" && n.cfg.Transport == nil }
