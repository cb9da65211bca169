package bench

import (
	"context"
	"os"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/bench/workload"
	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// benchTuples returns the size of the populations: 1,000,000 tuples, or the number in PEMBA_BENCH_TUPLES.
func benchTuples(b *testing.B) int {
	b.Helper()
	text := os.Getenv("PEMBA_BENCH_TUPLES")
	if text == "" {
		return 1_000_000
	}
	n, err := strconv.Atoi(text)
	if err != nil || n < workload.MinTuples {
		b.Fatalf("PEMBA_BENCH_TUPLES=%s is no number of tuples", text)
	}
	return n
}

// world is a population in a local store.
type world struct {
	population *Population
	store      *store.Store
	graph      *graph.Graph
	revision   uint64
}

func newWorld(b *testing.B, p *Population) *world {
	b.Helper()
	source, err := p.Schema()
	if err != nil {
		b.Fatal(err)
	}
	w := emptyWorld(b, source)
	w.population = p
	var updates []store.Update
	for t := range p.Tuples() {
		updates = append(updates, store.Update{Op: store.OpCreate, Tuple: t})
		if len(updates) == 1000 {
			w.write(b, updates)
			updates = updates[:0]
		}
	}
	w.write(b, updates)
	return w
}

func emptyWorld(b *testing.B, source string) *world {
	b.Helper()
	schema, err := schema.Parse(source)
	if err != nil {
		b.Fatal(err)
	}
	w := &world{store: store.New(store.Options{})}
	if w.graph, err = graph.Compile(schema, w.store.Symbols()); err != nil {
		b.Fatal(err)
	}
	w.apply(b, store.Command{Kind: store.KindInit, Tenant: "default", ClusterID: "a"})
	return w
}

func (w *world) apply(b *testing.B, c store.Command) {
	w.revision++
	entry := store.Entry{Commands: []store.Command{c}}
	if err := w.store.Apply(w.revision, entry.Append(nil))[0].Err(); err != nil {
		b.Error(err) // Error is safe to call from any goroutine
	}
}

func (w *world) write(b *testing.B, updates []store.Update) {
	if len(updates) > 0 {
		w.apply(b, store.Command{Kind: store.KindWrite, Tenant: "default", Updates: updates})
	}
}

func (w *world) view(b *testing.B) store.View {
	view, err := w.store.View("default", 0)
	if err != nil {
		b.Fatal(err)
	}
	return view
}

// ringSize is the number of prepared queries: enough that repeating them does not
// benefit from warm caches.
const ringSize = 1 << 17

// graphQueries converts queries to the type of package graph.
func graphQueries(q []Query) []graph.Query {
	now := time.Now().UnixNano()
	out := make([]graph.Query, len(q))
	for i := range q {
		out[i] = graph.Query{Object: q[i].Object, Permission: q[i].Permission, Subjects: []tuple.Subject{q[i].Subject}, Now: now}
	}
	return out
}

// draw returns n queries.
func (w *world) draw(n int, skew float64) []Query {
	source := w.population.Queries(1, skew).Source()
	out := make([]Query, 0, n)
	for len(out) < n {
		out = append(out, source.Next())
	}
	return out
}

// resolve resolves the names of queries.
func (w *world) resolve(b *testing.B, view store.View, queries []graph.Query) []graph.Resolved {
	out := make([]graph.Resolved, len(queries))
	for i := range queries {
		var err error
		if out[i], err = w.graph.Resolve(context.Background(), view, &queries[i]); err != nil {
			b.Fatal(err)
		}
	}
	return out
}

// timeEach measures evaluate, both in a loop and in single calls. Before each call, it calls have to load the
// query into the CPU cache. This imitates a server, which has just received its query, whereas a benchmark's
// queries are spread over memory. The loop's time includes have, but the times of single calls do not.
func timeEach(b *testing.B, have, evaluate func(i int)) {
	b.ReportAllocs()
	i := 0
	for b.Loop() {
		have(i)
		evaluate(i)
		i++
	}
	percentiles(b, 100_000, have, evaluate)
}

// readQuery touches all memory of a query, which loads it into the CPU cache.
func readQuery(q *graph.Query) {
	sum := len(q.Permission)
	for i := range len(q.Object.ID) {
		sum += int(q.Object.ID[i])
	}
	for i := range q.Subjects {
		for k := range len(q.Subjects[i].ID) {
			sum += int(q.Subjects[i].ID[k])
		}
	}
	queryRead = sum
}

var queryRead int // prevents the compiler from removing the reads

// percentiles reports percentiles of single calls.
func percentiles(b *testing.B, n int, have, evaluate func(i int)) {
	clock := make([]int64, 10_001)
	for i := range clock {
		start := time.Now()
		clock[i] = int64(time.Since(start))
	}
	slices.Sort(clock)
	times := make([]int64, n)
	for i := range times {
		have(i)
		start := time.Now()
		evaluate(i)
		times[i] = int64(time.Since(start)) - clock[len(clock)/2]
	}
	slices.Sort(times)
	sum := int64(0)
	for _, t := range times {
		sum += t
	}
	b.ReportMetric(float64(sum)/float64(n), "mean-ns")
	b.ReportMetric(float64(times[n/2]), "p50-ns")
	b.ReportMetric(float64(times[n*99/100]), "p99-ns")
}
