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

// noteTime sets value to the monotonic time, within a millisecond. Writing less often keeps the processors from taking
// the cache line from each other.
func noteTime(value *atomic.Int64) {
	if now := monotonic(); now-value.Load() > int64(time.Millisecond) {
		value.Store(now)
	}
}

// raise sets value to at least n.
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

// read is a clock.Source.
func (c *databaseClock) read() (wall, mono int64) {
	wall, mono = clock.System()
	return wall + c.offset.Load(), mono
}

// observe notes that the database's clock has shown t since this machine's clock showed began. It changes the offset
// as little as possible, so that a slow commit never looks like a step.
func (c *databaseClock) observe(t, began time.Time) {
	// This machine's clock may have stepped back in between.
	a, b := t.UnixNano()-began.UnixNano(), t.UnixNano()-time.Now().UnixNano()
	old := c.offset.Load()
	c.offset.CompareAndSwap(old, min(max(old, min(a, b)), max(a, b)))
}

// Clock returns the node's clock, whose wall clock is the database's.
func (l *Log) Clock() *clock.Clock { return l.node.clock }

// Now returns the node's time, even if its clock has just stepped. Decisions use Clock.Verified instead.
func (n *Node) Now() time.Time { return n.clock.Now() }

// watermark returns the time on which every step that cannot be undone is based, in Unix nanoseconds.
func (n *Node) watermark() int64 { return n.clock.Read().Watermark.Time }
