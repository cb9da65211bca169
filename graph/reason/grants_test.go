package reason_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/oracle"
	"github.com/pemba-authz/pemba/graph/reason"
	"github.com/pemba-authz/pemba/graph/threshold"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/test/oracletest"
	"github.com/pemba-authz/pemba/test/random"
	"github.com/pemba-authz/pemba/tuple"
)

// solve returns the oracle's value for q in a world that has only the given tuples.
func solve(w *oracletest.World, q graph.Query, tuples []tuple.Tuple) oracle.Value {
	world := *w.Caveats
	world.Tuples, q.Contextual = tuples, nil
	return oracle.Solve(&world, &q)[oracle.Atom{Object: q.Object, Relation: q.Permission}].Value()
}

// tuplesOf returns the tuples that a query sees: its contextual tuples, and the stored tuples that they do
// not replace.
func tuplesOf(w *oracletest.World, a oracletest.RecordedCheck) []tuple.Tuple {
	return oracletest.Distinct(slices.Concat(a.Query.Contextual, w.Tuples[a.Rev]))
}

func pathTuples(ways ...reason.Access) (tuples []tuple.Tuple) {
	for _, a := range ways {
		for _, s := range slices.Concat(a.Paths...) {
			tuples = append(tuples, *s.Tuple)
		}
	}
	return oracletest.Distinct(tuples)
}

func without(tuples, deleted []tuple.Tuple) []tuple.Tuple {
	return slices.DeleteFunc(slices.Clone(tuples), func(t tuple.Tuple) bool {
		return slices.ContainsFunc(deleted, func(d tuple.Tuple) bool { return d.Key() == t.Key() })
	})
}

// isChain reports whether p consists of existing tuples that lead from a subject of q to its object.
func isChain(p reason.Path, q graph.Query, tuples []tuple.Tuple) bool {
	reached := func(o tuple.Object) bool {
		return slices.ContainsFunc(q.Subjects, func(s tuple.Subject) bool { return s.Type == o.Type && (s.ID == o.ID || o.ID == tuple.Wildcard) })
	}
	for _, s := range p {
		exists := slices.ContainsFunc(tuples, func(t tuple.Tuple) bool { return t.Key() == s.Tuple.Key() })
		if !exists || s.Expired || !reached(s.Tuple.Subject.Object()) {
			return false
		}
		reached = func(o tuple.Object) bool { return o == s.Tuple.Object }
	}
	return reached(q.Object)
}

func TestGrants_AgreeWithTheOracle(t *testing.T) {
	several, complete, incomplete := 0, 0, 0
	oracletest.ForEachSeed(t, 200, func(seed uint64) {
		kinds := random.Kinds{Negation: seed%4 > 1, Traits: seed%2 == 0, NegativeCycles: seed%8 == 7, Dense: seed%5 == 0}
		w := oracletest.NewWorld(t, seed, kinds)
		for _, a := range w.History(3) {
			if a.Result.Value != oracle.Allowed && a.Result.Value != oracle.Conditional {
				continue
			}

			r, tuples := w.Reason(a), tuplesOf(w, a)
			fail := func(format string, args ...any) {
				t.Fatalf("seed %d: %s\n%s\n%s", seed, fmt.Sprintf(format, args...), r, oracletest.Scenario("?", w.Schema, w.Tuples[a.Rev], a.Query))
			}

			view := oracletest.ViewOf(t, w.Store, a.Rev)
			if err := r.FindAllAccess(t.Context(), w.Graph, view, &a.Query); err != nil {
				fail("%v", err)
			}
			if len(r.Access) == 0 || r.Access[0].IsConditional != (a.Result.Value == oracle.Conditional) {
				fail("got no first way that accounts for the answer %v", a.Result)
			}

			for i, way := range r.Access {
				if way.Truncated || (way.IsConditional && r.HasMore && len(r.Access) == 1) {
					continue // The only path of a conditional decision may begin at a failure.
				}
				if slices.ContainsFunc(way.Paths, func(p reason.Path) bool { return !isChain(p, a.Query, tuples) }) {
					fail("way %d has a path that is no chain from the subject to the object", i)
				}
				// With a negation, a way can also depend on tuples that lift a ban.
				if got := solve(w, a.Query, pathTuples(way)); !kinds.Negation && (got == oracle.Denied || (!way.IsConditional && got != oracle.Allowed)) {
					fail("got %v with only the tuples of way %d, want access", got, i)
				}
			}

			several += min(len(r.Access)-1, 1)
			if r.HasMore {
				incomplete++
				// Without a negation, FindGrants alone must find every way. It must not rely on the final
				// check in FindAllAccess to set HasMore.
				if grants, err := reason.FindGrants(t.Context(), w.Graph, view, &a.Query, reason.MaxGrants); err != nil || (!kinds.Negation && !grants.HasMore) {
					fail("the search has missed a way without saying so, or failed with %v", err)
				}
				continue
			}

			complete++
			needsNoTuple := slices.ContainsFunc(r.Access, func(way reason.Access) bool { return len(pathTuples(way)) == 0 })
			if got := solve(w, a.Query, without(tuples, pathTuples(r.Access...))); got != oracle.Denied && !needsNoTuple {
				fail("got %v without the tuples of all paths, want a denial", got)
			}
			if !kinds.Negation {
				requireIntactWay(w, a, r, fail)
			}
		}
	})

	t.Logf("%d complete answers, %d incomplete ones, %d with several ways", complete, incomplete, several)
	if several < oracletest.MinCases(100) || incomplete > complete/5 {
		t.Errorf("want at least %d answers with several ways, and few incomplete ones", oracletest.MinCases(100))
	}
}

// requireIntactWay deletes each tuple of the paths in turn. If the oracle still allows the subject, a listed way must be intact.
func requireIntactWay(w *oracletest.World, a oracletest.RecordedCheck, r *reason.Reason, fail func(format string, args ...any)) {
	for _, deleted := range pathTuples(r.Access...) {
		isIntact := func(way reason.Access) bool { return !slices.Contains(pathTuples(way), deleted) }
		if solve(w, a.Query, without(tuplesOf(w, a), []tuple.Tuple{deleted})) == oracle.Allowed && !slices.ContainsFunc(r.Access, isIntact) {
			fail("the subject is allowed without %s, but every way needs it", deleted)
		}
	}
}

const sharingSchema = `
caveat daytime(hour int) { hour < 18 }
definition user {}
definition group { relation member: user | user with daytime | group#member }
definition folder {
  relation viewer: user | group#member
  permission view = viewer
}
definition document {
  relation folder: folder
  relation viewer: user | user:* | user with daytime | group#member
  relation editor: user | group#member
  relation blocked: user with daytime
  permission view = viewer + folder->view
  permission twice = view + viewer
  permission both = (viewer + editor) & (viewer + folder->view)
  permission unblocked = viewer - blocked
  permission approved = viewer & editor
  permission everywhere = folder.all(view)
  permission either = viewer + (editor - viewer)
}`

// queryMia stores tuples, and returns a query for the permission of user:mia on document:d.
func queryMia(t *testing.T, permission string, tuples ...string) (*graph.Graph, store.View, *graph.Query) {
	t.Helper()
	parsed, err := schema.Parse(sharingSchema)
	if err != nil {
		t.Fatal(err)
	}
	w := &oracletest.World{T: t, Store: store.New(store.Options{})}
	g, err := graph.Compile(parsed, w.Store.Symbols())
	if err != nil {
		t.Fatal(err)
	}
	w.Apply(store.Command{Kind: store.KindInit, ClusterID: "c", Tenant: oracletest.Tenant})
	var written []tuple.Tuple
	for _, text := range tuples {
		one, err := tuple.ParseTuple(text)
		if err != nil {
			t.Fatal(err)
		}
		written = append(written, one)
	}
	v := w.TouchAll(written)
	q := &graph.Query{
		Object: tuple.Object{Type: "document", ID: "d"}, Permission: permission, Subjects: []tuple.Subject{{Type: "user", ID: "mia"}}, Now: random.Begin,
	}
	return g, v, q
}

// explainMia explains the query from queryMia, with all paths and remedies.
func explainMia(t *testing.T, permission string, tuples ...string) *reason.Reason {
	t.Helper()
	g, v, q := queryMia(t, permission, tuples...)
	r, err := reason.Explain(t.Context(), g, v, q)
	if err == nil {
		err = r.FindAllAccess(t.Context(), g, v, q)
	}
	if err == nil {
		err = r.FindRemedies(t.Context(), g, v, q)
	}
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// clique returns the tuples of n groups that all contain each other.
func clique(n int) (tuples []string) {
	for i := range n * n {
		tuples = append(tuples, fmt.Sprintf("group:g%d#member@group:g%d#member", i/n, i%n))
	}
	return tuples
}

func TestGrants_CountTheirWorkAsReads(t *testing.T) {
	// The groups have few tuples, but the search has to compare very many paths.
	g, v, q := queryMia(t, "view", append(clique(60), "document:d#viewer@group:g0#member", "group:g1#member@user:mia")...)
	grants, err := reason.FindGrants(t.Context(), g, v, q, reason.MaxGrants)
	if err != nil || !grants.HasMore || grants.Reads < 50_000 {
		t.Errorf("got %d reads, HasMore %v and the error %v, want at least 50,000 reads and HasMore", grants.Reads, grants.HasMore, err)
	}
}

func TestGrants_ListEachWayOnce(t *testing.T) {
	const direct, inGroup, byGroup = "document:d#viewer@user:mia", "group:a#member@user:mia", "document:d#viewer@group:a#member"
	for name, c := range map[string]struct {
		permission   string
		tuples, want []string
	}{
		"shortest first": {"twice", []string{byGroup, inGroup, direct, "document:d#viewer@user:*"}, []string{
			"[user:mia -viewer-> document:d]", "[user:* -viewer-> document:d]", "[user:mia -member-> group:a -viewer-> document:d]"}},
		"conditional last": {"view", []string{direct + "[daytime]", byGroup, inGroup}, []string{
			"[user:mia -member-> group:a -viewer-> document:d]", "[user:mia -viewer-> document:d] conditional"}},
		"cycle": {"view", []string{byGroup, inGroup, "group:a#member@group:b#member", "group:b#member@group:a#member", "group:b#member@user:mia"}, []string{
			"[user:mia -member-> group:a -viewer-> document:d]", "[user:mia -member-> group:b -member-> group:a -viewer-> document:d]"}},
		"intersection": {"both", []string{direct, "document:d#editor@user:mia", "document:d#folder@folder:f", "folder:f#viewer@user:mia"}, []string{
			"[user:mia -viewer-> document:d]", "[user:mia -editor-> document:d user:mia -viewer-> folder:f -folder-> document:d]"}},
		"conditional ban": {"unblocked", []string{direct, "document:d#blocked@user:mia[daytime]"}, []string{
			"[user:mia -viewer-> document:d] conditional unless [user:mia -blocked-> document:d]"}},
		"a path that cancels another": {"either", []string{direct, "document:d#editor@user:mia"}, []string{"[user:mia -viewer-> document:d]", "more"}},
	} {
		r := explainMia(t, c.permission, c.tuples...)
		var got []string
		for _, a := range r.Access {
			text := fmt.Sprint(a.Paths)
			if a.IsConditional {
				text += " conditional"
			}
			if len(a.Excluded) > 0 {
				text += fmt.Sprint(" unless ", a.Excluded)
			}
			got = append(got, text)
		}
		if r.HasMore {
			got = append(got, "more")
		}
		if diff := cmp.Diff(c.want, got); diff != "" {
			t.Errorf("%s (-want +got):\n%s", name, diff)
		}
	}
}

// Both worlds have far too many paths to visit: 2^30 in the layers of groups, and 14! in the groups that all contain each other.
func TestGrants_StopAtTheirLimits(t *testing.T) {
	layers := []string{"document:d#viewer@group:0-0#member", "group:30-0#member@user:mia"}
	for i := range 30 * 4 {
		layers = append(layers, fmt.Sprintf("group:%d-%d#member@group:%d-%d#member", i/4, i%2, i/4+1, i/2%2))
	}
	const want = reason.MaxGrants
	for _, groups := range [][]string{layers, append(clique(15), "document:d#viewer@group:g0#member", "group:g14#member@user:mia")} {
		r := explainMia(t, "view", append(groups, "document:d#viewer@user:mia")...)
		if len(r.Access) < want || !r.HasMore || len(r.Access[0].Paths[0]) != 1 || !strings.Contains(r.String(), "there may be more paths") {
			t.Errorf("got %d ways, want at least %d with the direct one first, and a note that there may be more:\n%s", len(r.Access), want, r)
		}
	}
}

// In n groups that all contain each other, a path from the first to the last passes through any sequence of the others.
func TestGrants_AreTheShortestInDenseCycles(t *testing.T) {
	for _, c := range []struct {
		groups int
		// want counts the ways by their number of tuples.
		want    map[int]int
		hasMore bool
	}{
		{4, map[int]int{3: 1, 4: 2, 5: 2}, false},
		{5, map[int]int{3: 1, 4: 3, 5: 6, 6: 6}, false},
		{6, map[int]int{3: 1, 4: 4, 5: 12, 6: 3}, true},
		{30, map[int]int{3: 1, 4: 19}, true},
	} {
		last := fmt.Sprintf("group:g%d#member@user:mia", c.groups-1)
		g, v, q := queryMia(t, "view", append(clique(c.groups), "document:d#viewer@group:g0#member", last)...)
		grants, err := reason.FindGrants(t.Context(), g, v, q, reason.MaxGrants)
		got := map[int]int{}
		for _, a := range grants.Access {
			got[len(a.Paths[0])]++
		}
		if err != nil || !cmp.Equal(got, c.want) || grants.HasMore != c.hasMore {
			t.Errorf("%d groups: got the lengths %v, HasMore %v and the error %v, want %v and %v", c.groups, got, grants.HasMore, err, c.want, c.hasMore)
		}
	}
}

// For every kind of decision, Explain finds a path through groups that all contain each other, and through a
// caveat behind them.
func TestReason_FindsItsPathInDenseCycles(t *testing.T) {
	const path = "user:mia -member-> group:g39 -member-> group:g0 -viewer-> document:d"
	for _, c := range []struct {
		permission string
		hour       any
		want       string
	}{{"view", 12.0, "yes:"}, {"view", nil, "conditional:"}, {"view", "noon", "error:"}, {"view", 20.0, "no:"}, {"approved", 12.0, "no:"}} {
		g, v, q := queryMia(t, c.permission, append(clique(40), "document:d#viewer@group:g0#member", "group:g39#member@user:mia[daytime]")...)
		if c.hour != nil {
			q.Context = map[string]any{"hour": c.hour}
		}
		r, err := reason.Explain(t.Context(), g, v, q)
		if r.Root == nil {
			t.Fatal(err)
		}
		if text := r.String(); !strings.HasPrefix(text, c.want) || !strings.Contains(text, path) || r.Access[0].Truncated {
			t.Errorf("%s at %v: got\n%s\nwant %q with the path %s", c.permission, c.hour, text, c.want, path)
		}
	}
}

func TestGrants_SayThatTheyAreTruncated(t *testing.T) {
	var tuples []string
	maxPaths := threshold.Default().MaxGrantPaths
	for i := range maxPaths + 1 {
		tuples = append(tuples, fmt.Sprintf("document:d#folder@folder:f%d", i), fmt.Sprintf("folder:f%d#viewer@user:mia", i))
	}
	r := explainMia(t, "everywhere", tuples...)
	if len(r.Access) != 1 || len(r.Access[0].Paths) != maxPaths || !r.Access[0].Truncated || !r.HasMore {
		t.Errorf("got\n%s\nwant one truncated way with %d paths, and a note that there may be more", r, maxPaths)
	}
}

func TestRemedy_OwnTuplesComeBeforeChangesOfGroups(t *testing.T) {
	for _, groups := range []int{2, 5, 30} {
		tuples := []string{"document:d#viewer@group:all#member", "group:all#member@user:ben"}
		for i := range groups {
			tuples = append(tuples, fmt.Sprintf("group:all#member@group:g%d#member", i), fmt.Sprintf("group:g%d#member@user:mia", i))
			// Removing Mia from the groups revokes more of her access than the other remedy revokes of Ben's.
			tuples = append(tuples, fmt.Sprintf("document:other%d#viewer@group:g%d#member", i, i))
		}
		r := explainMia(t, "view", tuples...)
		if len(r.Remedies) < 2 || len(r.Remedies[0].Changes) != groups || r.Remedies[0].OtherSubjects != 0 || r.Remedies[1].OtherSubjects != 1 {
			t.Errorf("got these remedies, want first to delete Mia's %d memberships, and then to affect one other subject:\n%s", groups, r)
		}
	}
}
