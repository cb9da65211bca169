package oracle_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/oracle"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/test/oracletest"
	"github.com/pemba-authz/pemba/test/random"
	"github.com/pemba-authz/pemba/tuple"
)

// lister returns a part of one list.
type lister func(g *graph.Graph, v store.View, part listPart, yield func(graph.Listed) bool) error

type listPart struct {
	prefix  string
	skip    uint64
	choices graph.Choices
	noIDs   bool
}

// objectsOf lists objects of the type of q's object.
func objectsOf(q graph.Query) lister {
	return func(g *graph.Graph, v store.View, part listPart, yield func(graph.Listed) bool) error {
		_, err := g.ListObjects(context.Background(), v, &graph.ObjectsQuery{
			Type: q.Object.Type, Permission: q.Permission, Subjects: q.Subjects, Context: q.Context, Contextual: q.Contextual,
			Now: q.Now, Limits: q.Limits, Prefix: part.prefix, Skip: part.skip, Choices: part.choices, NoIDs: part.noIDs}, yield)
		return err
	}
}

// subjectsOf lists subjects of the type of q's first subject.
func subjectsOf(q graph.Query) lister {
	return func(g *graph.Graph, v store.View, part listPart, yield func(graph.Listed) bool) error {
		_, err := g.ListSubjects(context.Background(), v, &graph.SubjectsQuery{
			Object: q.Object, Permission: q.Permission, Type: q.Subjects[0].Type, Relation: q.Subjects[0].Relation,
			Context: q.Context, Contextual: q.Contextual, Now: q.Now, Limits: q.Limits,
			Prefix: part.prefix, Skip: part.skip, Choices: part.choices, NoIDs: part.noIDs}, yield)
		return err
	}
}

// listedResult converts a list entry to a check result.
func listedResult(l graph.Listed) oracletest.Result {
	return oracletest.NewResult(graph.Result{Decision: l.Decision, Missing: l.Missing}, l.Err)
}

// all returns a complete list by ID. Duplicates are an error.
func (l lister) all(g *graph.Graph, v store.View) (map[string]oracletest.Result, error) {
	out := map[string]oracletest.Result{}
	var last uint64
	var twice error
	err := l(g, v, listPart{}, func(r graph.Listed) bool {
		if _, again := out[r.ID]; again || r.Position <= last {
			twice = fmt.Errorf("%s is listed twice or out of order", r.ID)
		}
		out[r.ID], last = listedResult(r), r.Position
		return true
	})
	return out, cmp.Or(err, twice)
}

// names returns the objects of a type that the world or the query names, and one
// unknown object.
func (c testCase) names(typ string) []tuple.Object {
	w := oracle.World{Tuples: c.tuples}
	all := oracle.Named(&c.query, append(oracle.Visible(&w, &c.query), c.query.Contextual...))
	all[tuple.Object{Type: typ, ID: "nobody-has-heard-of"}] = true
	var out []tuple.Object
	for o := range all {
		if o.Type == typ && o.ID != tuple.Wildcard {
			out = append(out, o)
		}
	}
	slices.SortFunc(out, func(a, b tuple.Object) int { return strings.Compare(a.ID, b.ID) })
	return out
}

// wrongObjects describes how the list of objects contradicts the oracle or Check.
func (c testCase) wrongObjects(g *graph.Graph, v store.View) string {
	w, err := oracle.NewWorld(c.schema, c.tuples)
	if err != nil {
		return ""
	}
	return c.contradictsTable(oracle.Solve(w, &c.query), g, v)
}

func (c testCase) contradictsTable(table oracle.Table, g *graph.Graph, v store.View) string {
	q := c.query
	got, err := objectsOf(q).all(g, v)
	if err != nil {
		return "error: " + err.Error()
	}
	for _, o := range c.names(q.Object.Type) {
		q.Object = o
		want := oracletest.NewResult(g.Check(context.Background(), v, &q))
		if oracle := table[oracle.Atom{o, q.Permission}].Value(); oracle != want.Value {
			return fmt.Sprintf("Check: oracle %v, walk %v", oracle, want.Value)
		}
		if why := differ(want, got[o.ID]); why != "" && !(want.Value == oracle.Failed && c.isUndecided(g, v, q)) {
			return fmt.Sprintf("%s: %s", why, o)
		}
		delete(got, o.ID)
	}
	for id := range got {
		return fmt.Sprintf("nobody knows the listed \"%s\"", id)
	}
	return ""
}

// isUndecided reports whether q fails on a negative cycle although no tuple leads to its subject. In a cycle
// of .all(), each object depends on the others, but lists find cycles only from a subject. isUndecided
// assumes this case if q fails for every subject, or if q is denied once exclusions are removed and .all() is
// replaced with .any().
func (c testCase) isUndecided(g *graph.Graph, v store.View, q graph.Query) bool {
	fresh := q
	fresh.Subjects = slices.Clone(q.Subjects)
	for i := range fresh.Subjects {
		fresh.Subjects[i].ID = "nobody-has-heard-of"
	}
	_, err := g.Check(context.Background(), v, &fresh)
	if cycle := (&graph.NegativeCycleError{}); errors.As(err, &cycle) {
		return true
	}
	s := *c.schema
	s.Definitions = nil
	for _, d := range c.schema.Definitions {
		next := *d
		next.Relations = nil
		for _, r := range d.Relations {
			granting := *r
			granting.Rewrite = grants(r.Rewrite)
			next.Relations = append(next.Relations, &granting)
		}
		s.Definitions = append(s.Definitions, &next)
	}
	w, err := oracle.NewWorld(&s, c.tuples)
	return err == nil && oracle.Solve(w, &q)[oracle.Atom{q.Object, q.Permission}].Value() == oracle.Denied
}

// grants returns e without exclusions and with .any() instead of .all().
func grants(e schema.Expr) schema.Expr {
	each := func(es []schema.Expr) (out []schema.Expr) {
		for _, e := range es {
			out = append(out, grants(e))
		}
		return out
	}
	switch e := e.(type) {
	case *schema.Union:
		return &schema.Union{Children: each(e.Children)}
	case *schema.Intersection:
		return &schema.Intersection{Children: each(e.Children)}
	case *schema.Exclusion:
		return grants(e.Base)
	case *schema.Arrow:
		return &schema.Arrow{Tupleset: e.Tupleset, Target: e.Target}
	}
	return e
}

// differ compares two results without the text of errors, because several errors may
// be possible.
func differ(want, got oracletest.Result) string {
	if want.Value != got.Value || !slices.Equal(want.Missing, got.Missing) {
		return fmt.Sprintf("want %v, listed %v", want, got)
	}
	return ""
}

// wrongSubjects describes how the list of subjects contradicts Check. A subject that is not listed must have
// the result of "*".
func (c testCase) wrongSubjects(g *graph.Graph, v store.View) string {
	q := c.query
	kind := q.Subjects[0]
	got, err := subjectsOf(q).all(g, v)
	if err != nil {
		return "error: " + err.Error()
	}
	everyone, isCovered := got[tuple.Wildcard]
	delete(got, tuple.Wildcard)
	if isCovered && (kind.Relation != "" || everyone.Value == oracle.Denied) {
		return fmt.Sprintf("wildcard with %v", everyone)
	}
	for _, o := range c.names(kind.Type) {
		q.Subjects = []tuple.Subject{{Type: o.Type, ID: o.ID, Relation: kind.Relation}}
		want := oracletest.NewResult(g.Check(context.Background(), v, &q))
		listed, isListed := got[o.ID]
		switch {
		case !isListed:
			listed = everyone
		case listed.Value == oracle.Denied && !isCovered:
			return fmt.Sprintf("denied and no wildcard: %s", o)
		}
		delete(got, o.ID)
		why := differ(want, listed)
		if kind.Relation != "" && want.Value == oracle.Failed && c.isUndecided(g, v, q) {
			continue // usersets have no wildcard to compare with
		}
		if why != "" {
			return fmt.Sprintf("%s (listed: %v): %s", why, isListed, o)
		}
	}
	for id := range got {
		return fmt.Sprintf("nobody knows the listed \"%s\"", id)
	}
	return ""
}

// wrongList is wrongObjects or wrongSubjects.
type wrongList func(c testCase, g *graph.Graph, v store.View) string

// alone runs c on a new store, and describes what is wrong with its list.
func (wrong wrongList) alone(t testing.TB, c testCase) string {
	if _, err := schema.Validate(c.schema); err != nil {
		return ""
	}
	s := store.New(store.Options{})
	g, err := graph.Compile(c.schema, s.Symbols())
	if err != nil {
		return ""
	}
	write := store.Command{Kind: store.KindWrite, Tenant: oracletest.Tenant}
	for _, tp := range c.tuples {
		write.Updates = append(write.Updates, store.Update{Op: store.OpTouch, Tuple: tp})
	}
	e := store.Entry{Commands: []store.Command{{Kind: store.KindInit, ClusterID: "c", Tenant: oracletest.Tenant}, write}}
	s.Apply(1, e.Append(nil))
	why := wrong(c, g, oracletest.ViewOf(t, s, 1))
	if strings.Contains(why, "not in the schema") || strings.Contains(why, "contextual tuple") {
		return "" // the reduction removed what the query needs
	}
	return why
}

// reduced shrinks c while its list is wrong in the same way.
func (wrong wrongList) reduced(t testing.TB, c testCase) string {
	why := wrong.alone(t, c)
	if why == "" {
		return "(it does not fail on a store of its own)\n" + c.scenario("?")
	}
	for smaller := true; smaller; {
		smaller = false
		for _, next := range c.steps() {
			if is := wrong.alone(t, next); is != "" && class(is) == class(why) {
				c, smaller = next, true
				break
			}
		}
	}
	return c.scenario(wrong.alone(t, c))
}

// lists counts results by kind of list.
type lists struct{ objects, subjects [oracle.Allowed + 1]int }

// compare compares lists with Check: the objects for each permission, and the
// subjects of a random type on one object of each type.
func (l *lists) compare(w *world) {
	rev := uint64(2 + w.Rand.IntN(len(w.Entries)-1))
	v, base := oracletest.ViewOf(w.T, w.Store, rev), random.Query(w.Rand, w.Schema)
	table := w.Solve(rev, &base)
	for _, d := range w.Schema.Definitions {
		for _, rel := range d.Relations {
			q := base
			q.Object.Type, q.Permission = d.Name, rel.Name
			c := testCase{w.Schema, w.Tuples[rev], q}
			if why := c.contradictsTable(table, w.Graph, v); why != "" {
				w.T.Fatalf("seed %d, revision %d, objects: %s\n%s", w.Seed, rev, why, wrongList(testCase.wrongObjects).reduced(w.T, c))
			}
			count(&l.objects, objectsOf(q), w.Graph, v)
			c.query.Object = pick(w.Rand, append(random.Objects(d.Name), q.Object))
			c.query.Subjects = []tuple.Subject{w.kind()}
			if why := c.wrongSubjects(w.Graph, v); why != "" {
				w.T.Fatalf("seed %d, revision %d, subjects: %s\n%s", w.Seed, rev, why, wrongList(testCase.wrongSubjects).reduced(w.T, c))
			}
			count(&l.subjects, subjectsOf(c.query), w.Graph, v)
		}
	}
}

func count(n *[oracle.Allowed + 1]int, l lister, g *graph.Graph, v store.View) {
	all, _ := l.all(g, v)
	for _, a := range all {
		n[a.Value]++
	}
}

func pick[T any](r *rand.Rand, of []T) T { return of[r.IntN(len(of))] }

// kind returns a random type of subject, usually a plain one.
func (w *world) kind() tuple.Subject {
	s := random.Subject(w.Rand, w.Schema)
	if w.Rand.IntN(2) == 0 {
		s = tuple.Subject{Type: "user"}
	}
	s.ID = "x"
	return s
}

func TestOracle_ListsAgreeWithCheck(t *testing.T) {
	var n lists
	oracletest.ForEachSeed(t, 400, func(seed uint64) {
		kinds := random.Everything
		kinds.Dense = seed%3 == 0
		w := newWorld(t, seed, kinds)
		for range 3 {
			w.Write(10 + w.Rand.IntN(30))
			n.compare(w)
		}
	})
	t.Logf("denied, conditional, error, allowed: %+v", n)
	failed, conditional := min(n.objects[oracle.Failed], n.subjects[oracle.Failed]), min(n.objects[oracle.Conditional], n.subjects[oracle.Conditional])
	if failed < oracletest.MinCases(100) || conditional < oracletest.MinCases(200) {
		t.Errorf("got %d failed and %d conditional results, want at least %d and %d", failed, conditional, oracletest.MinCases(100), oracletest.MinCases(200))
	}
}

// wildcards returns a random schema that combines wildcards with exclusions and
// intersections.
func wildcards(r *rand.Rand) string {
	var expr func(depth int) string
	expr = func(depth int) string {
		if depth == 0 || r.IntN(4) == 0 {
			return pick(r, []string{"a", "b", "c", "d", "p", "q", "r", "parent->p", "parent->a", "parent->q", "parent.all(r)", "parent.all(a)"})
		}
		return "(" + expr(depth-1) + pick(r, []string{" + ", " & ", " - ", " - "}) + expr(depth-1) + ")"
	}
	users := func() string {
		return pick(r, []string{"user", "user | user:*", "user:*", "user | user:* with quota", "user with quota | user:* | group#member"})
	}
	return fmt.Sprintf(`use expiration
caveat quota(used int, seats int) { used / seats < 2 }
definition user {}
definition group { relation member: user | user:* with expiration | group#member | doc#p }
definition doc {
	relation parent: doc
	relation a: %s
	relation b: %s
	relation c: %s
	relation d: user | group#member | doc#q
	permission p = %s
	permission q = %s
	permission r = %s
}`, users(), users(), users(), expr(3), expr(3), expr(2))
}

func TestOracle_ListsAgreeWithWildcards(t *testing.T) {
	var n lists
	oracletest.ForEachSeed(t, 400, func(seed uint64) {
		r := rand.New(rand.NewPCG(seed, 1))
		w := newWorldOf(t, seed, parse(t, wildcards(r)))
		for range 2 {
			w.Write(80 + w.Rand.IntN(200))
			w.writeWildcards()
			n.compare(w)
		}
	})
	t.Logf("denied, conditional, error, allowed: %+v", n)
	if n.subjects[oracle.Denied] < oracletest.MinCases(50) {
		t.Errorf("got %d exceptions from wildcards, want at least %d", n.subjects[oracle.Denied], oracletest.MinCases(50))
	}
}

// writeWildcards adds about one wildcard per document.
func (w *world) writeWildcards() {
	now := uint64(len(w.Entries))
	c := store.Command{Kind: store.KindWrite, Tenant: oracletest.Tenant, Time: random.Begin}
	for _, o := range random.Objects("doc") {
		for _, relation := range []string{"a", "b", "c"} {
			if w.Rand.IntN(3) == 0 {
				c.Updates = append(c.Updates, store.Update{Op: store.OpTouch, Tuple: tuple.Tuple{
					Object: o, Relation: relation, Subject: tuple.Subject{Type: "user", ID: tuple.Wildcard}}})
			}
		}
	}
	live := map[tuple.Key]tuple.Tuple{}
	for _, t := range w.Tuples[now] {
		live[t.Key()] = t
	}
	for _, u := range c.Updates {
		live[u.Tuple.Key()] = u.Tuple
	}
	w.Tuples[w.Apply(c)] = slices.SortedFunc(maps.Values(live), func(a, b tuple.Tuple) int {
		return cmp.Compare(a.Key().String(), b.Key().String())
	})
}

// newWorldOf is like newWorld, with a given schema.
func newWorldOf(t testing.TB, seed uint64, s *schema.Schema) *world {
	w := newWorld(t, seed, random.Kinds{NegativeCycles: true})
	w.Schema = s
	w.SetThresholds(*w.Graph.Thresholds())
	var err error
	if w.Caveats, err = oracle.NewWorld(s, nil); err != nil {
		t.Fatal(err)
	}
	return w
}
