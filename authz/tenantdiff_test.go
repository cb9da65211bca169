package authz

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// differences compares two tenants. After each page it starts a new comparison from the cursor.
func (w *world) differences(older, newer string) (out []string) {
	w.t.Helper()
	for r := (DiffTenantsRequest{Old: older, New: newer}); ; {
		d, err := w.DiffTenants(w.t.Context(), r)
		if err != nil {
			w.t.Fatal(err)
		}
		found, err := d.Next(w.t.Context())
		if err != nil {
			w.t.Fatal(err)
		}
		for _, x := range found {
			switch {
			case x.New == nil:
				out = append(out, "deleted "+x.Old.String())
			case x.Old == nil:
				out = append(out, "added "+x.New.String())
			default:
				out = append(out, "changed "+x.Old.String()+" to "+x.New.String())
			}
		}
		r.Cursor = d.Cursor()
		if r.Cursor == "" {
			return out
		}
	}
}

func (w *world) newTenant(name string, texts ...string) {
	w.t.Helper()
	if _, err := w.CreateTenant(w.t.Context(), ann, name); err != nil {
		w.t.Fatal(err)
	}
	if _, err := w.in(name).open().Load(w.t.Context(), ann, docs, Constraints{}, tuplesOf(updates(w.t, Touch, texts...))); err != nil {
		w.t.Fatal(err)
	}
}

func TestDiffTenants_ShowsEachDifferenceOnce(t *testing.T) {
	w := newWorld(t)
	const past, future = "[expiration:2020-01-02T15:04:05Z]", "[expiration:2200-01-02T15:04:05Z]"
	w.newTenant("old", "doc:same#viewer@user:ann", "doc:gone#viewer@user:ann", "doc:later#viewer@user:ann"+future, "doc:both#viewer@user:ann"+past,
		"doc:ended#viewer@user:ann", "doc:began#viewer@user:ann"+past, "doc:same#viewer@group:g#member", "doc:same#viewer@user:*")
	w.newTenant("new", "doc:new#viewer@user:ann", "doc:same#viewer@user:ann", "doc:later#viewer@user:ann", "doc:both#viewer@user:ann"+past,
		"doc:ended#viewer@user:ann"+past, "doc:began#viewer@user:ann", "doc:same#viewer@group:g#member")
	want := []string{
		"deleted doc:gone#viewer@user:ann", "changed doc:later#viewer@user:ann" + future + " to doc:later#viewer@user:ann",
		"deleted doc:ended#viewer@user:ann", "deleted doc:same#viewer@user:*",
		"added doc:new#viewer@user:ann", "added doc:began#viewer@user:ann",
	}
	if diff := cmp.Diff(want, w.differences("old", "new")); diff != "" {
		t.Error(diff)
	}
	if got := w.differences("old", "old"); got != nil {
		t.Error(got)
	}
}

// The comparison continues at the same view, although its tuples have been deleted since.
func TestDiffTenants_ContinuesAtTheSameView(t *testing.T) {
	w := newWorld(t)
	const n = diffBatch + 10
	var texts, want []string
	for i := range n {
		texts = append(texts, fmt.Sprintf("doc:%d#viewer@user:ann", i))
		want = append(want, "deleted "+texts[i])
	}
	for i := range n {
		want = append(want, "added "+texts[i]+"2")
	}
	w.newTenant("old", texts...)
	w.newTenant("new")
	for i := range texts {
		texts[i] += "2"
	}
	if _, err := w.in("new").open().Write(t.Context(), ann, WriteRequest{Updates: updates(t, Touch, texts...)}); err != nil {
		t.Fatal(err)
	}
	r := DiffTenantsRequest{Old: "old", New: "new"}
	first, err := w.DiffTenants(t.Context(), r)
	if err != nil {
		t.Fatal(err)
	}
	found, err := first.Next(t.Context())
	if err != nil || len(found) != diffBatch {
		t.Fatalf("%d differences, %v", len(found), err)
	}
	if _, err := w.in("new").open().Write(t.Context(), ann, WriteRequest{Updates: updates(t, Delete, texts...)}); err != nil {
		t.Fatal(err)
	}
	r.Cursor = first.Cursor()
	second, err := w.DiffTenants(t.Context(), r)
	if err != nil {
		t.Fatal(err)
	}
	for second.Cursor() != "" {
		more, err := second.Next(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		found = append(found, more...)
	}
	var got []string
	for _, x := range found {
		if x.Old != nil {
			got = append(got, "deleted "+x.Old.String())
		} else {
			got = append(got, "added "+x.New.String())
		}
	}
	if !slices.Equal(got, want) {
		t.Error(cmp.Diff(want, got))
	}
}

func TestDiffTenants_Refuses(t *testing.T) {
	w := newWorld(t)
	w.newTenant("old")
	for _, c := range []struct {
		r    DiffTenantsRequest
		want string
	}{
		{DiffTenantsRequest{Old: "none", New: "old"}, "UNKNOWN_TENANT tenant"},
		{DiffTenantsRequest{Old: "old", New: "none"}, "UNKNOWN_TENANT new_tenant"},
		{DiffTenantsRequest{Old: "old", New: "_iam"}, "RESERVED_TENANT new_tenant"},
		{DiffTenantsRequest{Old: "old", Cursor: "x"}, "MALFORMED_CURSOR cursor"},
	} {
		_, err := w.DiffTenants(t.Context(), c.r)
		if e, ok := errors.AsType[*Error](err); !ok || string(e.Reason)+" "+e.Field != c.want {
			t.Errorf("%+v: %v, want %s", c.r, err, c.want)
		}
	}
}
