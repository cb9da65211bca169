package bench

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"strings"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/test/allocations"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/testnode"
	"github.com/pemba-authz/pemba/tuple"
)

// hotSchema has inheritance over four levels and one use of every other feature.
const hotSchema = `
caveat in_hours(hour int, from int, until int) { hour >= from && hour < until }
definition user {}
definition group { relation member: user | group#member }
definition organization { relation viewer: user
	permission view = viewer }
definition cloud { relation organization: organization; relation viewer: user
	permission view = viewer + organization->view }
definition folder { relation cloud: cloud; relation viewer: user
	permission view = viewer + cloud->view }
definition instance { relation folder: folder
	relation viewer: user | user with in_hours | group#member
	relation banned: user
	permission view = viewer + folder->view
	permission see = view - banned }
definition report { relation source: instance
	permission read = source.all(see) }`

// hotTuples gives one subject access to instance:i for each feature. It also has a report with 100 sources.
func hotTuples(t testing.TB) iter.Seq[tuple.Tuple] {
	var b strings.Builder
	b.WriteString(`cloud:c#organization@organization:o
folder:f#cloud@cloud:c
instance:i#folder@folder:f
organization:o#viewer@user:inherited
instance:i#viewer@user:direct
instance:i#viewer@user:caveat[in_hours:{"from":9,"until":17}]
instance:i#viewer@user:banned
instance:i#banned@user:banned
instance:i#viewer@group:g0#member
group:g4#member@user:nested
instance:w#viewer@group:wide#member
`)
	for i := range 4 {
		fmt.Fprintf(&b, "group:g%d#member@group:g%d#member\n", i, i+1)
	}
	for i := range 10_000 {
		fmt.Fprintf(&b, "group:wide#member@user:w%d\n", i)
	}
	for i := range 100 {
		fmt.Fprintf(&b, "report:r#source@instance:s%d\n", i)
		fmt.Fprintf(&b, "instance:s%d#folder@folder:f\n", i)
		fmt.Fprintf(&b, "instance:s%d#viewer@user:caveat[in_hours:{\"from\":9,\"until\":17}]\n", i)
	}
	return func(yield func(tuple.Tuple) bool) {
		for line := range strings.Lines(b.String()) {
			tup, err := tuple.ParseTuple(strings.TrimSpace(line))
			if err != nil {
				t.Fatal(err)
			}
			if !yield(tup) {
				return
			}
		}
	}
}

// hot lists the queries of the hot path. Only queries with a caveat may allocate, which they do
// for the caveat's arguments.
var hot = []struct {
	name, object, permission, subject string
	context                           string // JSON
	want                              graph.Decision
	// isCached marks the queries that are expensive enough for the cache.
	isCached bool
}{
	{name: "Direct", object: "instance:i", permission: "viewer", subject: "direct", want: graph.Allowed},
	{name: "Inherited4", object: "instance:i", permission: "view", subject: "inherited", want: graph.Allowed},
	{name: "Nested5", object: "instance:i", permission: "viewer", subject: "nested", want: graph.Allowed},
	{name: "Wide10000", object: "instance:w", permission: "viewer", subject: "w7777", want: graph.Allowed},
	{name: "Exclusion", object: "instance:i", permission: "see", subject: "direct", want: graph.Allowed},
	{name: "Excluded", object: "instance:i", permission: "see", subject: "banned", want: graph.Denied},
	{name: "Caveat", object: "instance:i", permission: "viewer", subject: "caveat", context: `{"hour":12}`, want: graph.Allowed},
	{name: "Denied", object: "instance:i", permission: "view", subject: "w7777", want: graph.Denied},
	{name: "DeniedUnknown", object: "instance:i", permission: "view", subject: "nobody", want: graph.Denied},
	{name: "All100", object: "report:r", permission: "read", subject: "inherited", want: graph.Allowed, isCached: true},
	{name: "All100Caveat", object: "report:r", permission: "read", subject: "caveat", context: `{"hour":12}`, want: graph.Allowed, isCached: true},
}

// A hotVariant is one way to evaluate a query of the hot path.
type hotVariant struct {
	name        string
	isAllocFree bool // whether a test requires that evaluate does not allocate
	evaluate    func() (graph.Decision, error)
}

// hotVariants returns all ways to evaluate the i-th query of hot: on the graph with resolved or unresolved
// names, and through s unless it is nil. For an expensive query, it warms the cache of s, and that variant then
// fails on every cache miss.
func hotVariants(t testing.TB, i int, g *graph.Graph, view store.View, s *authz.Service) []hotVariant {
	h := hot[i]
	given := decodeContext(t, h.context)
	object := harness.Must(tuple.ParseObject(h.object))
	subject := tuple.Subject{Type: "user", ID: h.subject}
	q := &graph.Query{Object: object, Permission: h.permission, Subjects: []tuple.Subject{subject},
		Context: given, Now: time.Now().UnixNano()}
	resolved, err := g.Resolve(context.Background(), view, q)
	if err != nil {
		t.Fatal(err)
	}
	ctx := t.Context()
	variants := []hotVariant{
		{"resolved", h.context == "", func() (graph.Decision, error) {
			a, err := g.CheckResolved(ctx, view, &resolved)
			return a.Decision, err
		}},
		{"strings", h.context == "", func() (graph.Decision, error) {
			a, err := g.Check(ctx, view, q)
			return a.Decision, err
		}},
	}
	if s == nil {
		return variants
	}
	r := authz.CheckRequest{Query: authz.Query{Object: object, Permission: h.permission, Subject: subject, Context: given}}
	served := hotVariant{"service", h.context == "", func() (graph.Decision, error) {
		a, err := s.Check(ctx, authz.DefaultTenant, r)
		if err == nil && h.isCached && a.Steps+a.Reads > 0 {
			err = errCacheMiss
		}
		return a.Decision, err
	}}
	if h.isCached {
		served.name = "cached"
		harness.Eventually(t, h.name+" hits the cache", func() bool {
			_, err := served.evaluate()
			return !errors.Is(err, errCacheMiss)
		})
	}
	return append(variants, served)
}

var errCacheMiss = errors.New("the check missed the cache")

func decodeContext(t testing.TB, text string) map[string]any {
	t.Helper()
	if text == "" {
		return nil
	}
	values, err := tuple.DecodeContext([]byte(text))
	if err != nil {
		t.Fatal(err)
	}
	return values
}

// hotService returns a single node with the default cache and the tuples of the hot path.
func hotService(t testing.TB) *authz.Service {
	t.Helper()
	s := testnode.Service(t, authz.Options{})
	if _, _, err := testnode.Tenant(t, s, "").Schemas().Write(t.Context(), authz.Caller{}, authz.WriteSchemaRequest{Source: hotSchema}); err != nil {
		t.Fatal(err)
	}
	var updates []authz.Update
	flush := func() {
		if _, err := testnode.Tenant(t, s, "").Write(t.Context(), authz.Caller{}, authz.WriteRequest{Updates: updates}); err != nil {
			t.Fatal(err)
		}
		updates = nil
	}
	for tup := range hotTuples(t) {
		updates = append(updates, authz.Update{Op: store.OpTouch, Tuple: tup})
		if len(updates) == 5000 {
			flush()
		}
	}
	flush()
	return s
}

func TestHotPath_AllocatesNothing(t *testing.T) {
	g, view := memory(t, hotSchema, hotTuples(t))
	for i, h := range hot {
		for _, variant := range hotVariants(t, i, g, view, nil) {
			n := allocations.PerRun(1000, 0, func() {
				if got, err := variant.evaluate(); err != nil || got != h.want {
					t.Fatalf("%s, %s: %v, %v", h.name, variant.name, got, err)
				}
			})
			if variant.isAllocFree && n != 0 && !harness.UnderRace {
				t.Errorf("%s, %s: %v allocations", h.name, variant.name, n)
			}
		}
	}
}

func TestHotPath_AllocatesNothingInTheService(t *testing.T) {
	s := hotService(t)
	g, view := memory(t, hotSchema, hotTuples(t))
	for i, h := range hot {
		variant := hotVariants(t, i, g, view, s)[2]
		n := allocations.PerRun(1000, 0, func() {
			if got, err := variant.evaluate(); err != nil || got != h.want {
				t.Fatalf("%s: %v, %v", h.name, got, err)
			}
		})
		if variant.isAllocFree && n > 0 && !harness.UnderRace {
			t.Errorf("%s: %v allocations", h.name, n)
		}
	}
}

func BenchmarkHotPath(b *testing.B) {
	g, view := memory(b, hotSchema, hotTuples(b))
	s := hotService(b)
	for i, h := range hot {
		for _, variant := range hotVariants(b, i, g, view, s) {
			b.Run(h.name+"/"+variant.name, func(b *testing.B) {
				if got, err := variant.evaluate(); err != nil || got != h.want {
					b.Fatal(got, err)
				}
				b.ReportAllocs()
				for b.Loop() {
					if _, err := variant.evaluate(); err != nil {
						b.Fatal(err)
					}
				}
			})
		}
	}
}
