package pglog

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/pemba-authz/pemba/cluster/member"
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

// clock is a node's copy of the cluster's time, which follows the database's clock; see TIME.md. It is
// safe for concurrent use, and takes no lock.
type clock struct {
	// replacement is Config.Now.
	replacement func() int64
	setting     atomic.Pointer[clockSetting]
	// reading comes from the commit that began last.
	reading atomic.Pointer[clockReading]
	// doubts makes watchClock compare the time at once. Its capacity is 1.
	doubts chan struct{}
	// nextComparison receives the result of a comparison that has not begun yet.
	nextComparison atomic.Pointer[syncResult]
}

// A clockSetting ties the cluster's time to the monotonic clock. It is immutable once published.
type clockSetting struct {
	// record is the newest record of jumps that the node has seen in any log.
	record store.Clock
	// time is the cluster's time, in Unix nanoseconds, at which the monotonic clock showed mono.
	time, mono int64
	// slew is a difference that is added gradually.
	slew time.Duration
	// isKnown is false until the starting node has compared the time with the database's clock.
	isKnown bool
}

// A clockReading says that the database's clock showed time between the monotonic times began and ended.
type clockReading struct{ time, began, ended int64 }

func newClock(replacement func() int64) *clock {
	c := &clock{replacement: replacement, doubts: make(chan struct{}, 1)}
	c.setting.Store(&clockSetting{mono: monotonic()})
	c.reading.Store(&clockReading{})
	c.nextComparison.Store(&syncResult{done: make(chan struct{})})
	return c
}

// at returns the cluster's time when the monotonic clock shows mono.
func (s *clockSetting) at(mono int64) int64 {
	elapsed := mono - s.mono
	limit := max(elapsed, 0) / member.SlewRate
	return s.time + elapsed + min(max(int64(s.slew), -limit), limit)
}

// continued returns a copy of s that starts at this moment, without a slew.
func (s *clockSetting) continued() *clockSetting {
	mono := monotonic()
	return &clockSetting{record: s.record, time: s.at(mono), mono: mono, isKnown: s.isKnown}
}

// offsetOf returns how far the database's clock is ahead. Of the possible offsets, it returns the closest to
// zero, so a slow commit never looks like a wrong clock.
func (s *clockSetting) offsetOf(r *clockReading) time.Duration {
	return time.Duration(r.time - min(max(r.time, s.at(r.began)), s.at(r.ended)))
}

// round moves a time that is only a lower bound forward to the database's clock, if that is at most limit ahead.
func (s *clockSetting) round(r *clockReading, limit time.Duration) {
	t := r.time + s.mono - r.ended
	// If the wall clock is among the times that the reading allows, it is the best estimate.
	wall := time.Now().UnixNano() + s.mono - monotonic()
	if t < wall && wall-t <= r.ended-r.began {
		t = wall
	}
	if s.offsetOf(r) <= limit {
		s.time = max(s.time, t)
	}
}

// read returns the cluster's time in Unix nanoseconds, and the setting from which it was computed.
func (c *clock) read() (int64, *clockSetting) {
	s := c.setting.Load()
	if c.replacement != nil {
		return c.replacement(), s
	}
	return s.at(monotonic()), s
}

// now returns the cluster's time in Unix nanoseconds.
func (c *clock) now() int64 {
	now, _ := c.read()
	return now
}

// observe notes that the database's clock showed t between the monotonic time began and now.
func (c *clock) observe(t time.Time, began int64) {
	r := &clockReading{time: t.UnixNano(), began: began, ended: monotonic()}
	for old := c.reading.Load(); old.began < began && !c.reading.CompareAndSwap(old, r); {
		old = c.reading.Load()
	}
	if c.lags() {
		c.doubt()
	}
}

// lags reports whether the database's clock has jumped ahead, or this machine has been suspended.
func (c *clock) lags() bool {
	s := c.setting.Load()
	return s.isKnown && s.offsetOf(c.reading.Load()) > member.MaxSlew
}

func (c *clock) doubt() {
	select {
	case c.doubts <- struct{}{}:
	default:
	}
}

// follow adopts the record of jumps of a store, if it is newer than the node's.
func (c *clock) follow(from *store.Store) {
	record, t := from.Clock()
	for old := c.setting.Load(); record.IsNewer(&old.record); old = c.setting.Load() {
		next := old.continued()
		next.record = record
		for _, k := range record.Corrections {
			if k.Epoch >= old.record.Epoch {
				next.time -= k.From - k.To
			}
		}
		next.time = max(next.time, t)
		next.round(c.reading.Load(), member.MaxSlew)
		if c.setting.CompareAndSwap(old, next) {
			c.doubt()
		}
	}
}

// Now returns the cluster's time, whatever this node's clock shows. It decreases if a jump is taken back.
func (l *Log) Now() time.Time { return time.Unix(0, l.node.clock.now()) }

// TimeOf returns the time at which to evaluate expiries in v, in Unix nanoseconds. It does not include a jump that
// has been taken back, and is otherwise not before v.Time.
func (l *Log) TimeOf(v store.View) int64 {
	now, s := l.node.clock.read()
	switch {
	case s.record.Epoch > v.TimeEpoch():
		return now
	case s.record.Epoch < v.TimeEpoch():
		// The node's time is being set back at this moment.
		return v.Time()
	}
	return max(now, v.Time())
}

// ReliableTime returns the cluster's time without the jumps that may still be taken back, in Unix nanoseconds.
// Base every step that cannot be undone on this time.
func (l *Log) ReliableTime() int64 {
	c := l.node.clock
	now, s := c.read()
	if c.replacement != nil {
		return now
	}
	// A node that was paused or cut off may have missed a correction, so its jumps must not stop being pending.
	r := c.reading.Load()
	const margin = int64(store.ClockTolerance)
	return min(s.record.Reliable(min(now, s.at(r.ended+margin))), r.time+margin)
}

// clockCopy returns the command that gives a store the node's record of jumps.
func (n *Node) clockCopy() store.Command {
	now, s := n.clock.read()
	return store.Command{
		Kind: store.KindTime, TimeChange: store.TimeChange{Kind: store.TimeCopy, Clock: &s.record},
		Time: now, TimeEpoch: s.record.Epoch, Actor: actor, FeatureLevel: n.FeatureLevel(),
	}
}

// clockPrefix returns the commands with which an entry must begin, if its store has the given record of jumps.
func (n *Node) clockPrefix(record store.Clock) []store.Command {
	if n.clock.setting.Load().record.IsNewer(&record) {
		return []store.Command{n.clockCopy()}
	}
	return nil
}

// needsCorrection reports whether a correction of the time must reach the store before its next write does. That
// is so if its time is from the jump, and for reserved tenants, whose credentials are judged by their own record.
func (l *Log) needsCorrection() bool {
	epoch := l.node.clock.setting.Load().record.Epoch
	if epoch == 0 {
		return false
	}
	record, t := l.store.Clock()
	if record.Epoch >= epoch || t <= l.node.clock.now() && !slices.Contains(l.node.config.Reserved, l.tenant) {
		return false
	}
	h := l.currentHead()
	return h.exists()
}
