package pglog

import (
	"sync/atomic"
	"time"

	"github.com/pemba-authz/pemba/store"
)

var processStart = time.Now()

// monotonic returns the nanoseconds since the start of the process.
func monotonic() int64 { return int64(time.Since(processStart)) }

// raise sets value to at least n.
func raise(value *atomic.Int64, n int64) {
	for old := value.Load(); old < n && !value.CompareAndSwap(old, n); {
		old = value.Load()
	}
}

// clock is a node's copy of the database's time. It is safe for concurrent use.
type clock struct {
	// offset is the database's time minus the monotonic time, in nanoseconds.
	offset atomic.Int64
}

// observe follows the database, whose clock showed t between the monotonic time began and now.
func (c *clock) observe(t time.Time, _ int64) { raise(&c.offset, t.UnixNano()-monotonic()) }

// now returns the database's time in Unix nanoseconds.
func (c *clock) now() int64 { return c.offset.Load() + monotonic() }

// Now returns the database's time, whatever this node's clock shows.
func (l *Log) Now() time.Time { return time.Unix(0, l.node.clock.now()) }

// TimeOf returns the time at which to evaluate expiries in v, in Unix nanoseconds. It is not before v.Time.
func (l *Log) TimeOf(v store.View) int64 { return max(l.node.clock.now(), v.Time()) }

// ReliableTime returns the time on which to base every step that cannot be undone, in Unix nanoseconds.
func (l *Log) ReliableTime() int64 { return l.node.clock.now() }
