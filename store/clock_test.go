package store

import (
	"bytes"
	"fmt"
	"testing"
	"time"
)

const testYear = 365 * 24 * time.Hour

// A timedStore applies commands with the times that a leader would give them.
type timedStore struct {
	*Store
	t   *testing.T
	now time.Time
	ids int
}

func newTimedStore(t *testing.T) *timedStore {
	s := &timedStore{Store: New(Options{}), t: t, now: time.Date(2026, 3, 14, 15, 0, 0, 0, time.UTC)}
	s.do(Command{Kind: KindInit, ClusterID: "c", Tenant: "t"})
	return s
}

// do applies c at s.now. It then continues with a store that is restored from a snapshot, so every test
// also shows that snapshots keep the state.
func (s *timedStore) do(c Command) Outcome {
	s.t.Helper()
	clock, _ := s.Clock()
	c.Time, c.TimeEpoch = s.now.UnixNano(), clock.Epoch
	out := apply(s.t, s.Store, s.Revision()+1, c)[0]
	var snapshot bytes.Buffer
	if _, err := s.Capture().WriteTo(&snapshot); err != nil {
		s.t.Fatal(err)
	}
	_, want := s.Hash()
	s.Store = New(Options{})
	if err := s.Restore(&snapshot); err != nil {
		s.t.Fatal(err)
	}
	if _, got := s.Hash(); got != want {
		s.t.Fatalf("got hash %x after a restore, want %x", got, want)
	}
	return out
}

func (s *timedStore) pass(d time.Duration) {
	s.t.Helper()
	s.now = s.now.Add(d)
	s.do(Command{Kind: KindHorizon})
}

func (s *timedStore) change(kind TimeChangeKind, by time.Duration) {
	s.t.Helper()
	clock, _ := s.Clock()
	if out := s.do(Command{Kind: KindTime, TimeChange: TimeChange{Kind: kind, By: by, Version: clock.Version}}); out.Code != OK {
		s.t.Fatal(out.Err())
	}
	s.now = time.Unix(0, s.Time())
}

// request returns a write whose request ID was created at the given time.
func (s *timedStore) request(created time.Time) Command {
	s.ids++
	ms := created.UnixMilli()
	return Command{Kind: KindWrite, Tenant: "t", RequestID: fmt.Sprintf("%08x-%04x-7000-8000-%012x", ms>>16, ms&0xffff, s.ids)}
}

func (s *timedStore) want(what string, c Command, code Code, replayed bool) {
	s.t.Helper()
	if out := s.do(c); out.Code != code || out.Replayed != replayed {
		s.t.Errorf("%s: got %q, replayed %v; want %q, replayed %v", what, out.Code, out.Replayed, code, replayed)
	}
}

func (s *timedStore) wantLag(want time.Duration) {
	s.t.Helper()
	clock, now := s.Clock()
	if got := time.Duration(now - clock.Reliable(now)); got != want {
		s.t.Errorf("the reliable time is %v behind, want %v", got, want)
	}
}

func TestClock_EachJumpIsPendingForAnHour(t *testing.T) {
	s := newTimedStore(t)
	s.change(TimeJump, testYear)
	s.pass(40 * time.Minute)
	s.change(TimeRestart, 5*time.Hour)
	s.wantLag(testYear + 5*time.Hour)
	s.pass(20 * time.Minute)
	s.wantLag(5 * time.Hour)
	// No jump ends while the clocks disagree.
	s.change(TimeAhead, time.Minute)
	s.pass(2 * time.Hour)
	s.wantLag(5 * time.Hour)
	s.change(TimeAhead, 0)
	s.wantLag(0)
}

func TestClock_IgnoresWhatWasProposedBeforeAChange(t *testing.T) {
	s := newTimedStore(t)
	start := s.Time()
	s.change(TimeJump, time.Hour)
	late := Command{Kind: KindHorizon, Time: s.Time()}
	s.change(TimeCorrect, time.Hour)
	again := Command{Kind: KindTime, TimeChange: TimeChange{Kind: TimeCorrect, By: time.Hour, Version: 1}}
	outs := apply(t, s.Store, s.Revision()+1, late, again)
	if s.Time() != start || outs[1].Code != CodePrecondition {
		t.Errorf("the time is off by %v and the second correction got %q, want 0 and a failed precondition", time.Duration(s.Time()-start), outs[1].Code)
	}
}

func TestClock_CopyFollowsAJumpAndItsCorrection(t *testing.T) {
	source, s := newTimedStore(t), newTimedStore(t)
	copyOfSource := func() Command {
		clock, now := source.Clock()
		return Command{Kind: KindTime, TimeChange: TimeChange{Kind: TimeCopy, Clock: &clock}, Time: now, TimeEpoch: clock.Epoch}
	}
	early := s.request(s.now)
	s.want("a request before the jump", early, OK, false)
	source.change(TimeJump, testYear)
	jumped := copyOfSource()
	apply(t, s.Store, s.Revision()+1, jumped)
	s.wantLag(testYear)
	s.want("its retry during the jump", early, OK, true)

	source.change(TimeCorrect, testYear)
	apply(t, s.Store, s.Revision()+1, copyOfSource(), jumped)
	if clock, now := s.Clock(); clock.Epoch != 1 || now != source.Time() {
		t.Errorf("the epoch is %d and the time is off by %v, want 1 and 0", clock.Epoch, time.Duration(now-source.Time()))
	}
	s.want("its retry after the correction", early, OK, true)
}

func TestClock_VoidsTheCredentialsOfAJump(t *testing.T) {
	s := newTimedStore(t)
	before := s.Time()
	s.change(TimeJump, 20*time.Second)
	during := s.Time()
	s.pass(10 * time.Minute)
	s.change(TimeCorrect, 20*time.Second)
	after := s.Time()
	s.pass(time.Minute)
	s.change(TimeJump, time.Hour)
	s.change(TimeCorrect, time.Hour)
	clock, _ := s.Clock()
	if a, b, c := clock.IsVoid(0, before), clock.IsVoid(0, during), clock.IsVoid(1, after); a || !b || c {
		t.Errorf("void from before, during and after the jump: got %v, %v, %v; want only the second", a, b, c)
	}

	// After the wait, revocations may have been deleted.
	s.change(TimeJump, testYear)
	s.pass(JumpWait)
	s.change(TimeReset, testYear)
	clock, _ = s.Clock()
	if !clock.IsVoid(0, before) || clock.IsVoid(clock.Epoch, s.Time()) {
		t.Error("after a late reset, want all earlier credentials to be void, and new ones to be valid")
	}
}

func TestClock_ListsAreBounded(t *testing.T) {
	var c Clock
	now := int64(testYear)
	for range 2 * maxCorrections {
		c.jump(now+int64(time.Hour), TimeChange{Kind: TimeJump, By: time.Hour})
		c.correct(now+int64(time.Hour), TimeChange{Kind: TimeCorrect, By: time.Hour})
	}
	if len(c.Corrections) != maxCorrections || !c.IsVoid(0, now+int64(time.Hour)) {
		t.Errorf("got %d corrections, want %d that still cover the first", len(c.Corrections), maxCorrections)
	}
	for range 2 * maxJumps {
		now += int64(time.Minute)
		c.jump(now, TimeChange{Kind: TimeRestart, By: time.Minute})
	}
	if len(c.Jumps) != maxJumps || c.Reliable(now) != int64(testYear) {
		t.Errorf("got %d jumps and the reliable time %d, want %d and %d", len(c.Jumps), c.Reliable(now), maxJumps, int64(testYear))
	}
}

func TestRequests_TakeEffectOnceAcrossACorrection(t *testing.T) {
	s := newTimedStore(t)
	early := s.request(s.now)
	s.want("before the jump", early, OK, false)
	s.change(TimeJump, time.Hour)
	ahead := s.request(s.now)
	s.want("an ID from a wrong clock", ahead, OK, false)
	s.want("an ID from a right clock", s.request(s.now.Add(-time.Hour)), OK, false)
	s.change(TimeCorrect, time.Hour)
	s.want("a retry from before the jump", early, OK, true)
	s.want("a new ID", s.request(s.now), OK, false)

	s.pass(30 * time.Minute)
	if got := s.Stats().Requests; got != 1 {
		t.Errorf("got %d stored outcomes, want only the one from the wrong clock", got)
	}
	s.pass(30 * time.Minute)
	s.want("a retry from the wrong clock, at its time", ahead, OK, true)
	s.want("a new ID at that time", s.request(s.now), OK, false)
}

func TestRequests_WorkWhileTheTimeIsAhead(t *testing.T) {
	s := newTimedStore(t)
	early := s.request(s.now)
	s.want("before the jump", early, OK, false)
	s.change(TimeRestart, testYear)
	ahead := s.request(s.now)
	s.want("an ID from a wrong clock", ahead, OK, false)
	s.pass(2 * time.Hour)
	s.change(TimeAhead, testYear)
	s.want("an ID from a right clock", s.request(s.now.Add(-testYear)), OK, false)
	s.want("a forgotten ID", ahead, CodeRequestTooOld, false)

	// Clocks that are wrongly behind do not make a forgotten ID acceptable.
	s.change(TimeAhead, testYear+2*time.Hour)
	s.want("a forgotten ID from before the jump", early, CodeRequestTooOld, false)

	s.change(TimeReset, testYear)
	s.pass(testYear - 2*time.Hour)
	s.want("a new ID at the time of the jump", s.request(s.now), OK, false)
}

func TestTimeRanges_KeepEveryTime(t *testing.T) {
	var ranges timeRanges
	at := func(i int) int64 { return int64(i*37%100) * int64(time.Hour) }
	ranges.add(int64(testYear))
	for i := range 100 {
		ranges.add(at(i))
	}
	for i := range 100 {
		if !ranges.contains(at(i)) {
			t.Fatalf("%v lacks %d", ranges, at(i))
		}
	}
	if len(ranges) > maxTimeRanges || ranges.contains(int64(testYear/2)) {
		t.Errorf("got %v, want at most %d ranges that keep the largest gap", ranges, maxTimeRanges)
	}
}

func TestTimeline_FollowsACorrection(t *testing.T) {
	s := newTimedStore(t)
	s.do(Command{Kind: KindWrite, Tenant: "t", Records: []RecordUpdate{{Key: StoreRecord, Value: []byte("x")}}})
	s.change(TimeJump, testYear)
	first := write(t, OpTouch, "doc:a#viewer@user:a")
	first.Tenant = "t"
	during := s.do(first).Revision
	s.change(TimeCorrect, testYear)
	corrected := s.now
	s.pass(time.Minute)
	second := write(t, OpTouch, "doc:b#viewer@user:a")
	second.Tenant = "t"
	after := s.do(second).Revision
	v := must[View](t)(s.View("t", 0))
	for rev, want := range map[uint64]time.Time{during: corrected, after: s.now} {
		if got, _ := v.ChangedAt(rev); !got.Equal(want) {
			t.Errorf("revision %d changed at %v, want %v", rev, got, want)
		}
	}
}
