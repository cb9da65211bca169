package oracle_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/threshold"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/test/oracletest"
	"github.com/pemba-authz/pemba/test/random"
	"github.com/pemba-authz/pemba/tuple"
)

// A growth derives the i-th extra tuple from a template. The extra tuples enlarge only one end of every
// check: the object's or the subject's.
type growth func(template tuple.Tuple, i int) tuple.Tuple

// belowObjects adds new subjects to the objects of a world, and builds trees of more new subjects below them.
func belowObjects(t tuple.Tuple, i int) tuple.Tuple {
	t.Subject.ID = fmt.Sprint("new", i)
	if i%4 == 3 {
		t.Object.ID = fmt.Sprint("new", i/8)
	}
	return t
}

// aboveSubjects adds new objects that name the subjects of a world, and more new objects that name those
// objects.
func aboveSubjects(t tuple.Tuple, i int) tuple.Tuple {
	t.Object.ID = fmt.Sprint("new", i)
	if i%4 == 3 {
		t.Subject.ID = fmt.Sprint("new", i/8)
	}
	return t
}

// Tuples that concern only one end of a check do not make it more expensive, whatever the operators are.
func TestGrowth_ReadsFollowTheCheaperEnd(t *testing.T) {
	if testing.Short() {
		t.Skip("builds worlds of 100,000 tuples")
	}
	const few, many = 10_000, 100_000
	for name, grow := range map[string]growth{"below the object": belowObjects, "of the subject": aboveSubjects} {
		t.Run(name, func(t *testing.T) {
			oracletest.ForEachSeed(t, 12, func(seed uint64) {
				small, queries := grownWorld(t, seed, grow, few)
				large, _ := grownWorld(t, seed, grow, many)
				for _, q := range queries {
					before := checkBothWays(t, small, &q)
					after, _ := large.Graph.Check(t.Context(), oracletest.ViewOf(t, large.Store, 0), &q)
					if after.Reads > 2*before.Reads {
						t.Errorf("seed %d: %s#%s for %v: got %d reads beside %d tuples and %d beside %d, want at most twice as many\n%s",
							seed, q.Object, q.Permission, q.Subjects, before.Reads, few, after.Reads, many, schema.Print(small.Schema))
					}
				}
			})
		})
	}
}

// checkBothWays runs q with the optimizations, and compares the result with the plain walk's. The worlds of
// the other tests are too small to start a reverse search at the default thresholds.
func checkBothWays(t *testing.T, w *world, q *graph.Query) graph.Result {
	t.Helper()
	v := oracletest.ViewOf(t, w.Store, 0)
	w.Graph.SetSearchMode(graph.SearchNever)
	want, wantErr := w.Graph.Check(t.Context(), v, q)
	w.Graph.SetSearchMode(graph.SearchAlways)
	got, err := w.Graph.Check(t.Context(), v, q)
	isSame := (err == nil) == (wantErr == nil) && got.Decision == want.Decision && slices.Equal(got.Missing, want.Missing)
	if !isSame && !errors.As(wantErr, new(*graph.LimitError)) {
		t.Errorf("seed %d: %s#%s for %v: got %+v, %v, want %+v, %v", w.Seed, q.Object, q.Permission, q.Subjects, got, err, want, wantErr)
	}
	return got
}

// grownWorld returns a random world with about n extra tuples, and queries that depend only on the seed.
func grownWorld(t *testing.T, seed uint64, grow growth, n int) (*world, []graph.Query) {
	w := newWorld(t, seed, random.Kinds{Negation: true, Traits: true, Dense: seed%2 == 0})
	w.SetThresholds(threshold.Default())
	w.Graph.SetSearchMode(graph.SearchAlways)
	rev := w.Write(60)
	var queries []graph.Query
	for range 8 {
		base := random.Query(w.Rand, w.Schema)
		queries = append(queries, oracletest.Queries(w.Rand, w.Solve(rev, &base), base, 8)...)
	}

	text := schema.Print(w.Schema)
	templates := slices.DeleteFunc(random.Tuples(w.Rand, w.Schema, 40, false), func(t tuple.Tuple) bool {
		// A wildcard concerns every subject, and .all() must read its tuple set until it finds a tuple that
		// has not expired.
		return t.Subject.IsWildcard() || (!t.ExpireTime.IsZero() && strings.Contains(text, t.Relation+".all("))
	})
	var tuples []tuple.Tuple
	// Tuple sets are read newest first, so give the worlds of all sizes the same newest tuples.
	for i := n / max(len(templates), 1); i >= 0; i-- {
		for _, template := range templates {
			tuples = append(tuples, grow(template, i))
		}
	}
	for part := range slices.Chunk(oracletest.Distinct(tuples), 10_000) {
		w.TouchAll(part)
	}
	return w, queries
}
