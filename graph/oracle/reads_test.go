package oracle_test

import (
	"errors"
	"fmt"
	"testing"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/oracle"
	"github.com/pemba-authz/pemba/graph/threshold"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/test/oracletest"
	"github.com/pemba-authz/pemba/test/random"
	"github.com/pemba-authz/pemba/tuple"
)

// readOperations lists every operation that reads a graph. Add a new one here, and it runs on small and medium graphs.
var readOperations = []struct {
	name string
	// queries is the number of queries that the operation gets for each subject.
	queries int
	verify  func(r *reading, q graph.Query)
}{
	{"check", 100, (*reading).verifyCheck},
	{"list objects", 2, (*reading).verifyObjects},
	{"list subjects", 2, (*reading).verifySubjects},
	{"row filter", 4, (*reading).verifyRowFilter},
	{"expand", 1, (*reading).verifyExpansion},
	{"explain", 12, (*reading).verifyExplanation},
	{"remedies", 1, (*reading).verifyRemedies},
	{"review", 1, (*reading).verifyReviews},
	{"impact", 1, (*reading).verifyImpact},
	{"offboarding", 1, (*reading).verifyOffboarding},
}

func TestReads_AgreeWithRandomThresholds(t *testing.T) {
	compared := map[string]int{}
	oracletest.ForEachSeed(t, 360, func(seed uint64) {
		kinds := kindsOfSeed(seed)
		w := newWorld(t, seed, kinds)
		w.Write(40)
		r := &reading{world: w, rev: w.Write(60 + w.Rand.IntN(300)), mayFail: kinds.NegativeCycles, compared: compared}
		kindBits := w.Graph.Thresholds().KindBits // NewWorld knows whether the oracle permits a lower value.
		for range 3 {
			thresholds := threshold.Set{Tuning: random.Tuning(w.Rand), Truncation: random.Truncation(w.Rand)}
			thresholds.KindBits = kindBits
			w.SetThresholds(thresholds)
			r.verifyAll()
		}
	})
	requireComparisons(t, compared)
}

// Where an explanation is cut depends on the exact limit, so this test tries many limits on denials in dense cycles.
func TestReads_DenialsSurviveEveryTruncation(t *testing.T) {
	oracletest.ForEachSeed(t, 240, func(seed uint64) {
		w := newWorld(t, seed, random.Kinds{Dense: true})
		r := &reading{world: w, rev: w.Write(150), compared: map[string]int{}, operation: "explain"}
		r.view = oracletest.ViewOf(t, w.Store, r.rev)
		stranger := graph.Query{Subjects: []tuple.Subject{{Type: "user", ID: "stranger"}}}
		r.table = w.Solve(r.rev, &stranger)
		thresholds := *w.Graph.Thresholds()
		for _, r.query = range oracletest.Queries(w.Rand, r.table, stranger, 30) {
			thresholds.MaxSteps, thresholds.MaxShown = 10+w.Rand.IntN(150), 1+w.Rand.IntN(5)
			w.SetThresholds(thresholds)
			r.verifyExplanation(r.query)
		}
	})
}

// The root search decides a check only if several thresholds are low at the same time, which random
// thresholds rarely achieve.
func TestReads_AgreeWithAnEagerRootSearch(t *testing.T) {
	oracletest.ForEachSeed(t, 480, func(seed uint64) {
		w := newWorld(t, seed, random.Kinds{Negation: true, Traits: true, Dense: true})
		thresholds := threshold.Default()
		thresholds.IdleTuples, thresholds.ExpensiveWalk, thresholds.MaxStrayTuples = 0, 0, w.Rand.IntN(4)
		w.SetThresholds(thresholds)
		w.Graph.SetSearchMode(graph.SearchForced)
		r := &reading{world: w, rev: w.Write(120), compared: map[string]int{}, operation: "check"}
		r.view = oracletest.ViewOf(t, w.Store, r.rev)
		for range 4 {
			base := random.Query(w.Rand, w.Schema)
			r.table = w.Solve(r.rev, &base)
			for _, r.query = range oracletest.Queries(w.Rand, r.table, base, 30) {
				r.verifyCheck(r.query)
			}
		}
	})
}

func TestReads_AgreeOnMediumGraphs(t *testing.T) {
	if testing.Short() {
		t.Skip("builds graphs with thousands of objects")
	}
	compared := map[string]int{}
	oracletest.ForEachSeed(t, 24, func(seed uint64) {
		w, rev := oracletest.NewMediumWorld(t, seed, kindsOfSeed(seed))
		r := &reading{world: &world{w}, rev: rev, mayFail: true, compared: compared}
		r.verifyAll()
	})
	requireComparisons(t, compared)
}

func kindsOfSeed(seed uint64) random.Kinds {
	return random.Kinds{Negation: seed%7 > 0, NegativeCycles: seed%5 == 0, Traits: seed%3 == 0, Dense: seed%4 < 2}
}

// requireComparisons fails if an operation has passed only because it never had anything to compare.
func requireComparisons(t *testing.T, compared map[string]int) {
	t.Logf("decisions compared: %v", compared)
	for _, operation := range readOperations {
		if compared[operation.name] == 0 {
			t.Errorf("%s: got no decision to compare, want some", operation.name)
		}
	}
}

// A reading runs the read operations on one revision of a world.
type reading struct {
	*world
	rev  uint64
	view store.View
	// mayFail is true if the depth limit or a negative cycle can make one operation fail where another
	// succeeds.
	mayFail bool
	// compared counts the decisions that each operation has compared.
	compared map[string]int

	// table holds the oracle's results for the subjects, context and time of the current queries.
	table oracle.Table
	// operation and query identify what is being verified.
	operation string
	query     graph.Query
}

// maxReads limits each operation, because a few queries about dense cycles would take most of the test's time.
const maxReads = 200_000

// verifyAll runs every operation for a random subject.
func (r *reading) verifyAll() {
	if len(r.Tuples[r.rev]) == 0 {
		return
	}
	r.view = oracletest.ViewOf(r.T, r.Store, r.rev)
	base := random.Query(r.Rand, r.Schema)
	base.Limits.Reads = maxReads
	if named := pick(r.Rand, r.Tuples[r.rev]).Subject; !named.IsWildcard() && r.Rand.IntN(2) == 0 {
		base.Subjects[0] = named
	}
	r.table = r.Solve(r.rev, &base)

	// Most objects of a medium graph have few tuples, so also query all hubs, which have many.
	queries := oracletest.Queries(r.Rand, r.table, base, 10)
	for _, d := range r.Schema.Definitions {
		for _, relation := range d.Relations {
			for _, hub := range random.Objects(d.Name) {
				base.Object, base.Permission = hub, relation.Name
				queries = append(queries, base)
			}
		}
	}
	for _, operation := range readOperations {
		for _, q := range sample(r, queries, operation.queries) {
			r.operation, r.query = operation.name, q
			operation.verify(r, q)
		}
	}
}

// sample returns up to n random elements.
func sample[T any](r *reading, all []T, n int) (some []T) {
	for _, i := range r.Rand.Perm(len(all))[:min(n, len(all))] {
		some = append(some, all[i])
	}
	return some
}

// someObjects returns the hubs of a type, and a few of its objects that tuples name.
func (r *reading) someObjects(typ string) []tuple.Object {
	objects := random.Objects(typ)
	for range min(len(r.Tuples[r.rev])/100, 20) {
		t := pick(r.Rand, r.Tuples[r.rev])
		if o := pick(r.Rand, []tuple.Object{t.Object, t.Subject.Object()}); o.Type == typ && o.ID != tuple.Wildcard {
			objects = append(objects, o)
		}
	}
	return objects
}

func (r *reading) fail(format string, args ...any) {
	r.T.Helper()
	r.T.Fatalf("seed %d, %s: %s\nquestion: %+v\nthresholds: %+v\n%s",
		r.Seed, r.operation, fmt.Sprintf(format, args...), r.query, *r.Graph.Thresholds(), schema.Print(r.Schema))
}

// hasResult reports whether err is nil. It stops the test at any error but an exceeded limit.
func (r *reading) hasResult(err error) bool {
	r.T.Helper()
	if err != nil && !errors.As(err, new(*graph.LimitError)) {
		r.fail("%v", err)
	}
	return err == nil
}

// expect compares two decisions for the same query. about describes the query in a failure message.
func (r *reading) expect(got, want oracle.Value, about ...any) {
	switch {
	case got == want:
		r.compared[r.operation]++
	case !r.mayFail || (got != oracle.Failed && want != oracle.Failed):
		r.T.Helper()
		r.fail("%v: got %v, want %v", about, got, want)
	}
}

// check returns the decision of Check.
func (r *reading) check(q graph.Query) oracle.Value {
	return oracletest.NewResult(r.Graph.Check(r.T.Context(), r.view, &q)).Value
}

// checkAccess checks as reviews and previews do: at the time of the current query, but without its context.
func (r *reading) checkAccess(object tuple.Object, permission string, subject tuple.Subject, changes ...graph.Override) oracle.Value {
	if subject.IsWildcard() {
		subject.ID = "nobody-has-heard-of"
	}
	return r.check(graph.Query{
		Object: object, Permission: permission, Subjects: []tuple.Subject{subject}, Overrides: changes, Now: r.query.Now, Limits: r.query.Limits,
	})
}
