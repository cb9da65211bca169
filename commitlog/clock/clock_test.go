package clock

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/pemba-authz/pemba/store"
)

const (
	year  = 365 * 24 * time.Hour
	start = int64(50 * year)
)

// voters are clocks that share one monotonic clock, which the test advances.
type voters struct {
	t      *testing.T
	mono   int64
	clocks []*Clock
	// ahead holds how far each wall clock is ahead of the real time.
	ahead []time.Duration
	// isDown marks the voters that do not respond.
	isDown []bool
}

func newVoters(t *testing.T, count int) *voters {
	v := &voters{t: t, ahead: make([]time.Duration, count), isDown: make([]bool, count)}
	for i := range count {
		c := New(func() (int64, int64) { return start + v.mono + int64(v.ahead[i]), v.mono })
		c.Raise(store.Watermark{Time: start})
		v.clocks = append(v.clocks, c)
	}
	v.compare()
	return v
}

func (v *voters) compare() {
	for _, c := range v.clocks {
		p := c.Compare()
		for i, other := range v.clocks {
			if !v.isDown[i] {
				p.Add(other.Read())
			}
		}
		p.End(len(v.clocks))
	}
}

// set sets the wall clocks of the first voters, and runs a comparison.
func (v *voters) set(ahead ...time.Duration) {
	copy(v.ahead, ahead)
	v.compare()
}

// run lets d pass with a comparison every 10 seconds, and checks that no watermark falls.
func (v *voters) run(d time.Duration) {
	v.t.Helper()
	for range d / (10 * time.Second) {
		before := v.clocks[0].Read().Watermark
		v.mono += int64(10 * time.Second)
		v.compare()
		if after := v.clocks[0].Read().Watermark; before.Replaces(after) {
			v.t.Fatalf("the watermark has fallen from %+v to %+v", before, after)
		}
	}
}

// want checks how far the time and the watermark of the first voter are ahead of the real time.
func (v *voters) want(wantTime, wantWatermark time.Duration) {
	v.t.Helper()
	r, err := v.clocks[0].Verified(v.t.Context())
	if err != nil {
		v.t.Fatal(err)
	}
	gotTime, gotWatermark := time.Duration(r.Time()-start-v.mono), time.Duration(r.Watermark.Time-start-v.mono)
	if gotTime != wantTime || gotWatermark != wantWatermark {
		v.t.Errorf("the time is %v ahead and the watermark %v, want %v and %v", gotTime, gotWatermark, wantTime, wantWatermark)
	}
}

func (v *voters) wantProblem(voter int, isOutvoted bool, text string) {
	v.t.Helper()
	c := v.clocks[voter]
	_, err := c.Verified(v.t.Context())
	if errors.Is(err, ErrWrong) != isOutvoted || !strings.Contains(c.Problem(), text) || (text == "" && c.Problem() != "") {
		v.t.Errorf("voter %d: got %v and the problem %q, want outvoted %v and %q", voter, err, c.Problem(), isOutvoted, text)
	}
}

func TestWatermark_RunsAtHalfSpeedAfterAStepBack(t *testing.T) {
	v := newVoters(t, 1)
	v.set(-10 * time.Minute)
	v.want(0, 0)
	v.wantProblem(0, false, "reset-time")
	v.run(10 * time.Minute)
	v.want(-5*time.Minute, -5*time.Minute)
	v.run(20 * time.Minute)
	v.want(-10*time.Minute, -10*time.Minute)
	v.wantProblem(0, false, "")
}

func TestWatermark_CatchesUpAnHourAfterAJump(t *testing.T) {
	v := newVoters(t, 3)
	v.run(2 * time.Hour)
	v.set(year, year, year)
	v.run(59 * time.Minute)
	v.want(year, 0)
	v.run(3 * time.Minute)
	v.want(year, year)
}

func TestWatermark_IgnoresJumpsThatEndWithinAnHour(t *testing.T) {
	v := newVoters(t, 1)
	for range 3 {
		v.set(year)
		v.run(50 * time.Minute)
		v.set(0)
		v.want(0, 0)
	}
}

func TestWatermark_IgnoresAMinorityAndTimeWithoutAMajority(t *testing.T) {
	v := newVoters(t, 3)
	v.set(0, 0, year)
	v.run(2 * time.Hour)
	v.want(0, 0)
	v.set(year, year, year)
	v.isDown[1], v.isDown[2] = true, true
	v.run(2 * time.Hour)
	v.isDown[1], v.isDown[2] = false, false
	v.run(time.Minute)
	v.want(year, 0)
}

// The machine's time synchronization keeps running while a process is frozen.
func TestWatermark_CountsTheTimeBetweenComparisons(t *testing.T) {
	v := newVoters(t, 3)
	v.set(year, year, year)
	v.run(2 * time.Minute)
	v.mono += int64(2 * time.Hour)
	v.compare()
	v.want(year, year)
}

func TestWatermark_OfASoleVoterCatchesUpAnHourAfterALeap(t *testing.T) {
	for _, uptime := range []time.Duration{0, 2 * time.Hour} {
		v := newVoters(t, 1)
		v.run(uptime)
		v.mono += int64(year)
		v.compare()
		v.run(59 * time.Minute)
		v.want(0, -year)
		v.run(3 * time.Minute)
		v.want(0, 0)
	}
}

// NTP steps each machine at another moment. The last one must not stay ahead of the others.
func TestWatermark_StandsStillWhileTheClockIsOutvoted(t *testing.T) {
	v := newVoters(t, 3)
	v.set(0, -time.Hour, -time.Hour)
	v.run(5 * time.Minute)
	v.wantProblem(0, true, "1h0m0s ahead")
	v.set(-time.Hour)
	v.wantProblem(0, false, "reset-time")

	// A watermark that is too high nevertheless stands still until the other watermarks catch up.
	v.clocks[0].Raise(store.Watermark{Time: v.clocks[1].Read().Time() + int64(time.Minute)})
	v.compare()
	v.wantProblem(0, true, "Wait for twice that time")
	v.run(2 * time.Minute)
	v.wantProblem(0, false, "reset-time")
}

func TestWatermark_FollowsThatOfAMajority(t *testing.T) {
	v := newVoters(t, 3)
	v.set(time.Hour, time.Hour, time.Hour)
	for i, want := range []time.Duration{0, time.Hour} {
		v.clocks[i+1].Raise(store.Watermark{Time: start + int64(time.Hour)})
		v.compare()
		v.want(time.Hour, want)
	}
}

func TestWatermark_StaysLowAfterAReset(t *testing.T) {
	v := newVoters(t, 3)
	v.set(year, year, year)
	v.run(2 * time.Hour)
	v.set(0, 0, 0)
	old := v.clocks[0].Read().Watermark
	v.clocks[0].Raise(store.Watermark{Resets: 1, Time: start + v.mono})
	v.clocks[0].Raise(old)
	v.run(time.Minute)
	v.want(0, 0)
}

func TestComparison_OutvotesAClockUntilAMajorityConfirmsIt(t *testing.T) {
	v := newVoters(t, 3)
	v.set(Tolerance)
	v.wantProblem(0, false, "")
	v.set(-time.Minute)
	v.wantProblem(0, true, "1m0s behind")
	v.wantProblem(1, false, "")
	v.isDown[2] = true
	v.compare()
	v.wantProblem(0, true, "1m0s behind")
	v.clocks = v.clocks[:2]
	v.compare()
	v.wantProblem(0, true, "1m0s behind")
	v.set(0)
	v.wantProblem(0, false, "")
}

func TestComparison_OnlyWarnsIfNoMajorityAgrees(t *testing.T) {
	v := newVoters(t, 3)
	v.set(0, time.Minute, time.Hour)
	for i := range 3 {
		v.wantProblem(i, false, "No majority")
	}
}

func TestComparison_IsVoidAfterAStep(t *testing.T) {
	v := newVoters(t, 1)
	p := v.clocks[0].Compare()
	p.Add(v.clocks[0].Read())
	v.ahead[0] = time.Hour
	if p.End(1) {
		t.Error("a comparison during a step has ended, want it to be repeated")
	}
}

func TestVerified_WaitsForAComparisonAfterAStep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v := newVoters(t, 3)
		c := v.clocks[0]
		v.ahead[0] = time.Hour
		if _, err := c.Verified(t.Context()); !errors.Is(err, ErrWrong) {
			t.Errorf("without a comparison: got %v, want ErrWrong", err)
		}

		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		v.ahead[0] = 0
		go c.Watch(ctx, v.compare)
		synctest.Wait()
		began := time.Now()
		v.ahead[0] = 5 * time.Second
		v.want(5*time.Second, 0)
		if waited := time.Since(began); waited > 0 {
			t.Errorf("the comparison began after %v, want at once", waited)
		}
	})
}

func TestAgreed_IsWhatAMajorityHasShown(t *testing.T) {
	v := newVoters(t, 3)
	c := v.clocks[0]
	want := func(wall, lead time.Duration) {
		t.Helper()
		r, err := c.Agreed(t.Context())
		if got := time.Duration(r.Wall - start); err != nil || got != wall || r.Watermark.Time != start || c.Lead() != lead {
			t.Errorf("got a wall clock %v ahead, %+v, a lead of %v and %v; want %v, the first watermark and %v", got, r.Watermark, c.Lead(), err, wall, lead)
		}
	}
	c.Raise(store.Watermark{Time: start + int64(year)})
	v.set(time.Second)
	want(time.Second, 0)
	v.set(year)
	want(0, year)
	v.set(-year)
	want(0, -year)
	v.isDown[2] = true
	v.set(0, -time.Hour)
	want(-time.Hour, time.Hour)
}

func TestWatermark_CountsAGapOnlyIfAMajorityConfirmsIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v := newVoters(t, 3)
		v.mono += int64(time.Minute)
		v.compare()
		v.want(0, 0)

		c, source := v.clocks[0], v.clocks[0].source
		c.source = func() (int64, int64) {
			wall, mono := source()
			return wall + int64(year), mono + int64(year)
		}
		c.markSeen()
		_, verifyErr := c.Verified(t.Context())
		v.isDown[1], v.isDown[2] = true, true
		v.compare()
		if _, err := c.Agreed(t.Context()); !errors.Is(err, ErrWrong) || !errors.Is(verifyErr, ErrWrong) {
			t.Errorf("after a leap: got %v from Verified and %v from Agreed, want ErrWrong", verifyErr, err)
		}
		v.isDown[1], v.isDown[2] = false, false
		v.set(-year)
		v.want(0, 0)
	})
}

// A node whose database is unreachable completes no comparison, but must still serve requests.
func TestVerified_NeedsNoComparisonWithoutAStepOrAGap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		c := New(func() (int64, int64) { return time.Now().UnixNano(), int64(time.Since(began)) })
		c.Compare().End(1)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go c.Watch(ctx, func() { <-ctx.Done() })
		<-time.After(time.Hour)
		if _, err := c.Verified(ctx); err != nil {
			t.Error(err)
		}
	})
}
