package cluster

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/pemba-authz/pemba/cluster/member"
	"github.com/pemba-authz/pemba/internal/system/faulty"
	"github.com/pemba-authz/pemba/store"
)

const (
	// maxApplyDelay is the time that a command usually needs at most to be committed and applied.
	maxApplyDelay = 250 * time.Millisecond
)

// clock is a node's copy of the cluster's time; see TIME.md. It advances with the monotonic clock, and
// changes otherwise only through the log, or when the leader or the voters say so. It is safe for
// concurrent use, and reading it takes no lock.
type clock struct {
	// wall returns the wall clock in Unix nanoseconds, and mono the nanoseconds since an arbitrary start.
	wall, mono func() int64
	// trustsWall says that there is no monotonic clock, as in tests that set the time. mono is then wall, and
	// the time is that of the wall clock or of the newest command, whichever is later.
	trustsWall bool
	// doubts receives a value when the time becomes unknown or may lag. Its capacity is 1.
	doubts chan struct{}
	// compared describes the last comparison of this copy with the leader's, or with the voters' clocks.
	compared atomic.Pointer[clockComparison]

	// wasKnown is set once the time has been known.
	wasKnown atomic.Bool

	// mu serializes the changes of setting.
	mu      sync.Mutex
	setting atomic.Pointer[clockSetting]
}

// A clockSetting ties the cluster's time to the monotonic clock. It is immutable once published.
type clockSetting struct {
	// time is the cluster's time, in Unix nanoseconds, at which the monotonic clock showed mono.
	time, mono int64
	// slew is a difference, in nanoseconds, that is added gradually.
	slew int64
	// version and epoch are those of the store.Clock to which time belongs.
	version uint64
	epoch   uint32
	// isKnown says that time was current. Otherwise it only continues from a command, which may be old.
	isKnown bool
}

// at returns the cluster's time according to s when the monotonic clock shows mono.
func (c *clock) at(s *clockSetting, mono int64) int64 {
	if c.trustsWall {
		return max(s.time, mono)
	}
	elapsed := max(mono-s.mono, 0)
	limit := elapsed / member.SlewRate
	return s.time + elapsed + min(max(s.slew, -limit), limit)
}

// newClock returns a clock that does not know the time yet. If mono is nil, the wall clock replaces it,
// so that jumps are not detected.
func newClock(wall, mono func() int64) *clock {
	c := &clock{wall: wall, mono: mono, doubts: make(chan struct{}, 1)}
	if mono == nil {
		c.mono = wall
		c.trustsWall = true
	}
	c.setting.Store(&clockSetting{mono: c.mono()})
	c.compared.Store(&clockComparison{skew: c.skew(), replaced: make(chan struct{})})
	return c
}

// read returns the cluster's time in Unix nanoseconds, and the setting from which it was computed.
func (c *clock) read() (int64, *clockSetting) {
	s := c.setting.Load()
	return c.at(s, c.mono()), s
}

// now returns the cluster's time in Unix nanoseconds.
func (c *clock) now() int64 {
	now, _ := c.read()
	return now
}

// nowOrWall returns the cluster's time, or the wall clock until that time has become known.
func (c *clock) nowOrWall() time.Time {
	if !c.wasKnown.Load() {
		return time.Unix(0, c.wall())
	}
	return time.Unix(0, c.now())
}

func (c *clock) isKnown() bool { return c.setting.Load().isKnown }

// observe follows the store, which has the given record of jumps and the time t.
func (c *clock) observe(record *store.Clock, t int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	old := c.setting.Load()
	mono := c.mono()
	now := c.at(old, mono)
	if record.Version == old.version && t <= now {
		return
	}
	next := &clockSetting{time: max(now, t), mono: mono, version: record.Version, epoch: record.Epoch, isKnown: old.isKnown}
	if record.Epoch != old.epoch {
		// The time was set back, and this node cannot tell how long ago.
		next.time = t
		next.isKnown = false
	}
	if old.isKnown && record.Version != old.version {
		// If the wall clock agrees, it also accounts for the time that the command has taken.
		wall := c.wall()
		if time.Duration(wall-t).Abs() <= maxApplyDelay {
			next.time = max(next.time, wall)
			next.isKnown = true
		}
	}
	c.setting.Store(next)
	if old.isKnown && !next.isKnown {
		c.doubt()
	}
}

// doubt makes watchClock compare the time at once.
func (c *clock) doubt() {
	select {
	case c.doubts <- struct{}{}:
	default:
	}
}

// adjust moves the time forward to at least t, makes it known, and then adds slew gradually. It does
// nothing if the store.Clock no longer has the given version.
func (c *clock) adjust(version uint64, t int64, slew time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	old := c.setting.Load()
	if old.version != version {
		return
	}
	mono := c.mono()
	c.setting.Store(&clockSetting{time: max(c.at(old, mono), t), mono: mono, slew: int64(slew), version: version, epoch: old.epoch, isKnown: true})
	c.wasKnown.Store(true)
}

// setBack replaces the time by the earlier time t. It does nothing if the store.Clock no longer has the
// given version.
func (c *clock) setBack(version uint64, t int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	old := c.setting.Load()
	if old.version == version {
		c.setting.Store(&clockSetting{time: t, mono: c.mono(), version: version, epoch: old.epoch, isKnown: old.isKnown})
	}
}

// offsetOf returns how far another clock is ahead of this one. The other clock showed t at some moment
// after this one showed asked. Of the possible offsets, it returns the closest to zero, so a delay never
// looks like a wrong clock.
func (c *clock) offsetOf(t, asked int64) time.Duration {
	return time.Duration(t - min(max(t, asked), c.now()))
}

// wallOffset returns how far the wall clock is ahead of the cluster's time.
func (c *clock) wallOffset() time.Duration {
	asked := c.now()
	return c.offsetOf(c.wall(), asked)
}

// offset returns the result of wallOffset, or 0 if that is within store.ClockTolerance or the time is
// unknown.
func (c *clock) offset() time.Duration {
	offset := c.wallOffset()
	if !c.isKnown() || offset.Abs() <= store.ClockTolerance {
		return 0
	}
	return offset
}

// Now returns the cluster's time, whatever this node's clock shows. A starting node returns its wall clock
// until it has learned the time. The time decreases if a jump is taken back.
func (n *Node) Now() time.Time { return n.clock.nowOrWall() }

// TimeOf returns the time at which to evaluate expiries in v, in Unix nanoseconds. It is not before
// v.Time, and does not include a jump that v has taken back.
func (n *Node) TimeOf(v store.View) int64 {
	if faulty.ReadsUseWallClock {
		return max(n.cfg.Now(), v.Time())
	}
	now, s := n.clock.read()
	if s.epoch < v.TimeEpoch() {
		// The time is being set back at this moment.
		return v.Time()
	}
	return max(now, v.Time())
}

// ReliableTime returns the cluster's time without the jumps that may still be taken back, in Unix
// nanoseconds. Base every step that cannot be undone on this time.
func (n *Node) ReliableTime() int64 {
	record, t := n.store.Clock()
	now, s := n.clock.read()
	if s.version == record.Version {
		t = max(t, now)
	}
	return record.Reliable(t)
}
