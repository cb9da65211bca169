package store

import (
	"bytes"
	"fmt"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/test/harness"
)

const testYear = 365 * 24 * time.Hour

// A timedStore applies commands with the times that a leader would give them.
type timedStore struct {
	*Store
	t   *testing.T
	now time.Time
	// jumped is how far now is ahead of the watermark.
	jumped time.Duration
	resets uint32
	ids    int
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
	c.Time = s.now.UnixNano()
	c.Watermark = Watermark{Resets: s.resets, Time: c.Time - int64(s.jumped)}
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

// jump moves the wall clock, but not the watermark.
func (s *timedStore) jump(by time.Duration) {
	s.t.Helper()
	s.jumped += by
	s.pass(by)
}

func (s *timedStore) reset(by time.Duration) {
	s.t.Helper()
	s.resets++
	s.now = s.now.Add(-by)
	s.do(Command{Kind: KindResetTime})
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

func TestApply_DecidesByTheCommandsTimeButNotBelowTheWatermark(t *testing.T) {
	s := New(Options{})
	for i, step := range []struct {
		why       string
		time      int64
		watermark Watermark
		want      int64
	}{
		{"a jump", 900, Watermark{Time: 100}, 900},
		{"a command without a time", 0, Watermark{}, 900},
		{"the return from the jump", 110, Watermark{Time: 105}, 110},
		{"a leader with an older watermark", 50, Watermark{Time: 50}, 105},
		{"a reset", 20, Watermark{Resets: 1, Time: 20}, 20},
		{"a command from before the reset", 120, Watermark{Time: 120}, 20},
	} {
		apply(t, s, uint64(i+1), Command{Kind: KindHorizon, Time: step.time, Watermark: step.watermark})
		if s.Time() != step.want {
			t.Errorf("after %s: got the time %d, want %d", step.why, s.Time(), step.want)
		}
	}
}

func TestRequests_TakeEffectOnceAcrossAClockJump(t *testing.T) {
	s := newTimedStore(t)
	early := s.request(s.now)
	s.want("before the jump", early, OK, false)
	s.jump(time.Hour)
	ahead := s.request(s.now)
	s.want("an ID from a wrong clock", ahead, OK, false)
	s.want("an ID from a right clock", s.request(s.now.Add(-time.Hour)), OK, false)
	s.jump(-time.Hour)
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

func TestRequests_StayForgottenAfterAReset(t *testing.T) {
	for _, by := range []time.Duration{5 * time.Minute, testYear} {
		s := newTimedStore(t)
		early := s.request(s.now)
		s.want("the first attempt", early, OK, false)
		s.pass(by + 6*time.Minute)
		s.want("a late retry", early, CodeRequestTooOld, false)
		s.reset(by)
		s.want("the retry after a reset", early, CodeRequestTooOld, false)
		s.want("a new ID", s.request(s.now), OK, false)
	}
}

func TestTimeline_RecoversFromAClockJump(t *testing.T) {
	s := newTimedStore(t)
	s.do(Command{Kind: KindWrite, Tenant: "t", Records: []RecordUpdate{{Key: StoreRecord, Value: []byte("x")}}})
	s.jump(testYear)
	first := write(t, OpTouch, "doc:a#viewer@user:a")
	first.Tenant = "t"
	during := s.do(first).Revision
	s.jump(-testYear)
	second := write(t, OpTouch, "doc:b#viewer@user:a")
	second.Tenant = "t"
	after := s.do(second).Revision
	v := harness.Must(s.View("t", 0))
	for rev, want := range map[uint64]time.Time{during: s.now, after: s.now} {
		if got, _ := v.ChangedAt(rev); !got.Equal(want) {
			t.Errorf("revision %d changed at %v, want %v", rev, got, want)
		}
	}
}

func TestApply_RevokesTuplesThatLookExpired(t *testing.T) {
	for name, revocation := range map[string]Command{
		"a deletion":    write(t, OpDelete, "doc:a#viewer@user:eve"),
		"a replacement": write(t, OpReplace, "doc:a#viewer@user:ann"),
	} {
		s := newTimedStore(t)
		grant := write(t, OpTouch, "doc:a#viewer@user:eve[expiration:2026-03-14T16:00:00Z]")
		grant.Tenant, revocation.Tenant, revocation.RejectAbsent = "t", "t", true
		s.do(grant)
		s.pass(2 * time.Hour)
		s.want(name, revocation, OK, false)
		if _, isStored := harness.Must(s.View("t", 0)).Stored(grant.Updates[0].Tuple.Key()); isStored {
			t.Errorf("%s has left the tuple, want it to be deleted", name)
		}
	}
}
