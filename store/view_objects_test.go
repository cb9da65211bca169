package store

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/internal/system/pace"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

// TestObjects_AgreeWithTheTuples compares the result of Objects with the objects and subjects that
// Tuples yields. It includes stores that have been compacted.
func TestObjects_AgreeWithTheTuples(t *testing.T) {
	harness.SkipUnderRace(t)
	eachSeed(t, 150, func(t *testing.T, h *history) {
		for rev := h.horizon(); rev <= h.last; rev += 1 + uint64(h.r.IntN(4)) {
			for name, s := range h.stores {
				v := harness.Must(s.View("default", rev))
				types := map[string]bool{}
				want, got := map[tuple.Object]int{}, map[tuple.Object]int{}
				for tp := range v.Tuples(tuple.Filter{}) {
					types[tp.Object.Type], types[tp.Subject.Type] = true, true
					want[tp.Object] = 1
					if !tp.Subject.IsWildcard() {
						want[tp.Subject.Object()] = 1
					}
				}
				var syms []Sym
				for typ := range types {
					syms = append(syms, v.Symbols().Lookup(typ))
				}
				_ = v.Objects(syms, pace.Never, func(typ int, n ObjectID) {
					sym, id := v.ObjectName(n)
					if sym != syms[typ] {
						t.Errorf("the type of %s is %d, want %d", id, sym, syms[typ])
					}
					got[tuple.Object{Type: v.Symbols().Name(sym), ID: id}]++
				})
				if diff := cmp.Diff(want, got); diff != "" {
					t.Fatalf("%s store, revision %d: %s", name, rev, diff)
				}
			}
		}
	})
}

func TestObjectNames_AgreesWithObjectName(t *testing.T) {
	v := harness.Must(filled(t, 3000).View("default", 0))
	for _, n := range []int{0, 1, lookupBatch, 3*lookupBatch + 1} {
		var objects []ObjectID
		for i := range n {
			objects = append(objects, ObjectID(1+i*i%int(v.g.objects.len())))
		}
		ids := make([]string, n)
		v.ObjectNames(objects, ids)
		for i := range objects {
			if _, want := v.ObjectName(objects[i]); ids[i] != want {
				t.Errorf("object %d has the name %q, want %q", objects[i], ids[i], want)
			}
		}
	}
}
