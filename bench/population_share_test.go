package bench

import (
	"iter"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/bench/workload"
	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// memory loads tuples into a local store.
func memory(t testing.TB, source string, tuples iter.Seq[tuple.Tuple]) (*graph.Graph, store.View) {
	t.Helper()
	schema, err := schema.Parse(source)
	if err != nil {
		t.Fatal(err)
	}
	s := store.New(store.Options{})
	g, err := graph.Compile(schema, s.Symbols())
	if err != nil {
		t.Fatal(err)
	}
	commands := []store.Command{{Kind: store.KindInit, Tenant: "default", ClusterID: "a"}}
	var updates []store.Update
	flush := func() {
		commands = append(commands, store.Command{Kind: store.KindWrite, Tenant: "default", Updates: updates})
		updates = nil
	}
	for tup := range tuples {
		if err := g.CheckTuple(tup); err != nil {
			t.Fatal(err)
		}
		updates = append(updates, store.Update{Op: store.OpCreate, Tuple: tup})
		if len(updates) == 1000 {
			flush()
		}
	}
	flush()
	for i, c := range commands {
		entry := store.Entry{Commands: []store.Command{c}}
		if err := s.Apply(uint64(i)+1, entry.Append(nil))[0].Err(); err != nil {
			t.Fatal(err)
		}
	}
	view, err := s.View("default", 0)
	if err != nil {
		t.Fatal(err)
	}
	return g, view
}

func cloudSchema(t testing.TB) string {
	t.Helper()
	source, err := workload.Schema()
	if err != nil {
		t.Fatal(err)
	}
	return source
}

func TestPopulation_AllowsASensibleShareOfItsQueries(t *testing.T) {
	if testing.Short() {
		t.Skip("builds a population of 100,000 tuples")
	}
	p := population(t, 100_000, 1)
	g, view := memory(t, cloudSchema(t), p.Tuples())
	queries := p.Queries(1, 0).Source()
	type count struct{ sent, allowed, steps, reads int }
	var all count
	byPermission := make(map[string]count)
	for range 20_000 {
		q := queries.Next()
		response, err := g.Check(t.Context(), view, &graph.Query{
			Object: q.Object, Permission: q.Permission, Subjects: []tuple.Subject{q.Subject}, Now: time.Now().UnixNano(),
		})
		if err != nil {
			t.Fatalf("%s %s %s: %v", q.Object, q.Permission, q.Subject, err)
		}
		name := q.Object.Type + " " + q.Permission
		c := byPermission[name]
		c.sent, all.sent = c.sent+1, all.sent+1
		if response.Decision == graph.Allowed {
			c.allowed, all.allowed = c.allowed+1, all.allowed+1
		}
		all.steps, all.reads = all.steps+response.Steps, all.reads+response.Reads
		byPermission[name] = c
	}
	for name, c := range byPermission {
		t.Logf("%-35s %5d asked, %2d %% allowed", name, c.sent, 100*c.allowed/c.sent)
	}
	t.Logf("all: %d %% allowed, %d steps and %d reads on average",
		100*all.allowed/all.sent, all.steps/all.sent, all.reads/all.sent)
	if share := float64(all.allowed) / float64(all.sent); share < 0.15 || share > 0.5 {
		t.Errorf("%.0f %% of the questions are allowed", 100*share)
	}
}
