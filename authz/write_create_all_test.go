package authz

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

func TestCreateAll_IsAtomicUpToOneCommand(t *testing.T) {
	w := newWorld(t)
	w.touch("doc:old#viewer@user:ann")
	stored := uint64(1)
	for i, c := range []struct {
		// The source yields n tuples whose IDs have idLen bytes, and then one with the ID last. If last is
		// empty, the source fails instead.
		n, idLen int
		last     string
		created  uint64
		want     string
	}{
		{store.MaxUpdates - 1, 180, "old", 0, "doc:old#viewer@user:ann exists"}, // almost 2 MiB
		{store.MaxUpdates - 1, 180, "new", store.MaxUpdates, ""},
		{store.MaxUpdates + 5, 10, "old", store.MaxUpdates, "the first 10000 tuples are durable"},
		{2100, 1000, "newer", 2101, ""}, // more than 2 MiB
		{3, 1, "40", 0, "occurs twice"},
		{3, 1, "", 0, io.ErrUnexpectedEOF.Error()},
	} {
		viewer := func(id string) tuple.Tuple {
			return tuple.Tuple{Object: tuple.Object{Type: "doc", ID: id}, Relation: "viewer", Subject: tuple.Subject{Type: "user", ID: "ann"}}
		}
		created, err := w.open().CreateAll(t.Context(), ann, func(yield func(tuple.Tuple, error) bool) {
			for k := range c.n {
				if !yield(viewer(fmt.Sprintf("%d%0*d", i, c.idLen, k)), nil) {
					return
				}
			}
			if c.last == "" {
				yield(tuple.Tuple{}, io.ErrUnexpectedEOF)
			} else {
				yield(viewer(c.last), nil)
			}
		})
		if created != c.created || (err == nil) != (c.want == "") || !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%d: %d created, %v", i, created, err)
		}
		if e := new(Error); errors.As(err, &e) && e.Code() != apierr.CodeAlreadyExists {
			t.Errorf("%d: %#v", i, e)
		}
		stored += c.created
		if n, _, _ := w.cluster.Store().CountTuples(DefaultTenant, 0, nil); uint64(n) != stored {
			t.Fatalf("%d: %d tuples instead of %d", i, n, stored)
		}
	}
}
