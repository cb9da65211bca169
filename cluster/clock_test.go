package cluster

import (
	"testing"
	"time"
)

// fakeClocks are the wall and the monotonic clock, set by the test.
type fakeClocks struct{ wall, mono int64 }

func (f *fakeClocks) advance(d time.Duration) { f.wall += int64(d); f.mono += int64(d) }

// newClock returns a clock that knows the time, one hour after the epoch.
func newClock() (*clock, *fakeClocks) {
	f := &fakeClocks{wall: int64(time.Hour), mono: 7}
	c := &clock{wall: func() int64 { return f.wall }, mono: func() int64 { return f.mono }}
	c.advance(f.wall)
	return c, f
}

func TestClock_FollowsAClockThatIsRight(t *testing.T) {
	c, f := newClock()
	for range 1000 {
		f.advance(37 * time.Millisecond)
		if got := c.now(); got != f.wall || c.offset() != 0 {
			t.Fatalf("%v, off by %v; want %v", got, c.offset(), f.wall)
		}
	}
}

func TestClock_SetAheadLeadsByTheLimitOnce(t *testing.T) {
	c, f := newClock()
	right := f.wall
	f.wall += int64(10 * 365 * 24 * time.Hour)
	for range 1000 { // slack must not add up over many commands
		f.advance(time.Second)
		right += int64(time.Second)
		if got := time.Duration(c.now() - right); got < 0 || got > 10*time.Second+time.Second {
			t.Fatalf("the time is %v ahead, want 0 to 11s", got)
		}
	}
	if c.offset() < 9*365*24*time.Hour {
		t.Errorf("got offset %v, want at least nine years", c.offset())
	}
}

func TestClock_SetBackKeepsAdvancing(t *testing.T) {
	c, f := newClock()
	right, last := f.wall, c.now()
	f.wall -= int64(30 * time.Minute)
	for range 1000 {
		f.advance(time.Second)
		right += int64(time.Second)
		now := c.now()
		if now <= last || now > right || time.Duration(right-now) > 2*time.Second {
			t.Fatalf("%v after %v, %v behind", now, last, time.Duration(right-now))
		}
		last = now
	}
	if c.offset() > -29*time.Minute {
		t.Errorf("got offset %v, want at least 29m behind", c.offset())
	}
}

// If the wall clock is set back because it was ahead, the time returns to it
// eventually.
func TestClock_SlightlyAheadComesBack(t *testing.T) {
	c, f := newClock()
	f.wall += int64(5 * time.Second)
	c.now()
	f.wall -= int64(5 * time.Second)
	for range 2 * 5 * clockDrift {
		f.advance(time.Second)
		c.now()
	}
	if got := c.now(); got != f.wall {
		t.Errorf("the time is %v ahead of the wall clock, want 0", time.Duration(got-f.wall))
	}
}

func TestClock_TakesWhatTheLogSays(t *testing.T) {
	c, f := newClock()
	c.observe(f.wall-int64(time.Minute), true)
	if got := c.now(); got != f.wall {
		t.Errorf("a command of the past sets it back by %v", time.Duration(f.wall-got))
	}
	c.observe(f.wall+int64(time.Hour), true)
	if got := c.now(); got != f.wall+int64(time.Hour) {
		t.Errorf("%v behind what is in the log", time.Duration(f.wall+int64(time.Hour)-got))
	}
}

func TestClock_OldCommandsDoNotTellTheTime(t *testing.T) {
	f := &fakeClocks{wall: int64(100 * time.Hour), mono: 5}
	c := &clock{wall: func() int64 { return f.wall }, mono: func() int64 { return f.mono }}
	c.observe(int64(time.Hour), false) // replayed
	if c.isKnown() || c.offset() != 0 {
		t.Errorf("got known %v and offset %v, want false and 0", c.isKnown(), c.offset())
	}
	c.advance(f.wall)
	if got := c.now(); !c.isKnown() || got != f.wall {
		t.Errorf("the time is %v behind the wall clock, want 0 and a known time", time.Duration(f.wall-got))
	}
}

// The time that a majority reports is used only if it is ahead of the clock. Otherwise it must not
// refill the allowance for jumps of the wall clock.
func TestClock_MajorityMovesItOnlyAhead(t *testing.T) {
	c, f := newClock()
	right := f.wall
	f.wall += int64(time.Hour)
	for range 100 {
		f.advance(time.Second)
		right += int64(time.Second)
		c.advance(right)
		if got := time.Duration(c.now() - right); got > 11*time.Second {
			t.Fatalf("the time is %v ahead, want at most 11s", got)
		}
	}
	c.advance(f.wall)
	if got := c.now(); got != f.wall {
		t.Errorf("the time is %v behind the wall clock, want 0", time.Duration(f.wall-got))
	}
}
