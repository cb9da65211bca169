package store

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

// checkTupleSets checks that TupleSets finds the expected tuples for the objects in h.
func (w *tupleSetWorld) checkTupleSets(h heldTupleSets) {
	w.Helper()
	v := h.v
	sets := map[ObjectID]map[ShapeID][]tuple.Tuple{}
	for _, tp := range h.all {
		o, sh, _ := v.g.parts(tp)
		if sets[o] == nil {
			sets[o] = map[ShapeID][]tuple.Tuple{}
		}
		sets[o][sh] = append(sets[o][sh], tp)
	}
	for o, all := range sets {
		w.checkPlainObjects(v, o)
		w.checkSeek(v, o, all)
		w.checkAllTupleSets(v, o, all)
	}
}

// checkPlainObjects compares the results of PlainObjects and Reverse for the
// subjects of an object.
func (w *tupleSetWorld) checkPlainObjects(v View, o ObjectID) {
	const maxCount = 5
	var sets TupleSets
	for sets.Open(&v, o); sets.Next(nil, nil, 0, ^ShapeMask(0)); {
		for all := sets.Iter(); all.Next(); {
			var want []ObjectID
			plain := true
			it := v.Reverse(all.Version().Subject, sets.Shape())
			for len(want) <= maxCount && it.Next() {
				want = append(want, it.Version().Object)
				plain = plain && it.Version().Caveat == 0 && it.Version().Expires == 0
			}
			got, ok := v.PlainObjects(all.Version().Subject, sets.Shape(), maxCount, nil)
			if ok && (!plain || len(want) > maxCount || !slices.Equal(got, want)) {
				w.Fatalf("seed %d: at %d subject %d has plain %v, not %v", w.seed, v.Revision(), all.Version().Subject, got, want)
			}
		}
	}
}

const every = ^ShapeMask(0)

// checkSeek searches the tuple sets of o for random subjects. Next must stop at every tuple set that contains
// one of them. If Hit calls a tuple plain, the tuple must have neither a caveat nor an expiry.
func (w *tupleSetWorld) checkSeek(v View, o ObjectID, all map[ShapeID][]tuple.Tuple) {
	var targets Targets
	r := rand.New(rand.NewPCG(w.seed, uint64(o)))
	kinds := map[ShapeID]int{}
	for shape := range all {
		// About half of the shapes share kind 0, and the others are spread over the kinds.
		kinds[shape] = r.IntN(2) * int(shape)
	}
	targets.Reset(NewKinds(kinds))
	masks := targets.kinds.Masks(slices.Collect(maps.Keys(all)))
	if r.IntN(4) == 0 {
		masks = nil
	}
	for shape, tuples := range all {
		_, _, s := v.g.parts(tuples[r.IntN(len(tuples))])
		// Add the subject for the kind of a tuple set that contains it, and for the kind of another tuple
		// set.
		for range 2 {
			targets.Add(kinds[shape], s, every)
			shape = slices.MaxFunc(slices.Collect(maps.Keys(all)), func(a, b ShapeID) int { return int(a) - int(b) })
		}
		if targets.seeks() == 3 {
			break
		}
	}
	mask := ShapeMask(r.Uint64())
	hit := map[ShapeID]bool{}
	var sets TupleSets
	for sets.Open(&v, o); sets.Next(masks, &targets, mask, 0); {
		n, plain := sets.Hit()
		if !mask.Has(sets.Shape()) || !targets.subjects[targets.kindOf(sets.Shape())].has(n) || hit[sets.Shape()] {
			w.Fatalf("seed %d: stepped to shape %d of object %d for %d", w.seed, sets.Shape(), o, n)
		}
		hit[sets.Shape()] = true
		f, ok := v.Find(o, sets.Shape(), n)
		if plain && (!ok || f.Caveat != 0 || f.Expires != 0) {
			w.Fatalf("seed %d: at %d %v is plain", w.seed, v.Revision(), f)
		}
	}
	for shape, tuples := range all {
		for _, tp := range tuples {
			_, _, s := v.g.parts(tp)
			if mask.Has(shape) && targets.subjects[targets.kindOf(shape)].has(s) && !hit[shape] {
				w.Fatalf("seed %d: %s is not sought at %d", w.seed, tp, v.Revision())
			}
		}
	}
}

// seeks returns the number of targets.
func (t *Targets) seeks() (n int) {
	for i := range t.subjects {
		n += len(t.subjects[i].list)
	}
	return n
}

// checkAllTupleSets visits all tuple sets of an object.
func (w *tupleSetWorld) checkAllTupleSets(v View, o ObjectID, all map[ShapeID][]tuple.Tuple) {
	var r TupleSets
	for r.Open(&v, o); r.Next(nil, nil, 0, ^ShapeMask(0)); {
		tuples := all[r.Shape()]
		delete(all, r.Shape())
		if n := r.Only(); n != 0 {
			if len(tuples) != 1 || v.g.lookupObject(v.g.syms.Lookup(tuples[0].Subject.Type), tuples[0].Subject.ID) != n || tuples[0].Caveat != "" {
				w.Fatalf("seed %d: at %d object %d is the only one of %v", w.seed, v.Revision(), n, tuples)
			}
			continue
		}
		n := 0
		for it := r.Iter(); it.Next(); n++ {
		}
		if n != len(tuples) {
			w.Fatalf("seed %d: at %d %d tuples instead of %v", w.seed, v.Revision(), n, tuples)
		}
	}
	if len(all) > 0 {
		w.Fatalf("seed %d: at %d object %d lacks rows: %v", w.seed, v.Revision(), o, all)
	}
}

// TestTupleSets_VisitEveryTupleSet tries objects with different numbers of tuple sets, from one to more than
// keysPerStep. With that many tuple sets, some shapes share a bit of a ShapeMask.
func TestTupleSets_VisitEveryTupleSet(t *testing.T) {
	s := New(Options{})
	apply(t, s, 1, Command{Kind: KindInit, ClusterID: "c", Tenant: "default"})
	for n := 1; n <= 2*keysPerStep+3; n++ {
		tp := tuple.Tuple{
			Object: tuple.Object{Type: "doc", ID: "d"}, Relation: fmt.Sprint("r", n),
			Subject: tuple.Subject{Type: "user", ID: fmt.Sprint("u", n)},
		}
		apply(t, s, uint64(n)+1, Command{Kind: KindWrite, Tenant: "default", Updates: []Update{{Op: OpCreate, Tuple: tp}}})
		v := harness.Must(s.View("default", 0))
		y := v.Symbols()
		o, u := v.FindObject(y.Lookup("doc"), "d"), v.FindObject(y.Lookup("user"), fmt.Sprint("u", n))
		shape := y.LookupShape(shapeOf(y.Lookup, tp))
		var targets Targets
		targets.Reset(Kinds{0})
		targets.Add(0, u, every)
		var sets TupleSets
		stepped := map[ShapeID]bool{}
		for sets.Open(&v, o); sets.Next(nil, &targets, 0, ^ShapeMask(0)); {
			stepped[sets.Shape()] = true
		}
		if len(stepped) != n {
			t.Fatalf("visited %d rows, want %d", len(stepped), n)
		}
		found := 0
		for sets.Open(&v, o); sets.Next(nil, &targets, shape.Mask(), 0); found++ {
			if hit, plain := sets.Hit(); sets.Shape() != shape || hit != u || !plain {
				t.Fatalf("%d rows: got a hit on %d (plain: %v) in shape %d, want a plain hit on %d in shape %d", n, hit, plain, sets.Shape(), u, shape)
			}
		}
		if found != 1 {
			t.Fatalf("%d rows: found the subject %d times, want once", n, found)
		}
		for sets.Open(&v, o); sets.Next(nil, &targets, ^shape.Mask(), 0); {
			t.Fatalf("%d rows: found in shape %d, whose bit was not asked for", n, sets.Shape())
		}
	}
}
