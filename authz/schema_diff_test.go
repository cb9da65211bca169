package authz

import (
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

// The impact of a schema is computed as if its orphans had been deleted.
func TestDiffSchema_ShowsWhoGainsAndLosesAccess(t *testing.T) {
	w := newWorld(t)
	w.touch("doc:a#viewer@user:ann", "doc:a#banned@user:ann", "doc:a#viewer@group:eng#member", "group:eng#member@user:bob",
		"doc:b#viewer@user:*", `doc:b#banned@user:eve`, `doc:c#viewer@user:cat[near:{"most":3}]`)
	next := strings.Replace(strings.Replace(docs, " | user:*", "", 1), "viewer - banned", "viewer\n\tpermission share = banned", 1)
	request := DiffSchemaRequest{Source: next, ImpactTimeout: time.Hour}
	d, err := w.open().Schemas().Diff(t.Context(), request)
	if err != nil {
		t.Fatal(err)
	}
	want := `doc#view: gained once, lost once
  + doc:a user:ann
  - doc:b user:*
doc#share: gained 2 times
  + doc:a user:ann
  + doc:b user:eve
`
	if diff := cmp.Diff(want, d.Impact.String()); diff != "" {
		t.Error(diff)
	}
	// This is too little time to compare any object.
	request.ImpactTimeout = time.Nanosecond
	if d, err = w.open().Schemas().Diff(t.Context(), request); err != nil {
		t.Fatal(err)
	}
	if got, want := d.Impact.String(), "inconclusive: the comparison of doc#view, doc#share was cut short, so anyone may gain or lose access\n"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
