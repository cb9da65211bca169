package store

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

var newStore = Command{Kind: KindCreateTenant, Tenant: "s", Records: []RecordUpdate{{Key: StoreRecord, Value: []byte("{}")}}}

func TestApply_DecidesAboutEqualAndAbsentTuples(t *testing.T) {
	s := ready(t)
	with := func(c Command, acceptEqual, rejectAbsent bool) Command {
		c.AcceptEqual, c.RejectAbsent = acceptEqual, rejectAbsent
		return c
	}
	const a, b = `doc:a#viewer@user:x[ip:{"n":1}]`, "doc:b#viewer@user:x"
	outs := apply(t, s, 2,
		with(write(t, OpCreate, a), true, false),
		with(write(t, OpCreate, a), true, false),
		with(write(t, OpCreate, a), false, true),
		with(write(t, OpCreate, b, `doc:a#viewer@user:x[ip:{"n":2}]`), true, false),
		with(write(t, OpCreate, `doc:a#viewer@user:x[other:{"n":1}]`), true, false),
		with(write(t, OpCreate, "doc:a#viewer@user:x"), true, false),
		with(write(t, OpDelete, a, b), false, true),
		with(write(t, OpDelete, b), true, false))
	if diff := cmp.Diff([]Code{OK, OK, CodeAlreadyExists, CodeDiffers, CodeDiffers, CodeDiffers, CodeAbsent, OK}, codes(outs)); diff != "" {
		t.Error(diff)
	}
	if diff := cmp.Diff([]string{a}, texts(t, s, 2)); diff != "" {
		t.Error(diff)
	}
}

// One store is compacted in small steps, the other is restored from its snapshots now and then. Both
// must know the time of every tuple and change.
func TestTimeline_SurvivesCompactionsAndSnapshots(t *testing.T) {
	const seed = 1
	t.Logf("seed %d", seed)
	rng := rand.New(rand.NewPCG(seed, 0))
	stores := []*Store{New(Options{CollectMin: 1, CollectPercent: 10, copyStep: 7}), New(Options{CollectMin: 1 << 30})}
	for _, s := range stores {
		apply(t, s, 1, Command{Kind: KindInit, ClusterID: "c", Tenant: "default"}, newStore)
	}
	now, horizon := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC), uint64(0)
	written, changed := map[tuple.Key]uint64{}, map[uint64]time.Time{}
	for rev := uint64(2); rev < 600; rev++ {
		now = now.Add([]time.Duration{0, 300 * time.Millisecond, time.Second, 10 * time.Minute}[rng.IntN(4)])
		c := write(t, OpCreate, fmt.Sprintf("doc:%d#viewer@user:x", rng.IntN(40)))
		c.Tenant, c.Time = "s", now.UnixNano()
		switch k := c.Updates[0].Tuple.Key(); {
		case rev%10 == 0:
			horizon = rev - uint64(rng.IntN(10))
			c = Command{Kind: KindHorizon, Horizon: horizon, Time: c.Time}
		case written[k] != 0:
			c.Updates[0].Op, changed[rev] = OpDelete, now.Truncate(time.Second)
			delete(written, k)
		default:
			written[k], changed[rev] = rev, now.Truncate(time.Second)
		}
		for _, s := range stores {
			apply(t, s, rev, c)
		}
		if rev%37 == 0 {
			var snapshot bytes.Buffer
			harness.Must(stores[1].Capture().WriteTo(&snapshot))
			if err := stores[1].Restore(&snapshot); err != nil {
				t.Fatal(err)
			}
		}
		_, want := stores[0].Hash()
		for i, s := range stores {
			if _, got := s.Hash(); got != want {
				t.Fatalf("revision %d: got the hash %x, want %x", rev, got, want)
			}
			checkTimes(t, fmt.Sprintf("store %d at %d", i, rev), harness.Must(s.View("s", 0)), horizon, written, changed)
		}
	}
	if g := harness.Must(stores[0].View("s", 0)).g; g.versions.len() > 100 || g.timeline.seconds.n > 20 {
		t.Errorf("%d versions and %d second marks are left, want at most 100 and 20", g.versions.len(), g.timeline.seconds.n)
	}
}

func checkTimes(t *testing.T, where string, v View, horizon uint64, written map[tuple.Key]uint64, changed map[uint64]time.Time) {
	t.Helper()
	for k, rev := range written {
		want := changed[rev]
		if rev <= horizon {
			want = want.Truncate(time.Hour)
		}
		if got := v.CreatedAt(k); !got.Equal(want) {
			t.Fatalf("%s: %s was created at %v, want %v", where, k, got, want)
		}
	}
	for rev, want := range changed {
		// Find the first revision that changed tuples in the same second.
		first := rev
		for other := rev - 1; other > 1 && (changed[other].IsZero() || changed[other].Equal(want)); other-- {
			if !changed[other].IsZero() {
				first = other
			}
		}
		if got, ok := v.RevisionBefore(want.Add(time.Millisecond)); ok != (first > horizon) || (ok && got != first-1) {
			t.Fatalf("%s: the revision before %v is %d, %v; want %d", where, want, got, ok, first-1)
		}
		if got, _ := v.ChangedAt(rev); rev > horizon && !got.Equal(want) {
			t.Fatalf("%s: revision %d was at %v, want %v", where, rev, got, want)
		}
	}
}

// Concurrent writes can share a revision. AllChanges must report each write, even if they cancel out.
func TestAllChanges_HasChangesWithoutNetEffect(t *testing.T) {
	s := ready(t)
	const a, b = "doc:a#viewer@user:x", "doc:b#viewer@user:x"
	apply(t, s, 2, write(t, OpCreate, a))
	apply(t, s, 3, write(t, OpCreate, b), write(t, OpDelete, a, b), write(t, OpCreate, a), write(t, OpTouch, a+"[ip]"), write(t, OpTouch, a+"[ip]"))
	apply(t, s, 4, write(t, OpDelete, a))
	var snapshot bytes.Buffer
	harness.Must(s.Capture().WriteTo(&snapshot))
	restored := New(Options{})
	if err := restored.Restore(&snapshot); err != nil {
		t.Fatal(err)
	}
	want := []Revision{{Revision: 3, Tuples: []TupleChange{
		{true, parse(t, a)}, {false, parse(t, b)}, {true, parse(t, b)}, {false, parse(t, a)}, {true, parse(t, a)}, {false, parse(t, a+"[ip]")},
	}}}
	for _, s := range []*Store{s, restored} {
		got, _, err := s.AllChanges("default", 0, 2, 3, 100)
		if diff := cmp.Diff(want, got); err != nil || diff != "" {
			t.Error(err, diff)
		}
	}
}
