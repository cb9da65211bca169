package store

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/internal/unixnano"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

// crowdedTuple returns a random tuple from a small set with many shapes. Its objects and subjects have
// overflow tuple sets, and some tuple sets of both kinds have several segments.
func crowdedTuple(r *rand.Rand, now int64) tuple.Tuple {
	name := func(prefix string, n int) string { return fmt.Sprint(prefix, r.IntN(n)) }
	t := tuple.Tuple{
		Object:   tuple.Object{Type: name("o", 2), ID: name("", 2)},
		Relation: name("r", 12),
		Subject:  tuple.Subject{Type: name("s", 2), ID: name("", 2)},
	}
	switch r.IntN(8) {
	case 0:
		t.Subject.ID = tuple.Wildcard
	case 1, 2:
		t.Subject.Relation = name("m", 3)
	case 3, 4:
		t.Object, t.Relation, t.Subject.ID = tuple.Object{Type: "o0", ID: "0"}, name("r", 2), name("", 60)
	case 5:
		t.Object.ID, t.Relation, t.Subject = name("", 60), name("r", 2), tuple.Subject{Type: "s0", ID: "0"}
	}
	if r.IntN(4) > 0 {
		t.ExpireTime = unixnano.Expiry(now + 1 + r.Int64N(30))
	}
	if r.IntN(8) == 0 {
		t.Caveat, t.Context = name("c", 2), fmt.Sprintf(`{%q:1}`, name("p", 2))
	}
	return t
}

// filterFor returns a random filter that matches t.
func filterFor(r *rand.Rand, t tuple.Tuple) tuple.Filter {
	f := t.Key().Filter()
	for _, field := range []*string{&f.Type, &f.ID, &f.Relation, &f.SubjectType, &f.SubjectID, &f.SubjectRelation} {
		if r.IntN(5) < 2 {
			*field = ""
		}
	}
	return f
}

// crowdedWrite returns a write of random tuples. The share of deletions changes slowly, so that the
// tenant is sometimes almost empty.
func crowdedWrite(r *rand.Rand, v View, now int64) Command {
	c := Command{Kind: KindWrite, Tenant: "default", Time: now}
	isShrinking := now/20%2 == 1
	seen := map[tuple.Key]bool{}
	add := func(op Op, t tuple.Tuple) {
		if !seen[t.Key()] {
			seen[t.Key()] = true
			c.Updates = append(c.Updates, Update{op, t})
		}
	}
	for t := range v.Tuples(tuple.Filter{}) {
		if isShrinking && r.IntN(5) == 0 {
			add(OpDelete, t)
		}
	}
	for i := 0; i < 5 || (!isShrinking && i < 100); i++ {
		add(OpTouch, crowdedTuple(r, now))
	}
	if r.IntN(3) == 0 {
		add(OpReplace, crowdedTuple(r, now))
	}
	return c
}

// The first store compacts all the time, and the second is restored from snapshots, so their indexes differ.
func TestLiveSearch_AgreesWithAScan(t *testing.T) {
	harness.SkipUnderRace(t)
	seeds := uint64(3)
	if testing.Short() {
		seeds = 1
	}
	for seed := range seeds {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			r := rand.New(rand.NewPCG(seed, 7))
			stores := []*Store{New(Options{CollectMin: 1, CollectPercent: 30, copyStep: 500}), New(Options{CollectMin: 1 << 30})}
			for _, s := range stores {
				apply(t, s, 1, Command{Kind: KindInit, ClusterID: "c", Tenant: "default"})
			}
			// changed holds the revision of the last change to each object's relation.
			changed := map[string]uint64{}
			stores[0].OnEffect(func(e *Effect) {
				for _, tp := range slices.Concat(e.Deleted, e.Written) {
					changed[relationOf(tp.Key())] = e.Revision
				}
			})
			for rev := uint64(2); rev < 90; rev++ {
				c := crowdedWrite(r, harness.Must(stores[0].View("default", 0)), int64(rev))
				for _, s := range stores {
					apply(t, s, rev, c, Command{Kind: KindHorizon, Horizon: rev - min(rev, 6)})
					compareSearches(t, r, s, changed)
				}
				if rev%15 == 0 {
					compare(t, stores[0], stores[1], nil)
					stores[1] = restored(t, stores[1])
				}
			}
		})
	}
}

// compareSearches compares the results of the indexes and counters for random filters with a scan.
func compareSearches(t *testing.T, r *rand.Rand, s *Store, changed map[string]uint64) {
	t.Helper()
	v := harness.Must(s.View("default", 0))
	all := slices.Collect(v.Tuples(tuple.Filter{}))
	for range 60 {
		example := crowdedTuple(r, 0)
		gotRev, wantRev := v.g.lastRelationChange(example.Object, example.Relation), changed[relationOf(example.Key())]
		if max(gotRev, s.Horizon()) != max(wantRev, s.Horizon()) {
			t.Fatalf("the row of %s changed at %d, want %d", example, gotRev, wantRev)
		}
		compareClass(t, r, v, all, example)
		f := filterFor(r, example)
		if !isIndexed(&f) {
			continue
		}
		after := s.Time() + r.Int64N(32)
		var want []tuple.Key
		for _, tp := range all {
			if f.Matches(tp) && !unixnano.HasPassed(tp.ExpireTime, after) {
				want = append(want, tp.Key())
			}
		}
		if got := v.g.hasLive(&f, after); got != (len(want) > 0) {
			t.Fatalf("revision %d, %+v after %d: got %v, want the tuples %v", v.rev, f, after, got, want)
		}
		if f.ID == "" && f.SubjectID == "" {
			continue
		}
		var got []tuple.Key
		for _, ref := range slices.Sorted(v.g.liveRefs(&f, after)) {
			got = append(got, v.Tuple(v.g.value(v.g.versions.at(ref))).Key())
		}
		if !slices.Equal(got, want) {
			t.Fatalf("revision %d, %+v after %d (-want +got): %s", v.rev, f, after, cmp.Diff(want, got))
		}
	}
}

// compareClass compares the counters of a random class around example with the tuples in all.
func compareClass(t *testing.T, r *rand.Rand, v View, all []tuple.Tuple, example tuple.Tuple) {
	t.Helper()
	shapeOf := func(tp tuple.Tuple) EmptyShape {
		return EmptyShape{
			Type: tp.Object.Type, Relation: tp.Relation, SubjectType: tp.Subject.Type, SubjectRelation: tp.Subject.Relation, Wildcard: tp.Subject.IsWildcard(),
		}
	}
	shape := shapeOf(example)
	e := shape
	e.Caveat, e.AnyCaveat, e.Expiring, e.AnyExpiring = example.Caveat, r.IntN(2) == 0, !example.ExpireTime.IsZero(), r.IntN(2) == 0
	want := int64(0)
	for _, tp := range all {
		if shapeOf(tp) == shape && (e.AnyCaveat || tp.Caveat == e.Caveat) && (e.AnyExpiring || e.Expiring == !tp.ExpireTime.IsZero()) {
			want++
		}
	}
	if got := v.g.countClass(v.g.class(e)); got != want {
		t.Fatalf("revision %d, %+v: got %d tuples, want %d", v.rev, e, got, want)
	}
}

func TestIsIndexed_AcceptsEveryValidPrecondition(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 1))
	for range 2000 {
		f := filterFor(r, crowdedTuple(r, 0))
		if got, want := isIndexed(&f), f.ValidatePrecondition() == nil; got != want {
			t.Fatalf("%+v: got %v, want %v", f, got, want)
		}
	}
}

// Lookups are not counted as steps, because readers make them too.
func TestBlock_FindsTupleSetsWithoutSearchingAllKeys(t *testing.T) {
	s := ready(t)
	const n = 1000
	apply(t, s, 2, many(OpTouch, n, func(i int) string { return fmt.Sprintf("doc:a#r%d@user:ann", i) }))
	for _, s := range []*Store{s, restored(t, s)} {
		v := harness.Must(s.View("default", 0))
		p, at := v.g.objects.at(v.FindObject(v.g.syms.Lookup("doc"), "a"))
		keys, values, _ := p.blockAt(uint64(uint32(p.headers[at+wordSecond])))
		// A linear search would find nothing any more.
		clear(p.body[keys:values])
		for i := range n {
			k := parse(t, fmt.Sprintf("doc:a#r%d@user:ann", i)).Key()
			if _, ok := v.Stored(k); !ok {
				t.Fatalf("%s is not found through the hash table", k)
			}
		}
	}
}
