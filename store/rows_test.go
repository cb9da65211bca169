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

// checkRows checks that Rows finds the expected tuples for the objects in h.
func (w *rowWorld) checkRows(h heldRows) {
	w.Helper()
	v := h.v
	rows := map[ObjectID]map[ShapeID][]tuple.Tuple{}
	for _, tp := range h.all {
		o, sh, _ := v.g.parts(tp)
		if rows[o] == nil {
			rows[o] = map[ShapeID][]tuple.Tuple{}
		}
		rows[o][sh] = append(rows[o][sh], tp)
	}
	for o, all := range rows {
		w.checkPlainObjects(v, o)
		w.checkSeek(v, o, all)
		w.checkAllRows(v, o, all)
	}
}

// checkPlainObjects compares the results of PlainObjects and Reverse for the
// subjects of an object.
func (w *rowWorld) checkPlainObjects(v View, o ObjectID) {
	const maxCount = 5
	var rows Rows
	for rows.Open(&v, o); rows.Next(nil, nil, 0, ^ShapeMask(0)); {
		for all := rows.Iter(); all.Next(); {
			var want []ObjectID
			plain := true
			it := v.Reverse(all.Version().Subject, rows.Shape())
			for len(want) <= maxCount && it.Next() {
				want = append(want, it.Version().Object)
				plain = plain && it.Version().Caveat == 0 && it.Version().Expires == 0
			}
			got, ok := v.PlainObjects(all.Version().Subject, rows.Shape(), maxCount, nil)
			if ok && (!plain || len(want) > maxCount || !slices.Equal(got, want)) {
				w.Fatalf("seed %d: at %d subject %d has plain %v, not %v", w.seed, v.Revision(), all.Version().Subject, got, want)
			}
		}
	}
}

const every = ^ShapeMask(0)

// checkSeek searches the rows of o for random subjects. Next must stop at every row that contains one
// of them. If Hit calls a tuple plain, the tuple must have neither a caveat nor an expiry.
func (w *rowWorld) checkSeek(v View, o ObjectID, all map[ShapeID][]tuple.Tuple) {
	var set Targets
	r := rand.New(rand.NewPCG(w.seed, uint64(o)))
	kinds := map[ShapeID]int{}
	for shape := range all {
		// About half of the shapes share kind 0, and the others are spread over the kinds.
		kinds[shape] = r.IntN(2) * int(shape)
	}
	set.Reset(NewKinds(kinds))
	masks := set.kinds.Masks(slices.Collect(maps.Keys(all)))
	if r.IntN(4) == 0 {
		masks = nil
	}
	for shape, tuples := range all {
		_, _, s := v.g.parts(tuples[r.IntN(len(tuples))])
		// Add the subject for the kind of a row that contains it, and for the kind of another row.
		for range 2 {
			set.Add(kinds[shape], s, every)
			shape = slices.MaxFunc(slices.Collect(maps.Keys(all)), func(a, b ShapeID) int { return int(a) - int(b) })
		}
		if set.seeks() == 3 {
			break
		}
	}
	mask := ShapeMask(r.Uint64())
	hit := map[ShapeID]bool{}
	var rows Rows
	for rows.Open(&v, o); rows.Next(masks, &set, mask, 0); {
		n, plain := rows.Hit()
		if !mask.Has(rows.Shape()) || !set.subjects[set.kindOf(rows.Shape())].has(n) || hit[rows.Shape()] {
			w.Fatalf("seed %d: stepped to shape %d of object %d for %d", w.seed, rows.Shape(), o, n)
		}
		hit[rows.Shape()] = true
		f, ok := v.Find(o, rows.Shape(), n)
		if plain && (!ok || f.Caveat != 0 || f.Expires != 0) {
			w.Fatalf("seed %d: at %d %v is plain", w.seed, v.Revision(), f)
		}
	}
	for shape, tuples := range all {
		for _, tp := range tuples {
			_, _, s := v.g.parts(tp)
			if mask.Has(shape) && set.subjects[set.kindOf(shape)].has(s) && !hit[shape] {
				w.Fatalf("seed %d: %s is not sought at %d", w.seed, tp, v.Revision())
			}
		}
	}
}

// seeks returns the number of targets.
func (s *Targets) seeks() (n int) {
	for i := range s.subjects {
		n += len(s.subjects[i].list)
	}
	return n
}

// checkAllRows visits all rows of an object.
func (w *rowWorld) checkAllRows(v View, o ObjectID, all map[ShapeID][]tuple.Tuple) {
	var r Rows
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

// TestRows_VisitEveryRow tries objects with different numbers of rows, from one to more than
// keysPerStep. With that many rows, some shapes share a bit of a ShapeMask.
func TestRows_VisitEveryRow(t *testing.T) {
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
		var set Targets
		set.Reset(Kinds{0})
		set.Add(0, u, every)
		var rows Rows
		stepped := map[ShapeID]bool{}
		for rows.Open(&v, o); rows.Next(nil, &set, 0, ^ShapeMask(0)); {
			stepped[rows.Shape()] = true
		}
		if len(stepped) != n {
			t.Fatalf("visited %d rows, want %d", len(stepped), n)
		}
		found := 0
		for rows.Open(&v, o); rows.Next(nil, &set, shape.Mask(), 0); found++ {
			if hit, plain := rows.Hit(); rows.Shape() != shape || hit != u || !plain {
				t.Fatalf("%d rows: got a hit on %d (plain: %v) in shape %d, want a plain hit on %d in shape %d", n, hit, plain, rows.Shape(), u, shape)
			}
		}
		if found != 1 {
			t.Fatalf("%d rows: found the subject %d times, want once", n, found)
		}
		for rows.Open(&v, o); rows.Next(nil, &set, ^shape.Mask(), 0); {
			t.Fatalf("%d rows: found in shape %d, whose bit was not asked for", n, rows.Shape())
		}
	}
}
