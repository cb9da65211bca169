package dbsync

import (
	"slices"
	"testing"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/client/bulk"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

func TestCompare_TakesARowThatClosesACycleForABadRow(t *testing.T) {
	c := openNode(t)
	relations := []string{"dir#parent", "disk#mount"}
	harness.Must(c.WriteSchema(t.Context(), client.WriteSchemaRequest{
		Schema:      "definition dir { relation parent: dir | disk }\ndefinition disk { relation mount: dir }",
		Constraints: &client.Constraints{Single: relations, Acyclic: relations},
	}))
	// The comparison covers neither the disk nor the tuple that leads to it.
	touch(t, c, "dir:q#parent@disk:d", "disk:d#mount@dir:p", "dir:y#parent@dir:x")
	rows := []string{"dir:a#parent@dir:b", "dir:b#parent@dir:c", "dir:c#parent@dir:a", "dir:p#parent@dir:q", "dir:x#parent@dir:y"}
	list := func(yield func(tuple.Tuple, error) bool) {
		for _, row := range rows {
			if !yield(tuple.ParseTuple(row)) {
				return
			}
		}
	}
	shape := harness.Must(tuple.ParseTuple(rows[0])).Shape()
	comparison := harness.Must(CompareList(t.Context(), c, []tuple.Shape{shape}, list))
	wantLines(t, "bad rows", comparison.BadRows,
		`dir#parent@dir, object "c", subject "a": the relation is acyclic, and the row leads its object back to itself; the row is skipped`,
		`dir#parent@dir, object "p", subject "q": the relation is acyclic, and the row leads its object back to itself; the row is skipped`)
	var missing []string
	for _, d := range comparison.Differences {
		if d.Kind == Missing {
			missing = append(missing, d.Tuple.String())
		}
	}
	if want := []string{rows[1], rows[4], rows[0]}; !slices.Equal(missing, want) {
		t.Errorf("got the missing tuples %v, want %v, from the top down", missing, want)
	}
	harness.Must(harness.Must(newPlan(t.Context(), c, comparison.Differences, bulk.Config{})).Write(t.Context()))
}
