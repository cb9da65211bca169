package store

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

// replay applies the changes in r to now, which holds the tuples before that revision.
func replay(t *testing.T, now map[tuple.Key]tuple.Tuple, r Revision) {
	t.Helper()
	seen := map[tuple.Key]bool{}
	for _, c := range r.Tuples {
		k := c.Tuple.Key()
		if seen[k] {
			t.Fatalf("revision %d changes %s twice", r.Revision, k)
		}
		seen[k] = true
		old, was := now[k]
		switch {
		case c.Deleted && old != c.Tuple:
			t.Fatalf("revision %d deletes %s, there was %s", r.Revision, c.Tuple, old)
		case !c.Deleted && was && old == c.Tuple:
			t.Fatalf("revision %d changes nothing in %s", r.Revision, c.Tuple)
		case c.Deleted:
			delete(now, k)
		default:
			now[k] = c.Tuple
		}
	}
}

// TestChanges_ReplayedGiveEveryLaterView starts at each readable revision of
// each store and compares with the model at every later revision.
func TestChanges_ReplayedGiveEveryLaterView(t *testing.T) {
	eachSeed(t, 120, func(t *testing.T, h *history) {
		for name, s := range h.stores {
			for tenant, m := range h.models {
				for start := h.horizon(); start <= h.last; start += 1 + uint64(h.r.IntN(5)) {
					rs, next, err := s.Changes(tenant, 0, start, 0, 1<<30)
					if err != nil || next != h.last {
						t.Fatalf("%s: got next=%d and the error %v, want %d and no error", name, next, err, h.last)
					}
					h.compareReplay(t, m, start, rs)
				}
			}
		}
	})
}

func (h *history) compareReplay(t *testing.T, m *model, start uint64, rs []Revision) {
	t.Helper()
	now := maps.Clone(m.at[start])
	// If no entry has this revision, a view at it shows the previous revision.
	if now == nil {
		now = map[tuple.Key]tuple.Tuple{}
		for rev := start; rev > 1; rev-- {
			if at, ok := m.at[rev]; ok {
				now = maps.Clone(at)
				break
			}
		}
	}
	for rev := start + 1; rev <= h.last; rev++ {
		schema := !equalRecord(m.record(SchemaRecord, rev-1).value, m.record(SchemaRecord, rev).value)
		if len(rs) > 0 && rs[0].Revision == rev {
			if (len(rs[0].Tuples) == 0 && !rs[0].Schema) || rs[0].Schema != schema {
				t.Fatalf("from %d: revision %d: got %+v, want a nonempty change with Schema=%v", start, rev, rs[0], schema)
			}
			replay(t, now, rs[0])
			rs = rs[1:]
		} else if schema {
			t.Fatalf("from %d: revision %d is missing, want it reported because it changes the schema", start, rev)
		}
		if want, ok := m.at[rev]; ok && !maps.Equal(want, now) {
			t.Fatalf("from %d: content differs at revision %d: %s", start, rev, cmp.Diff(want, now))
		}
	}
	if len(rs) > 0 {
		t.Fatalf("from %d: %d revisions too many", start, len(rs))
	}
}

// TestChanges_AreTheSameEverywhere reads all changes from one store in a single call. Reading them from
// any store in pages, with random limits and end revisions, must give the same result.
func TestChanges_AreTheSameEverywhere(t *testing.T) {
	harness.SkipUnderRace(t)
	eachSeed(t, 150, func(t *testing.T, h *history) {
		names := []string{"plain", "collecting", "restored"}
		want, _, err := h.stores["plain"].Changes("default", 0, h.horizon(), 0, 1<<30)
		if err != nil {
			t.Fatal(err)
		}
		for range 20 {
			var got []Revision
			for at := h.horizon(); at < h.last; {
				until := min(h.last, at+uint64(h.r.IntN(30)))
				limit := h.r.IntN(20)
				rs, next, err := h.stores[names[h.r.IntN(3)]].Changes("default", 1, at, max(at, until), limit)
				if err != nil || next < at || next > max(at, until) {
					t.Fatalf("changes in (%d, %d]: got next=%d and the error %v, want next within the range and no error", at, until, next, err)
				}
				checkLimit(t, rs, next, until, limit)
				got, at = append(got, rs...), next
			}
			if diff := cmp.Diff(want, got); diff != "" {
				t.Fatal(diff)
			}
		}
	})
}

// checkLimit checks that a page stops exactly at its limit.
func checkLimit(t *testing.T, rs []Revision, next, until uint64, limit int) {
	t.Helper()
	n := 0
	for i, r := range rs {
		if n >= max(limit, 1) {
			t.Fatalf("%d changes before revision %d, limit %d", n, r.Revision, limit)
		}
		n += len(r.Tuples)
		if last := i == len(rs)-1; (last && next < r.Revision) || (n < limit && last && next != until) {
			t.Fatalf("complete up to %d of %d after revision %d with %d changes, limit %d", next, until, r.Revision, n, limit)
		}
	}
	if len(rs) == 0 && next != until {
		t.Fatalf("an empty result has next=%d, want %d", next, until)
	}
}

func TestChanges_AreTheNetEffectOfARevision(t *testing.T) {
	s := ready(t)
	apply(t, s, 2, write(t, OpTouch, "doc:a#viewer@user:x", "doc:b#viewer@user:x", "doc:c#viewer@user:x", "doc:d#viewer@user:x[ip]"))
	apply(t, s, 3,
		write(t, OpTouch, "doc:new#viewer@user:x", "doc:gone#viewer@user:x", "doc:b#viewer@user:x[ip]", "doc:c#viewer@user:x"),
		write(t, OpDelete, "doc:gone#viewer@user:x", "doc:a#viewer@user:x", "doc:d#viewer@user:x", "doc:never#viewer@user:x"),
		write(t, OpCreate, "doc:d#viewer@user:x[ip]"),
		write(t, OpDelete, "doc:c#viewer@user:x", "doc:b#viewer@user:x"),
		write(t, OpCreate, "doc:c#viewer@user:x[ip]"))
	rs, next, err := s.Changes("default", 1, 2, 0, 100)
	if err != nil || next != 3 {
		t.Fatalf("got next=%d and the error %v, want 3 and no error", next, err)
	}
	want := []Revision{{Revision: 3, Tuples: []TupleChange{
		{true, parse(t, "doc:a#viewer@user:x")},
		{true, parse(t, "doc:b#viewer@user:x")},
		{false, parse(t, "doc:new#viewer@user:x")},
		{false, parse(t, "doc:c#viewer@user:x[ip]")},
	}}}
	if diff := cmp.Diff(want, rs); diff != "" {
		t.Fatal(diff)
	}
}

func TestChanges_SchemaCountsOnlyIfItsTextChanges(t *testing.T) {
	s := ready(t)
	put := func(key, value string) Command {
		return Command{Kind: KindWrite, Tenant: "default", Records: []RecordUpdate{{Key: key, Value: []byte(value), Delete: value == ""}}}
	}
	apply(t, s, 2, put(SchemaRecord, "one"))
	apply(t, s, 3, put(SchemaRecord, "one"))
	apply(t, s, 4, put(SchemaRecord, "two"), put(SchemaRecord, "one"))
	apply(t, s, 5, put("other", "x"))
	apply(t, s, 6, put(SchemaRecord, "two"))
	apply(t, s, 7, put(SchemaRecord, ""))
	rs, next, err := s.Changes("default", 0, 1, 0, 1)
	if err != nil || next != 7 {
		t.Fatalf("got next=%d and the error %v, want 7 and no error", next, err)
	}
	if diff := cmp.Diff([]Revision{{Revision: 2, Schema: true}, {Revision: 6, Schema: true}, {Revision: 7, Schema: true}}, rs); diff != "" {
		t.Fatal(diff)
	}
}

func TestChanges_ErrorsAreNamed(t *testing.T) {
	s := ready(t)
	for rev := uint64(2); rev <= 9; rev++ {
		apply(t, s, rev, write(t, OpTouch, fmt.Sprintf("doc:%d#viewer@user:x", rev)))
	}
	apply(t, s, 10, Command{Kind: KindHorizon, Horizon: 5})
	var unknown *TenantError
	if _, _, err := s.Changes("nobody", 0, 5, 0, 1); !errors.As(err, &unknown) {
		t.Error(err)
	}
	if _, _, err := s.Changes("default", 7, 5, 0, 1); !errors.As(err, &unknown) {
		t.Error(err)
	}
	if _, _, err := s.Changes("default", 1, 4, 0, 1); !errors.Is(err, ErrHorizon) {
		t.Error(err)
	}
	if _, _, err := s.Changes("default", 1, 11, 0, 1); !errors.Is(err, ErrFuture) {
		t.Error(err)
	}
	if _, _, err := s.Changes("default", 1, 5, 11, 1); !errors.Is(err, ErrFuture) {
		t.Error(err)
	}
	rs, next, err := s.Changes("default", 1, 5, 0, 1)
	if err != nil || next != 6 || len(rs) != 1 {
		t.Errorf("got %v, next=%d and the error %v, want one revision and next=6", rs, next, err)
	}
	if rs, next, err := s.Changes("default", 1, 10, 0, 1); err != nil || next != 10 || rs != nil {
		t.Errorf("got %v, next=%d and the error %v, want no revisions and next=10", rs, next, err)
	}
	if rs, next, err := s.Changes("default", 1, 9, 7, 1); err != nil || next != 9 || rs != nil {
		t.Errorf("got %v, next=%d and the error %v, want no revisions and next=9", rs, next, err)
	}
}

// TestChanges_TakesRevisionsOfAnySize reads a change log that spans several chunks. The log has
// revisions with one tuple, revisions with thousands, and long runs of revisions without a net effect.
func TestChanges_TakesRevisionsOfAnySize(t *testing.T) {
	harness.SkipUnderRace(t)
	s, r := ready(t), rand.New(rand.NewPCG(1, 1))
	want, rev := map[uint64]int{}, uint64(1)
	for range 60 {
		rev++
		n := []int{1, 2, 30, 1500}[r.IntN(4)]
		c := Command{Kind: KindWrite, Tenant: "default", Time: int64(rev)}
		for i := range n {
			c.Updates = append(c.Updates, Update{OpTouch, parse(t, fmt.Sprintf("doc:%d-%d#viewer@user:x", rev, i))})
		}
		want[rev] = n
		apply(t, s, rev, c)
		for range r.IntN(60) {
			rev++
			apply(t, s, rev, write(t, OpTouch, "doc:a#viewer@user:x"), write(t, OpDelete, "doc:a#viewer@user:x"))
		}
	}
	for horizon := uint64(1); horizon < rev; horizon += 1 + rev/5 {
		apply(t, s, s.Revision()+1, Command{Kind: KindHorizon, Horizon: horizon})
		for _, limit := range []int{1, 7, 100, 1000, 5000} {
			got := map[uint64]int{}
			for at := horizon; at < s.Revision(); {
				rs, next, err := s.Changes("default", 0, at, 0, limit)
				if err != nil || next <= at {
					t.Fatalf("got next=%d and the error %v, want progress beyond %d and no error", next, err, at)
				}
				checkLimit(t, rs, next, s.Revision(), limit)
				for _, one := range rs {
					got[one.Revision] += len(one.Tuples)
				}
				at = next
			}
			expect := maps.Clone(want)
			maps.DeleteFunc(expect, func(rev uint64, _ int) bool { return rev <= horizon })
			if diff := cmp.Diff(expect, got); diff != "" {
				t.Fatalf("horizon %d, limit %d: %s", horizon, limit, diff)
			}
		}
	}
}

// The writer may trim the change log before it publishes the new horizon. Asking for the trimmed
// changes must then give an error, not an empty result.
func TestChanges_NoticeThatTheListIsTrimmed(t *testing.T) {
	s := ready(t)
	for rev := uint64(2); rev <= 9; rev++ {
		apply(t, s, rev, write(t, OpTouch, fmt.Sprintf("doc:%d#viewer@user:x", rev)))
	}
	g := s.state.Load().tenant("default").gen.Load()
	w := watch{g: g, until: 9, limit: 1, next: 5}
	g.trim(7)
	if _, _, err := s.Changes("default", 1, 6, 0, 1); !errors.Is(err, ErrHorizon) {
		t.Error(err)
	}
	if rs, next, err := s.Changes("default", 1, 7, 0, 1); err != nil || next != 8 || len(rs) != 1 {
		t.Errorf("got %v, next=%d and the error %v, want one revision and next=8", rs, next, err)
	}
	// A call that has already collected revisions returns them instead of the error.
	w.out = []Revision{{Revision: 5}}
	if rs, next, err := w.run((*watch).revision); err != nil || next != 5 || len(rs) != 1 {
		t.Errorf("got %v, next=%d and the error %v, want one revision and next=5", rs, next, err)
	}
}

// TestChanges_WithAConcurrentWriter reads changes while a writer writes and trims the log. Each revision
// must arrive complete, once and in order. The test is most useful with the race detector.
func TestChanges_WithAConcurrentWriter(t *testing.T) {
	s := ready(t)
	const last = 3000
	var readers sync.WaitGroup
	for k := range 3 {
		readers.Go(func() { follow(t, s, last, 1+k*5) })
	}
	// Each revision replaces the tuple of the revision before and touches
	// doc:hot several times.
	for rev := uint64(2); rev <= last; rev++ {
		c := write(t, OpTouch, fmt.Sprintf("doc:%d#viewer@user:x", rev), fmt.Sprintf("doc:hot#viewer@user:x[c%d]", rev))
		if rev > 2 {
			c.Updates = append(c.Updates, Update{OpDelete, parse(t, fmt.Sprintf("doc:%d#viewer@user:x", rev-1))})
		}
		cmds := []Command{write(t, OpTouch, "doc:hot#viewer@user:x"), c, write(t, OpDelete, "doc:transient#viewer@user:x")}
		if rev%64 == 0 {
			cmds = append(cmds, Command{Kind: KindHorizon, Horizon: rev - 32})
		}
		apply(t, s, rev, cmds...)
	}
	readers.Wait()
}

func follow(t *testing.T, s *Store, last uint64, limit int) {
	for at := uint64(1); at < last; {
		rs, next, err := s.Changes("default", 1, at, 0, limit)
		if errors.Is(err, ErrHorizon) {
			at = s.Revision() // the reader was too slow
			continue
		}
		if err != nil {
			t.Error(err)
			return
		}
		for _, r := range rs {
			at++
			var got []string
			for _, c := range r.Tuples {
				got = append(got, fmt.Sprint(c.Deleted, " ", c.Tuple))
			}
			slices.Sort(got)
			want := []string{fmt.Sprintf("false doc:%d#viewer@user:x", at), fmt.Sprintf("false doc:hot#viewer@user:x[c%d]", at)}
			if at > 2 {
				want = append(want, fmt.Sprintf("true doc:%d#viewer@user:x", at-1))
			}
			slices.Sort(want)
			if r.Revision != at || !slices.Equal(got, want) {
				t.Errorf("revision %d (want %d): %v", r.Revision, at, got)
				return
			}
		}
		at = max(at, next)
		if at != next {
			t.Errorf("got next=%d, want at least the last returned revision %d", next, at)
			return
		}
	}
}
