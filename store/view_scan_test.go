package store

import (
	"errors"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/internal/system/pace"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

// TestTuples_OrderDependsOnlyOnTheView compares scans at random revisions in stores
// that have reached the same content in different ways.
func TestTuples_OrderDependsOnlyOnTheView(t *testing.T) {
	harness.SkipUnderRace(t)
	eachSeed(t, 150, func(t *testing.T, h *history) {
		for rev := h.horizon(); rev <= h.last; rev += 1 + uint64(h.r.IntN(4)) {
			for _, f := range someFilters {
				want := slices.Collect(harness.Must(h.stores["plain"].View("default", rev)).Tuples(f))
				for name, s := range h.stores {
					got := slices.Collect(harness.Must(s.View("default", rev)).Tuples(f))
					if diff := cmp.Diff(want, got); diff != "" {
						t.Fatalf("%s store, revision %d, filter %+v: %s", name, rev, f, diff)
					}
				}
			}
		}
	})
}

// TestScan_PagesAddUpToTheFullScan reads pages of random sizes, each from another store.
func TestScan_PagesAddUpToTheFullScan(t *testing.T) {
	harness.SkipUnderRace(t)
	eachSeed(t, 150, func(t *testing.T, h *history) {
		for rev := h.horizon(); rev <= h.last; rev += 1 + uint64(h.r.IntN(4)) {
			for _, f := range someFilters {
				want := slices.Collect(harness.Must(h.stores["plain"].View("default", rev)).Tuples(f))
				if diff := cmp.Diff(want, h.pages(t, rev, f)); diff != "" {
					t.Fatalf("revision %d, filter %+v: %s", rev, f, diff)
				}
			}
		}
	})
}

func (h *history) pages(t *testing.T, rev uint64, f tuple.Filter) (out []tuple.Tuple) {
	t.Helper()
	names := []string{"plain", "collecting", "restored"}
	for {
		v := harness.Must(h.stores[names[h.r.IntN(3)]].View("default", rev))
		var after *tuple.Key
		if len(out) > 0 {
			last := out[len(out)-1].Key()
			after = &last
		}
		before, maxCount := len(out), 1+h.r.IntN(5)
		err := v.Scan(f, after, pace.Never, func(tp tuple.Tuple) bool {
			out = append(out, tp)
			return len(out) < before+maxCount
		})
		if err != nil {
			t.Fatalf("%s is not found at revision %d", after, rev)
		}
		if len(out) == before {
			return out
		}
	}
}

func TestTuples_AreOrderedByCreationOrShape(t *testing.T) {
	s := ready(t)
	apply(t, s, 2, write(t, OpTouch, "doc:a#viewer@user:x", "doc:a#editor@user:x", "doc:b#viewer@user:x"))
	apply(t, s, 3, write(t, OpTouch, "doc:a#viewer@user:*", "doc:a#viewer@group:g#member", "doc:a#viewer@group:g"))
	apply(t, s, 4, write(t, OpTouch, "doc:a#viewer@user:x[ip]", "doc:a#viewer@user:y"))
	v := harness.Must(s.View("default", 0))
	for want, f := range map[*[]string]tuple.Filter{
		{"doc:a#editor@user:x", "doc:b#viewer@user:x", "doc:a#viewer@user:*", "doc:a#viewer@group:g#member",
			"doc:a#viewer@group:g", "doc:a#viewer@user:x[ip]", "doc:a#viewer@user:y"}: {},
		{"doc:a#editor@user:x", "doc:a#viewer@group:g", "doc:a#viewer@group:g#member",
			"doc:a#viewer@user:y", "doc:a#viewer@user:x[ip]", "doc:a#viewer@user:*"}: {Type: "doc", ID: "a"},
		{"doc:a#editor@user:x", "doc:a#viewer@user:x[ip]", "doc:b#viewer@user:x"}: {Type: "doc", SubjectType: "user", SubjectID: "x"},
	} {
		var got []string
		for tp := range v.Tuples(f) {
			got = append(got, tp.String())
		}
		if diff := cmp.Diff(*want, got); diff != "" {
			t.Errorf("filter %+v: %s", f, diff)
		}
	}
}

func TestScan_ReportsATupleThatIsNotThere(t *testing.T) {
	s := ready(t)
	apply(t, s, 2, write(t, OpTouch, "doc:a#viewer@user:x", "doc:b#viewer@user:x", "doc:b#viewer@group:g"))
	apply(t, s, 3, write(t, OpDelete, "doc:a#viewer@user:x"))
	for _, c := range []struct {
		rev uint64
		f   tuple.Filter
		key string
		ok  bool
	}{
		{3, tuple.Filter{Type: "doc"}, "doc:b#viewer@user:x", true},
		{3, tuple.Filter{Type: "doc"}, "doc:a#viewer@user:x", false},                   // deleted
		{2, tuple.Filter{Type: "doc"}, "doc:a#viewer@user:x", true},                    // visible at revision 2
		{3, tuple.Filter{}, "doc:c#viewer@user:x", false},                              // never existed
		{3, tuple.Filter{}, "doc:b#viewer@group:g#member", false},                      // an unknown relation is not "no relation"
		{3, tuple.Filter{Type: "doc", ID: "a"}, "doc:b#viewer@user:x", false},          // not selected
		{3, tuple.Filter{Type: "doc", Relation: "x"}, "doc:b#viewer@user:x", false},    // not selected
		{3, tuple.Filter{Type: "doc", SubjectType: "g"}, "doc:b#viewer@user:x", false}, // not selected
	} {
		v := harness.Must(s.View("default", c.rev))
		key, yielded := parse(t, c.key).Key(), 0
		ok := !errors.Is(v.Scan(c.f, &key, pace.Never, func(tuple.Tuple) bool { yielded++; return true }), ErrNoPosition)
		if ok != c.ok {
			t.Errorf("Scan after %s with filter %+v at %d = %v, want %v", c.key, c.f, c.rev, ok, c.ok)
		}
		if !ok && yielded > 0 {
			t.Errorf("Scan after %s with filter %+v at %d failed but yielded %d tuples, want none", c.key, c.f, c.rev, yielded)
		}
	}
}

// TestScanShapes_AgreesWithTheScan compares ScanShapes with a full scan at random revisions.
func TestScanShapes_AgreesWithTheScan(t *testing.T) {
	harness.SkipUnderRace(t)
	eachSeed(t, 100, func(t *testing.T, h *history) {
		for rev := h.horizon(); rev <= h.last; rev += 1 + uint64(h.r.IntN(4)) {
			for name, s := range h.stores {
				v := harness.Must(s.View("default", rev))
				e := EmptyShape{Type: "doc", Relation: "viewer", SubjectType: "user", Wildcard: h.r.IntN(3) == 0,
					Caveat: []string{"", "ip", "neverseen"}[h.r.IntN(3)], AnyCaveat: h.r.IntN(2) == 0,
					Expiring: h.r.IntN(2) == 0, AnyExpiring: h.r.IntN(2) == 0}
				if h.r.IntN(3) == 0 {
					e.SubjectType, e.SubjectRelation, e.Wildcard = "group", "member", false
				}
				var want []tuple.Tuple
				for tp := range v.Tuples(tuple.Filter{Type: "doc", Relation: "viewer"}) {
					if tp.Subject.Type == e.SubjectType && tp.Subject.IsWildcard() == e.Wildcard && tp.Subject.Relation == e.SubjectRelation &&
						(e.AnyCaveat || tp.Caveat == e.Caveat) && (e.AnyExpiring || (!tp.ExpireTime.IsZero()) == e.Expiring) {
						want = append(want, tp)
					}
				}
				var got []tuple.Tuple
				_ = v.ScanShapes([]EmptyShape{e}, pace.Never, func(_ int, f TupleVersion) bool {
					got = append(got, v.Tuple(f))
					return true
				})
				if diff := cmp.Diff(want, got); diff != "" {
					t.Fatalf("%s store, revision %d, %s: %s", name, rev, e, diff)
				}
			}
		}
	})
}

// A scan without a filter yields the oldest tuple first, so it is the reference for every filter.
func TestScanByAge_PagesHaveTheOrderOfTheFullScan(t *testing.T) {
	eachSeed(t, 40, func(t *testing.T, h *history) {
		for rev := h.horizon(); rev <= h.last; rev += 1 + uint64(h.r.IntN(8)) {
			for name, s := range h.stores {
				v := harness.Must(s.View("default", rev))
				for _, f := range someFilters {
					var got, want []tuple.Tuple
					for stored := range v.Tuples(tuple.Filter{}) {
						if f.Matches(stored) {
							want = append(want, stored)
						}
					}
					var after *tuple.Key
					for isFull := true; isFull; {
						end := len(got) + 1 + h.r.IntN(3)
						_ = v.ScanByAge(f, after, pace.Never, func(next tuple.Tuple) bool {
							got = append(got, next)
							after = new(next.Key())
							return len(got) < end
						})
						isFull = len(got) == end && end <= len(want)
					}
					if !slices.Equal(got, want) {
						t.Fatalf("%s store, revision %d, filter %+v: got %v, want %v", name, rev, f, got, want)
					}
				}
			}
		}
	})
}
