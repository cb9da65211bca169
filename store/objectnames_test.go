package store

import (
	"testing"

	"github.com/pemba-authz/pemba/test/harness"
)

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
