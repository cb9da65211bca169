package store

import (
	"fmt"
	"testing"

	"github.com/pemba-authz/pemba/test/harness"
)

func TestFindObjects_AgreesWithFindObject(t *testing.T) {
	s := filled(t, 3000)
	v := harness.Must(s.View("default", 0))
	doc, user := s.Symbols().Lookup("doc"), s.Symbols().Lookup("user")
	for _, n := range []int{0, 1, 7, lookupBatch - 1, lookupBatch, 3*lookupBatch + 1} {
		var keys []ObjectKey
		for i := range n {
			keys = append(keys, ObjectKey{Type: []Sym{doc, user, 0}[i%3], ID: fmt.Sprint([]string{"doc-", "user-", "none-", ""}[i%4], i)})
			if i%2 == 0 {
				v.Seek(&keys[i], keys[i].Type, keys[i].ID)
			}
		}
		// The second round checks that the same keys can be looked up again.
		for range 2 {
			out := make([]ObjectID, n)
			v.FindObjects(keys, out)
			for i, k := range keys {
				if want := v.FindObject(k.Type, k.ID); out[i] != want {
					t.Errorf("%v is found as %d, want %d", k, out[i], want)
				}
			}
		}
	}
}

func TestFindObjects_FindsNothingInAnEmptyTenant(t *testing.T) {
	v := harness.Must(ready(t).View("default", 0))
	out := []ObjectID{7, 7}
	keys := []ObjectKey{{Type: 1, ID: "x"}, {}}
	v.Seek(&keys[1], 1, "x")
	v.FindObjects(keys, out)
	if out[0] != 0 || out[1] != 0 {
		t.Fatalf("got %v, want [0 0]", out)
	}
}
