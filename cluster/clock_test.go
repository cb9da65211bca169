package cluster

import (
	"os"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/cluster/member"
	"github.com/pemba-authz/pemba/store"
)

// fakeClocks are the wall and the monotonic clock, set by the test.
type fakeClocks struct{ wall, mono int64 }

func (f *fakeClocks) advance(d time.Duration) { f.wall += int64(d); f.mono += int64(d) }

// knownClock returns a clock that knows the time, one year after the epoch.
func knownClock() (*clock, *fakeClocks) {
	f := &fakeClocks{wall: int64(year), mono: 7}
	c := newClock(func() int64 { return f.wall }, func() int64 { return f.mono })
	c.adjust(0, f.wall, 0)
	return c, f
}

func TestClock_IgnoresTheWallClock(t *testing.T) {
	for _, wrong := range []time.Duration{0, time.Hour, -time.Hour} {
		c, f := knownClock()
		f.wall += int64(wrong)
		f.advance(time.Minute)
		if got := time.Duration(c.now()); got != year+time.Minute || c.offset() != wrong {
			t.Errorf("got the time %v and the offset %v, want %v and %v", got, c.offset(), year+time.Minute, wrong)
		}
	}
}

func TestClock_SlewsWithoutGoingBack(t *testing.T) {
	c, f := knownClock()
	c.adjust(0, 0, -time.Second)
	last := c.now()
	for range 2 * member.SlewRate {
		f.advance(time.Second)
		now := c.now()
		if now <= last {
			t.Fatalf("got %d after %d, want a later time", now, last)
		}
		last = now
	}
	if got := time.Duration(last - f.wall); got != -time.Second {
		t.Errorf("the time differs by %v, want -1s", got)
	}
}

func TestClock_AsksAgainAfterACorrectionOfUnknownAge(t *testing.T) {
	c, f := knownClock()
	c.observe(&store.Clock{Version: 1}, f.wall+int64(time.Hour))
	jumped := c.now()
	c.observe(&store.Clock{Version: 2, Epoch: 1}, f.wall-int64(time.Minute))
	// An answer from before the correction must not bring the jump back.
	c.adjust(1, jumped, 0)
	if c.isKnown() || len(c.doubts) != 1 || c.now() > f.wall {
		t.Errorf("got known %v, %d signals and a lead of %v; want false, 1 and none", c.isKnown(), len(c.doubts), time.Duration(c.now()-f.wall))
	}
}

func TestNextTimeChange(t *testing.T) {
	const now, h = int64(10 * year), time.Hour
	recent := []store.Jump{{To: now - int64(2*h), By: h}, {To: now, By: 2 * h}}
	for _, tc := range []struct {
		name    string
		record  store.Clock
		offsets []time.Duration
		want    store.TimeChange
	}{
		{name: "one clock ahead, one behind", offsets: []time.Duration{-h, 0, h}},
		{name: "one of two answers ahead", offsets: []time.Duration{0, h}},
		{name: "a majority ahead", offsets: []time.Duration{0, h, 2 * h}, want: store.TimeChange{Kind: store.TimeJump, By: h}},
		{name: "a majority behind", offsets: []time.Duration{-2 * h, -h, 0}, want: store.TimeChange{Kind: store.TimeAhead, By: h}},
		{name: "still behind", record: store.Clock{Ahead: h}, offsets: []time.Duration{-h, -h, 0}},
		{name: "no majority has caught up", record: store.Clock{Ahead: h}, offsets: []time.Duration{-h, 0}},
		{name: "caught up", record: store.Clock{Ahead: h}, offsets: []time.Duration{-h, 0, 0}, want: store.TimeChange{Kind: store.TimeAhead}},
		{name: "back from one jump", record: store.Clock{Jumps: recent}, offsets: []time.Duration{-2 * h, -2 * h, 0},
			want: store.TimeChange{Kind: store.TimeCorrect, By: 2 * h}},
		{name: "back from both jumps", record: store.Clock{Jumps: recent}, offsets: []time.Duration{-3 * h, -3*h + time.Second},
			want: store.TimeChange{Kind: store.TimeCorrect, By: 3 * h}},
		{name: "one clock back", record: store.Clock{Jumps: recent}, offsets: []time.Duration{-3 * h, 0, 0}},
		{name: "further back than the jumps", record: store.Clock{Jumps: recent}, offsets: []time.Duration{-4 * h, -4 * h},
			want: store.TimeChange{Kind: store.TimeAhead, By: 4 * h}},
		{name: "back too late", record: store.Clock{Ahead: h, Jumps: []store.Jump{{To: now - int64(h), By: h}}}, offsets: []time.Duration{-h, -h}},
		{name: "back after a restart", record: store.Clock{Ahead: h, Jumps: []store.Jump{{To: now, By: h, NeedsOperator: true}}},
			offsets: []time.Duration{-h, -h}},
	} {
		got, isDue := (&member.Clocks{Offsets: tc.offsets, Quorum: 2}).NextChange(tc.record, now)
		if got != tc.want || isDue != (tc.want.Kind != 0) {
			t.Errorf("%s: got %+v, due %v; want %+v", tc.name, got, isDue, tc.want)
		}
	}
}

// An idle node writes no commands, so only its time file knows how far the time had come.
func TestTimeFile_KeepsTheTimeAcrossARestart(t *testing.T) {
	f := &fakeClocks{wall: int64(year)}
	cfg := testConfig(fastDir(t))
	run := func(wall int64) *Node {
		cfg.Now = func() int64 { return wall }
		return open(t, cfg)
	}
	n := run(f.wall)
	f.advance(time.Hour)
	n.clock.adjust(0, f.wall, 0)
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
	n = run(int64(year - time.Hour))
	if got := n.Now().UnixNano(); got != f.wall {
		t.Errorf("the time is off by %v after a restart with a clock that is behind, want 0", time.Duration(got-f.wall))
	}

	dir := &dataDir{path: t.TempDir()}
	if err := dir.saveTime(3, f.wall); err != nil {
		t.Fatal(err)
	}
	if got := dir.savedTime(4); got != 0 {
		t.Errorf("got %d from the file of another version, want 0", got)
	}
	damaged := must(os.ReadFile(dir.file(timeFile)))
	damaged[timeFileSumAt-1] ^= 1
	if err := os.WriteFile(dir.file(timeFile), damaged, 0o600); err != nil {
		t.Fatal(err)
	}
	if got := dir.savedTime(3); got != 0 {
		t.Errorf("got %d from a damaged file, want 0", got)
	}
}
