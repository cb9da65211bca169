// Package oracletest generates random stores for the tests that compare packages graph, impact and
// reason with package oracle.
// This package is not part of the supported API and may change in any version.
package oracletest

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/oracle"
	"github.com/pemba-authz/pemba/graph/threshold"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/random"
	"github.com/pemba-authz/pemba/tuple"
)

// Tenant is the tenant that holds the tuples of a World.
const Tenant = "default"

// ForEachSeed calls f with n consecutive seeds, or with a twelfth as many under -short. If PEMBA_SIM is set
// to a duration, it continues until that time has passed. PEMBA_SEED sets the first seed.
func ForEachSeed(t *testing.T, n int, f func(seed uint64)) {
	t.Helper()
	first, duration := harness.Simulation(t)
	if testing.Short() {
		n = (n + 11) / 12
	}
	start := time.Now()
	i := 0
	for ; (i < n || time.Since(start) < duration) && !t.Failed(); i++ {
		f(first + uint64(i))
	}
	t.Logf("%d worlds from seed %d", i, first)
}

// MinCases returns how many times a randomized test must hit a case for the run to be meaningful. It normally
// returns its argument. Under -short it returns much less, because there are fewer seeds and the counts vary
// more. In a simulation it returns half, because the arguments are chosen for the fixed seeds of an ordinary run.
func MinCases(full int) int {
	if testing.Short() {
		return full / 50
	}
	if os.Getenv("PEMBA_SIM") != "" {
		return (full + 1) / 2
	}
	return full
}

// A World is a store with a random schema and random writes, and a copy of its tuples at each
// revision.
type World struct {
	T      testing.TB
	Seed   uint64
	Rand   *rand.Rand
	Schema *schema.Schema
	// Caveats is an oracle world with Schema and no tuples. It lets Solve reuse the compiled caveats.
	Caveats *oracle.World
	Store   *store.Store
	Graph   *graph.Graph
	// Entries is the log. Entries[i] has the revision i+1.
	Entries [][]byte
	// Tuples holds the tuples that exist at each revision that Write returned.
	Tuples map[uint64][]tuple.Tuple
}

// NewWorld returns a World with a random schema and no tuples. The seed determines all random choices,
// including the evaluator's tuning thresholds. Thresholds that truncate results keep their defaults.
func NewWorld(t testing.TB, seed uint64, kinds random.Kinds) *World {
	w := &World{T: t, Seed: seed, Rand: rand.New(rand.NewPCG(seed, 0)), Tuples: map[uint64][]tuple.Tuple{}}
	w.Schema = random.Schema(w.Rand, kinds)
	w.Store = store.New(store.Options{CollectMin: 1})
	if seed%2 == 0 {
		w.shareMaskBits()
	}
	thresholds := threshold.Default()
	thresholds.Tuning = random.Tuning(rand.New(rand.NewPCG(seed, 2)))
	if kinds.NegativeCycles {
		// Keep the default KindBits. It affects which negative cycles a check can skip, and the oracle must
		// predict that exactly.
		thresholds.KindBits = threshold.Default().KindBits
	}
	w.SetThresholds(thresholds)
	var err error
	w.Caveats, err = oracle.NewWorld(w.Schema, nil)
	if err != nil {
		t.Fatalf("seed %d: %v", seed, err)
	}
	w.Apply(store.Command{Kind: store.KindInit, ClusterID: "c", Tenant: Tenant})
	return w
}

// NewMediumWorld returns a World filled by random.MediumTuples, and its current revision. Its graph is
// configured as in production. Solve can take a few seconds on such a world, so reuse its result for many
// queries.
func NewMediumWorld(t testing.TB, seed uint64, kinds random.Kinds) (w *World, rev uint64) {
	w = NewWorld(t, seed, kinds)
	w.SetThresholds(threshold.Default())
	w.Graph.SetSearchMode(graph.SearchAlways)
	tuples := random.MediumTuples(w.Rand, w.Schema)
	for batch := range slices.Chunk(tuples, 5000) {
		w.TouchAll(batch)
	}
	rev = uint64(len(w.Entries))
	w.Tuples[rev] = tuples
	return w, rev
}

// SetThresholds replaces w.Graph by a graph of w.Schema with the given thresholds.
func (w *World) SetThresholds(thresholds threshold.Set) {
	w.T.Helper()
	var err error
	w.Graph, err = graph.CompileWithThresholds(w.Schema, w.Store.Symbols(), thresholds)
	if err != nil {
		w.T.Fatalf("seed %d: %v", w.Seed, err)
	}
	w.Graph.SetSearchMode(w.SearchMode())
}

// SearchMode returns the search mode for w's graph. It depends on the seed, so that a series of worlds covers
// all four modes.
func (w *World) SearchMode() graph.SearchMode { return graph.SearchMode(w.Seed / 3 % 4) }

// shareMaskBits forces collisions in the 64-bit shape masks, which normally occur only in large schemas. It
// assigns shape IDs so that most of the schema's tuple shapes map to the same few bits.
func (w *World) shareMaskBits() {
	w.T.Helper()
	// Compile the schema with scratch symbols, to learn which shapes it has.
	scratch := store.New(store.Options{}).Symbols()
	symbols := w.Store.Symbols()
	if _, err := graph.Compile(w.Schema, scratch); err != nil {
		w.T.Fatalf("seed %d: %v", w.Seed, err)
	}

	// addFiller interns a dummy shape, whose only purpose is to use up an ID. Each n gives a different shape.
	addFiller := func(table *store.Symbols, n int) store.ShapeID {
		sym := table.Intern("other")
		return table.InternShape(store.Shape{Type: sym, Relation: table.Intern(strconv.Itoa(n)), SubjectType: sym})
	}
	copySymbol := func(s store.Sym) store.Sym {
		if s == store.SymWildcard {
			return s
		}
		return symbols.Intern(scratch.Name(s))
	}

	// Intern each shape in the store. A shape's bit is its ID modulo 64. To stay within the first few bits,
	// use up the other IDs with filler shapes.
	const bits, limit = 64, 3
	end := addFiller(scratch, 0)
	n := 0
	for id := store.ShapeID(1); id < end; id++ {
		sh := scratch.Shape(id)
		lastID := symbols.InternShape(store.Shape{
			Type:            copySymbol(sh.Type),
			Relation:        copySymbol(sh.Relation),
			SubjectType:     copySymbol(sh.SubjectType),
			SubjectRelation: copySymbol(sh.SubjectRelation),
		})
		for ; lastID%bits > limit && lastID%bits < bits-1; n++ {
			lastID = addFiller(symbols, n)
		}
	}
}

// Apply applies a command to the store and returns the new revision.
func (w *World) Apply(c store.Command) uint64 {
	e := store.Entry{Commands: []store.Command{c}}
	w.Entries = append(w.Entries, e.Append(nil))
	rev := uint64(len(w.Entries))
	for _, o := range w.Store.Apply(rev, w.Entries[rev-1]) {
		if err := o.Err(); err != nil {
			w.T.Fatalf("seed %d: %v", w.Seed, err)
		}
	}
	return rev
}

// Write writes or deletes up to n random tuples, and returns the new revision.
func (w *World) Write(n int) uint64 {
	live := map[tuple.Key]tuple.Tuple{}
	for _, t := range w.Tuples[uint64(len(w.Entries))] {
		live[t.Key()] = t
	}
	c := store.Command{Kind: store.KindWrite, Tenant: Tenant, Time: random.Begin}
	for _, t := range random.Tuples(w.Rand, w.Schema, n, true) {
		_, exists := live[t.Key()]
		op := store.OpTouch
		if exists && w.Rand.IntN(2) == 0 {
			op = store.OpDelete
			delete(live, t.Key())
		} else {
			live[t.Key()] = t
		}
		c.Updates = append(c.Updates, store.Update{Op: op, Tuple: t})
	}
	rev := w.Apply(c)
	for _, t := range live {
		w.Tuples[rev] = append(w.Tuples[rev], t)
	}
	slices.SortFunc(w.Tuples[rev], func(a, b tuple.Tuple) int { return cmp.Compare(a.Key().String(), b.Key().String()) })
	return rev
}

// Solve evaluates q with the oracle on the tuples at revision rev, and returns the oracle's table of results.
func (w *World) Solve(rev uint64, q *graph.Query) oracle.Table {
	world := *w.Caveats
	world.Tuples = w.Tuples[rev]
	return oracle.Solve(&world, q)
}

// A Result holds the parts of a check's result that do not depend on the evaluation strategy.
type Result struct {
	Value   oracle.Value
	Missing []string
	Err     string
}

func (r Result) String() string { return fmt.Sprintf("%v %q %s", r.Value, r.Missing, r.Err) }

// NewResult converts the return values of Graph.Check to a Result.
func NewResult(r graph.Result, err error) Result {
	if err != nil {
		return Result{Value: oracle.Failed, Err: err.Error()}
	}
	return Result{Value: [...]oracle.Value{oracle.Denied, oracle.Conditional, oracle.Allowed}[r.Decision], Missing: r.Missing}
}

// Check evaluates q with g on the store s at revision rev.
func Check(t testing.TB, g *graph.Graph, s *store.Store, rev uint64, q graph.Query) Result {
	t.Helper()
	v, err := s.View(Tenant, rev)
	if err != nil {
		t.Fatal(err)
	}
	return NewResult(g.Check(context.Background(), v, &q))
}

// Queries returns random variants of the base query, with objects and permissions taken from table. To
// balance the expected results, it returns up to n queries for each oracle value, but only n/2 for Denied.
func Queries(r *rand.Rand, table oracle.Table, base graph.Query, n int) []graph.Query {
	byValue := map[oracle.Value][]oracle.Atom{}
	for a, b := range table {
		if a.Object.ID != tuple.Wildcard {
			byValue[b.Value()] = append(byValue[b.Value()], a)
		}
	}
	var out []graph.Query
	for v := oracle.Denied; v <= oracle.Allowed; v++ {
		atoms := byValue[v]
		slices.SortFunc(atoms, func(a, b oracle.Atom) int {
			return cmp.Or(cmp.Compare(a.Object.String(), b.Object.String()), cmp.Compare(a.Relation, b.Relation))
		})
		r.Shuffle(len(atoms), func(i, j int) { atoms[i], atoms[j] = atoms[j], atoms[i] })
		limit := n
		if v == oracle.Denied {
			limit = n / 2
		}
		for _, a := range atoms[:min(limit, len(atoms))] {
			q := base
			q.Object = a.Object
			q.Permission = a.Relation
			out = append(out, q)
		}
	}
	return out
}

// A RecordedCheck is a query together with its result at one revision.
type RecordedCheck struct {
	Rev    uint64
	Query  graph.Query
	Result Result
}

// History makes n random writes and runs a few checks after each one. It returns the checks with their
// results.
func (w *World) History(n int) []RecordedCheck {
	var out []RecordedCheck
	for range n {
		rev := w.Write(10 + w.Rand.IntN(30))
		base := random.Query(w.Rand, w.Schema)
		table := w.Solve(rev, &base)
		for _, q := range Queries(w.Rand, table, base, 4) {
			out = append(out, RecordedCheck{rev, q, Check(w.T, w.Graph, w.Store, rev, q)})
		}
	}
	return out
}

// TouchAll writes the tuples and returns the newest view. It does not record them in w.Tuples.
func (w *World) TouchAll(tuples []tuple.Tuple) store.View {
	write := store.Command{Kind: store.KindWrite, Tenant: Tenant, Time: random.Begin}
	for _, t := range tuples {
		write.Updates = append(write.Updates, store.Update{Op: store.OpTouch, Tuple: t})
	}
	if len(tuples) == 0 {
		return ViewOf(w.T, w.Store, 0)
	}
	return ViewOf(w.T, w.Store, w.Apply(write))
}

// HasOverride reports whether one of the overrides has the key.
func HasOverride(overrides []graph.Override, key tuple.Key) bool {
	return slices.ContainsFunc(overrides, func(o graph.Override) bool { return o.Key() == key })
}

// ViewOf returns a view of Tenant in s at revision rev. It stops the test if that fails.
func ViewOf(t testing.TB, s *store.Store, rev uint64) store.View {
	t.Helper()
	v, err := s.View(Tenant, rev)
	if err != nil {
		t.Fatal(err)
	}
	return v
}

// Distinct removes tuples with duplicate keys in place, keeping the first of each.
func Distinct(tuples []tuple.Tuple) []tuple.Tuple {
	seen := map[tuple.Key]bool{}
	return slices.DeleteFunc(tuples, func(t tuple.Tuple) bool {
		isDuplicate := seen[t.Key()]
		seen[t.Key()] = true
		return isDuplicate
	})
}
