package dbsync

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/client/bulk"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

func TestCompare_RowThatClosesACycleIsBad(t *testing.T) {
	c := openNode(t)
	relations := []string{"dir#parent", "disk#mount"}
	harness.Must(c.WriteSchema(t.Context(), client.WriteSchemaRequest{
		Schema:      "definition dir { relation parent: dir | disk }\ndefinition disk { relation mount: dir }",
		Constraints: &client.Constraints{SingleRelations: relations, AcyclicRelations: relations},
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

func TestPlan_ReversesAcyclicRelationsInSeveralWrites(t *testing.T) {
	const seed, dirs = 5, 6
	r := rand.New(rand.NewPCG(seed, 0))
	c := openNode(t)

	// One relation grants access, one denies it, and one does both.
	relations := []string{"dir#grants", "dir#bans", "dir#both"}
	harness.Must(c.WriteSchema(t.Context(), client.WriteSchemaRequest{
		Schema: `definition user {}
			definition dir {
				relation grants: dir
				relation bans: dir
				relation both: dir
				relation member: user
				permission view = (grants->member + both->member) - (bans->member + both->member)
			}`,
		Constraints: &client.Constraints{SingleRelations: relations, AcyclicRelations: relations},
	}))

	var shapes []tuple.Shape
	for _, name := range []string{"grants", "bans", "both"} {
		shapes = append(shapes, harness.Must(tuple.ParseTuple("dir:a#"+name+"@dir:b")).Shape())
	}

	for round := range 40 {
		// Each tuple leads to a directory that comes earlier in a new random order.
		var rows []tuple.Tuple
		order := r.Perm(dirs)
		for i := 1; i < dirs; i++ {
			for _, shape := range shapes {
				if r.IntN(2) == 0 {
					rows = append(rows, harness.Must(tuple.ParseTuple(fmt.Sprintf("dir:%d#%s@dir:%d", order[i], shape.Relation, order[r.IntN(i)]))))
				}
			}
		}

		list := func(yield func(tuple.Tuple, error) bool) {
			for _, row := range rows {
				if !yield(row, nil) {
					return
				}
			}
		}

		// Every other round writes the revocations first, as a sync does while a bad row holds back the grants.
		for _, h := range []hold{holdGrants, holdNothing}[round%2:] {
			comparison := harness.Must(CompareList(t.Context(), c, shapes, list))
			wantLines(t, "bad rows", comparison.BadRows)
			plan := harness.Must(newPlan(t.Context(), c, comparison.writable(h), bulk.Config{BatchSize: 2}))
			if _, err := plan.Write(t.Context()); err != nil {
				t.Fatalf("seed %d, round %d: %v, with the differences %v", seed, round, err, comparison.Differences)
			}
		}
		wantLines(t, "differences", harness.Must(CompareList(t.Context(), c, shapes, list)).Differences)
	}
}
