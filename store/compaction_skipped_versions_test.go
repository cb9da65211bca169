package store

import (
	"fmt"
	"testing"

	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

// TestIter_SkippedCountsWhatTheViewDoesNotShow reads a tuple set at a revision in the middle of its history.
func TestIter_SkippedCountsWhatTheViewDoesNotShow(t *testing.T) {
	s := ready(t)
	apply(t, s, 2, write(t, OpTouch, "doc:a#viewer@user:1", "doc:a#viewer@user:2", "doc:a#viewer@user:3"))
	apply(t, s, 3, write(t, OpDelete, "doc:a#viewer@user:2"))
	apply(t, s, 4, write(t, OpTouch, "doc:a#viewer@user:4", "doc:a#viewer@user:1[ip]"))
	y := s.Symbols()
	shape := y.LookupShape(Shape{y.Lookup("doc"), y.Lookup("viewer"), y.Lookup("user"), 0})
	v := harness.Must(s.View("default", 3))
	it := v.Forward(v.FindObject(y.Lookup("doc"), "a"), shape)
	// From newest to oldest, the tuple set holds user:1[ip] and user:4, which are newer than the view, then
	// user:3, the deleted user:2, and the first version of user:1.
	for _, want := range []struct {
		next    bool
		skipped int
	}{{true, 2}, {true, 1}, {false, 0}} {
		if next, skipped := it.Next(), it.Skipped(); next != want.next || skipped != want.skipped || it.Skipped() != 0 {
			t.Fatalf("next %v after %d skipped, want %+v", next, skipped, want)
		}
	}
}

func TestFindCounted_CountsVersionsLaterThanTheView(t *testing.T) {
	s := ready(t)
	for rev := uint64(2); rev < 10; rev++ {
		apply(t, s, rev, write(t, OpTouch, []string{"doc:a#viewer@user:x", "doc:a#viewer@user:x[ip]"}[rev%2]))
	}
	y := s.Symbols()
	shape := y.LookupShape(Shape{y.Lookup("doc"), y.Lookup("viewer"), y.Lookup("user"), 0})
	for _, c := range []struct {
		rev     uint64
		ok      bool
		skipped int
	}{{1, false, 8}, {2, true, 7}, {9, true, 0}} {
		v := harness.Must(s.View("default", c.rev))
		o, u := v.FindObject(y.Lookup("doc"), "a"), v.FindObject(y.Lookup("user"), "x")
		f, ok, skipped := v.FindCounted(o, shape, u)
		if g, also := v.Find(o, shape, u); ok != c.ok || skipped != c.skipped || g != f || also != ok {
			t.Errorf("at %d: FindCounted = %v, %v, %d and Find = %v, %v; want equal tuples, %v and %d skipped", c.rev, f, ok, skipped, g, also, c.ok, c.skipped)
		}
	}
}

// Reading a tuple set that is full of dead versions triggers a compaction, even though most of the tenant is
// live. Deleted versions above the horizon do not trigger one.
func TestSkips_CompactATenantWithADeadTupleSet(t *testing.T) {
	const live, dead = 10_000, 2000
	s := filled(t, live)
	var texts []string
	for i := range dead {
		texts = append(texts, fmt.Sprintf("job:%d#runner@robot:r", i))
	}
	apply(t, s, s.Revision()+1, write(t, OpTouch, texts...))
	deleteRange(t, s, 0, 1)
	apply(t, s, s.Revision()+1, write(t, OpDelete, texts...))
	readTupleSet := func(times int) {
		for range times {
			for found := range harness.Must(s.View("default", 0)).Tuples(tuple.Filter{SubjectType: "robot", SubjectID: "r"}) {
				t.Fatalf("got %s, want no tuple", found)
			}
		}
	}
	const enough = skipsPerCopy*live/dead + 10

	readTupleSet(2 * enough)
	if s.HasCostlySkips("default") {
		t.Fatal("versions within the history count as dead")
	}
	s.SetCopyBudget(0, false)
	apply(t, s, s.Revision()+1, Command{Kind: KindHorizon, Horizon: s.Revision()})
	readTupleSet(enough / 2)
	if s.HasCostlySkips("default") {
		t.Fatal("a compaction is due although skipping has been cheaper")
	}
	readTupleSet(enough / 2)
	if _, lacksBudget := s.SetCopyBudget(0, false); !s.HasCostlySkips("default") || lacksBudget {
		t.Fatalf("without a budget: got costly %v and a reported lack %v, want true and false", s.HasCostlySkips("default"), lacksBudget)
	}

	s.SetCopyBudget(1<<30, false)
	readTupleSet(enough)
	harness.Eventually(t, "the tenant is compacted", func() bool { return s.Stats().Versions == live-1 })
}
