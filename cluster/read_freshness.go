package cluster

import (
	"sync/atomic"
	"time"

	"github.com/pemba-authz/pemba/internal/wait"
)

// freshness records when this node's store last contained every committed write. Only responses to this
// node's own requests count as evidence. Other messages may be arbitrarily old, because they can wait in the
// buffers of a suspended process or behind a network partition.
type freshness struct {
	// began is the base time for the since field. It is set before Raft starts and never changes.
	began time.Time
	// The since field records when the store was last up to date, as an offset from f.began in nanoseconds.
	// It never decreases, and is 0 only if the store has never been up to date.
	since atomic.Int64
	// wall is the wall clock time at which the store was last up to date, in Unix nanoseconds.
	wall atomic.Int64
}

// confirm records that the store contains everything that was committed at t.
func (f *freshness) confirm(t time.Time) {
	next := max(1, int64(t.Sub(f.began)))
	for {
		last := f.since.Load()
		if last >= next {
			return
		}
		// The order of these writes matters: f.age reads f.since first and f.wall second.
		f.wall.Store(t.UnixNano())
		if f.since.CompareAndSwap(last, next) {
			return
		}
	}
}

// age returns how long ago the store was last up to date, or the maximum duration if it never was.
// It measures with both the monotonic and the wall clock and returns the longer time, because the
// monotonic clock stops while the machine is suspended.
func (f *freshness) age() time.Duration {
	since := f.since.Load()
	if since == 0 {
		return time.Duration(1<<63 - 1)
	}
	now := time.Now()
	return max(now.Sub(f.began)-time.Duration(since), time.Duration(now.UnixNano()-f.wall.Load()))
}

// freshnessRetryInterval is how long keepFresh waits after a failed read index round.
const freshnessRetryInterval = 50 * time.Millisecond

// maxFreshnessInterval is the maximum interval between the read index rounds of keepFresh.
const maxFreshnessInterval = 500 * time.Millisecond

// keepFresh runs until the node stops. It runs a read index round twice per
// heartbeat timeout to learn how old this node's views are.
func (rd *reader) keepFresh() {
	ctx := rd.ctx
	for {
		requestedAt := time.Now()
		rev, err := rd.joinRound(ctx)
		if err == nil {
			err = rd.Wait(ctx, rev)
		}

		interval := min(rd.cfg.HeartbeatTimeout/2, maxFreshnessInterval)
		if err == nil {
			rd.freshness.confirm(requestedAt)
		} else {
			interval = min(interval, freshnessRetryInterval)
		}
		if !wait.Sleep(ctx, interval) {
			return
		}
	}
}

// lastContact implements Node.LastContact.
func (rd *reader) lastContact() time.Duration {
	if rd.isStandalone() {
		return 0
	}
	return rd.freshness.age()
}
