package pglog

import (
	_ "embed"
	"sync/atomic"
	"time"

	"github.com/pemba-authz/pemba/commitlog/clock"
)

//go:embed clock.sql
var clockSQL string

var processStart = time.Now()

// monotonic returns the nanoseconds since the start of the process.
func monotonic() int64 { return int64(time.Since(processStart)) }

// noteTime stores the current monotonic time. To reduce cache line contention, it skips the write if the
// stored time is less than a millisecond old.
func noteTime(value *atomic.Int64) {
	if now := monotonic(); now-value.Load() > int64(time.Millisecond) {
		value.Store(now)
	}
}

// raise atomically sets *value to max(*value, n).
func raise(value *atomic.Int64, n int64) {
	for old := value.Load(); old < n && !value.CompareAndSwap(old, n); {
		old = value.Load()
	}
}

// A databaseClock estimates the database's wall clock; see DESIGN.md. It is safe for concurrent use.
type databaseClock struct {
	// offset is how far the database's clock is ahead of this machine's, in nanoseconds.
	offset atomic.Int64
}

// read implements clock.Source.
func (c *databaseClock) read() (wall, mono int64) {
	wall, mono = clock.System()
	return wall + c.offset.Load(), mono
}

// observe updates the offset from a reading t of the database's clock. The second argument is the local time
// at which the request was sent.
//
// The database read its clock at some point during the request, so the reading only gives a range of possible
// offsets. The offset is clamped to that range. This way, a slow commit never looks like a clock jump.
func (c *databaseClock) observe(t, began time.Time) {
	// If the local clock jumped backward during the request, a and b are in reverse order.
	a, b := t.UnixNano()-began.UnixNano(), t.UnixNano()-time.Now().UnixNano()
	old := c.offset.Load()
	c.offset.CompareAndSwap(old, min(max(old, min(a, b)), max(a, b)))
}

// Clock returns the node's clock, which follows the database's wall clock.
func (l *Log) Clock() *clock.Clock { return l.node.clock }

// Now returns the node's time without verifying it, so the result may be wrong just after a clock jump.
// Authorization decisions use Clock.Verified instead.
func (n *Node) Now() time.Time { return n.clock.Now() }

// watermark returns a conservative estimate of the time, in Unix nanoseconds, that clock jumps do not affect.
// Irreversible actions, such as deleting history, use it instead of the wall clock.
func (n *Node) watermark() int64 { return n.clock.Read().Watermark.Time }
