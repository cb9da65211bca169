package validationfile_test

import (
	"os"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/validationfile"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

func TestGrowth_OtherCustomersDoNotChangeRowFilters(t *testing.T) {
	const name, customers = "../../examples/saas.yaml", 10
	file := harness.Must(validationfile.Options{}.Parse(name, harness.Must(os.ReadFile(name))))
	small, large := measureRowFilters(t, file, customers), measureRowFilters(t, file, 100*customers)
	var before, after filterCost
	for request, want := range small {
		got := large[request]
		if got != want {
			t.Errorf("%+v: got %+v with 100 times the customers, want %+v", request, got, want)
		}
		before = filterCost{before.values + want.values, before.reads + want.reads}
		after = filterCost{after.values + got.values, after.reads + got.reads}
	}
	t.Logf("%d filters: %+v with %d customers, %+v with %d", len(small), before, customers, after, 100*customers)
	if before.values == 0 {
		t.Error("got only empty filters, want some access")
	}
}

type filterRequest struct{ user, permission string }

type filterCost struct{ values, reads int }

// measureRowFilters returns the cost of the document filters of the first customer's members and admins.
func measureRowFilters(t *testing.T, file *validationfile.File, customers int) map[filterRequest]filterCost {
	tuples, _, err := file.Check()
	if err != nil {
		t.Fatal(err)
	}
	now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC).UnixNano()
	view := harness.Must(store.ViewOf(nil, now, cloneCustomer(tuples, customers)))
	g := harness.Must(graph.Compile(harness.Must(schema.Parse(file.Schema.Text)), view.Symbols()))
	o := graph.FilterOptions{
		Columns: []string{"project@project", "folder@folder"}, Single: store.NewSingleRelations([]string{"document#project", "document#folder"}), Limit: 10_000,
	}
	costs := map[filterRequest]filterCost{}
	for _, role := range tuples {
		if role.Object.Type != "organization" || (role.Relation != "member" && role.Relation != "admin") {
			continue
		}
		for _, permission := range g.Schema().Permissions(g.Schema().Definition("document")) {
			q := &graph.ObjectsQuery{Type: "document", Permission: permission, Subjects: []tuple.Subject{role.Subject}, Now: now}
			f, cost, err := g.RowFilter(t.Context(), view, q, o)
			if err != nil || f.Fallback != "" {
				t.Fatalf("%s of %s: got %+v, %v, want a filter with columns", permission, role.Subject, f, err)
			}
			costs[filterRequest{role.Subject.ID, permission}] = filterCost{f.Predicate.Size(), cost.Reads}
		}
	}
	return costs
}
