package iamload

import (
	"slices"
	"testing"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/iam/catalogue"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

var small = Plan{
	Organizations: 3, Clouds: 9, Folders: 60, Resources: 2000, Bindings: 6000, Users: 300, Groups: 40,
}

func TestLoad_IsDeterministic(t *testing.T) {
	a, b := New(small), New(small)
	if a.Schema() != b.Schema() || !slices.Equal(slices.Collect(a.Tuples()), slices.Collect(b.Tuples())) {
		t.Error("got two different populations from one plan, want equal ones")
	}
	other := small
	other.Seed = 2
	if slices.Equal(slices.Collect(a.Tuples()), slices.Collect(New(other).Tuples())) {
		t.Error("got the same population from two seeds, want different ones")
	}
}

// naive answers questions directly from the tuples. It allows access if the resource or an ancestor
// grants a role with the permission to one of the subjects, or to a group that contains one.
type naive struct {
	grants map[string][]string // maps the relation of each role to the role's permissions
	rows   map[tuple.Object]map[string][]tuple.Subject
}

func newNaive(l *Load) *naive {
	n := &naive{map[string][]string{}, map[tuple.Object]map[string][]tuple.Subject{}}
	for i := range l.roles {
		for _, p := range l.roles[i].permissions {
			n.grants[l.roles[i].relation] = append(n.grants[l.roles[i].relation], catalogue.NameOf(p))
		}
	}
	for t := range l.Tuples() {
		if n.rows[t.Object] == nil {
			n.rows[t.Object] = map[string][]tuple.Subject{}
		}
		n.rows[t.Object][t.Relation] = append(n.rows[t.Object][t.Relation], t.Subject)
	}
	return n
}

func (n *naive) isAllowed(q Question) bool {
	for at, found := q.Object, true; found; {
		for relation, bound := range n.rows[at] {
			if slices.Contains(n.grants[relation], q.Permission) && slices.ContainsFunc(bound, func(s tuple.Subject) bool { return n.matches(q, s) }) {
				return true
			}
		}
		parents := n.rows[at]["parent"]
		found = len(parents) > 0
		if found {
			at = tuple.Object{Type: parents[0].Type, ID: parents[0].ID}
		}
	}
	return false
}

func (n *naive) matches(q Question, bound tuple.Subject) bool {
	if bound.Relation == "" {
		return slices.Contains(q.Subjects, bound)
	}
	members := n.rows[tuple.Object{Type: bound.Type, ID: bound.ID}][bound.Relation]
	return slices.ContainsFunc(members, func(s tuple.Subject) bool { return slices.Contains(q.Subjects, s) })
}

func TestLoad_AgreesWithANaiveEvaluator(t *testing.T) {
	l := New(small)
	g, view := stored(t, l)
	n := newNaive(l)
	for i := range 4000 {
		q := l.Question(i)
		a, err := g.Check(t.Context(), view, &graph.Question{Object: q.Object, Permission: q.Permission, Subjects: q.Subjects, Now: 1})
		if err != nil {
			t.Fatalf("%+v: %v", q, err)
		}
		if want := n.isAllowed(q); (a.Decision == graph.Allowed) != want {
			t.Errorf("%+v: %v, want %v", q, a.Decision, want)
		}
	}
}

func TestLoad_HasQuestionsOfBothAnswers(t *testing.T) {
	// The seed is fixed, because a few seeds produce data in which nearly all answers are the same.
	l := New(small)
	n, allowed := newNaive(l), 0
	const questions = 1000
	for i := range questions {
		if n.isAllowed(l.Question(i)) {
			allowed++
		}
	}
	if allowed < questions/4 || allowed > questions*9/10 {
		t.Errorf("got %d allowed of %d questions, want between 25 and 90 %%", allowed, questions)
	}
}

func stored(t *testing.T, l *Load) (*graph.Graph, store.View) {
	t.Helper()
	s := store.New(store.Options{})
	parsed, err := schema.ParseLimit(l.Schema(), 16<<20)
	if err != nil {
		t.Fatal(err)
	}
	if warnings, err := schema.Validate(parsed); err != nil || len(warnings) > 0 {
		t.Fatalf("got the warnings %v and the error %v, want neither", warnings, err)
	}
	g, err := graph.Compile(parsed, s.Symbols())
	if err != nil {
		t.Fatal(err)
	}
	revision := uint64(0)
	apply := func(c store.Command) {
		revision++
		entry := store.Entry{Commands: []store.Command{c}}
		if err := s.Apply(revision, entry.Append(nil))[0].Err(); err != nil {
			t.Fatal(err)
		}
	}
	apply(store.Command{Kind: store.KindInit, Tenant: "default", ClusterID: "a"})
	var updates []store.Update
	seen := map[tuple.Key]bool{}
	for tp := range l.Tuples() {
		if !seen[tp.Key()] {
			seen[tp.Key()] = true
			updates = append(updates, store.Update{Op: store.OpCreate, Tuple: tp})
		}
	}
	for some := range slices.Chunk(updates, 1000) {
		apply(store.Command{Kind: store.KindWrite, Tenant: "default", Updates: some})
	}
	view, err := s.View("default", 0)
	if err != nil {
		t.Fatal(err)
	}
	return g, view
}
