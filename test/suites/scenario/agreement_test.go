package scenario

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/store"
)

// TestScenarios_VerbsAgree repeats every check of every scenario with ListObjects, ListSubjects and
// Explain. All three must agree with Check.
func TestScenarios_VerbsAgree(t *testing.T) {
	checked := 0
	rerun(t, func(t *testing.T) Engine {
		d := NewDirect()
		d.Evaluate = func(g *graph.Graph, v store.View, q *graph.Query) (graph.Result, error) {
			a, err := g.Check(context.Background(), v, q)
			if isAboutTheQuery(err) {
				return a, err
			}
			checked++
			if len(q.Subjects) == 1 {
				agree(t, q, "list of subjects", a, err, fromSubjects(t, g, v, q))
			}
			agree(t, q, "list of objects", a, err, fromObjects(t, g, v, q))
			agree(t, q, "explanation", a, err, fromExplain(g, v, q))
			return a, err
		}
		return d
	})
	if checked < 200 {
		t.Errorf("got %d questions, want at least 200", checked)
	}
}

// isAboutTheQuery reports whether an error depends only on the query, not on stored data.
func isAboutTheQuery(err error) bool {
	var caveat *graph.CaveatError
	var cycle *graph.NegativeCycleError
	return err != nil && !errors.As(err, &caveat) && !errors.As(err, &cycle)
}

// verbResult is the result of a check, as derived from a list or an explanation.
type verbResult struct {
	decision graph.Decision
	missing  []string
	failed   bool
}

func (r verbResult) String() string {
	return fmt.Sprintf("%v %v failed=%v", r.decision, r.missing, r.failed)
}

func agree(t *testing.T, q *graph.Query, verb string, a graph.Result, err error, got verbResult) {
	t.Helper()
	want := verbResult{a.Decision, a.Missing, err != nil}
	if want.failed {
		want.decision, want.missing = graph.Denied, nil
	}
	if got.decision != want.decision || got.failed != want.failed || !slices.Equal(got.missing, want.missing) {
		t.Errorf("%s#%s@%v: check says %v, the %s %v", q.Object, q.Permission, q.Subjects, want, verb, got)
	}
}

func resultIn(listed []graph.Listed, id string) (verbResult, bool) {
	for _, l := range listed {
		if l.ID == id {
			return verbResult{l.Decision, l.Missing, l.Err != nil}, true
		}
	}
	return verbResult{}, false
}

func fromObjects(t *testing.T, g *graph.Graph, v store.View, q *graph.Query) verbResult {
	t.Helper()
	var all []graph.Listed
	_, err := g.ListObjects(context.Background(), v, &graph.ObjectsQuery{
		Type: q.Object.Type, Permission: q.Permission, Subjects: q.Subjects, Context: q.Context, Contextual: q.Contextual, Now: q.Now, Limits: q.Limits,
	}, func(l graph.Listed) bool { all = append(all, l); return true })
	if err != nil {
		t.Errorf("list objects %s#%s@%v: %v", q.Object.Type, q.Permission, q.Subjects, err)
	}
	got, _ := resultIn(all, q.Object.ID)
	return got
}

// fromSubjects answers q with ListSubjects. If the list lacks q's subject, the entry of the wildcard
// decides.
func fromSubjects(t *testing.T, g *graph.Graph, v store.View, q *graph.Query) verbResult {
	t.Helper()
	s := q.Subjects[0]
	var all []graph.Listed
	_, err := g.ListSubjects(context.Background(), v, &graph.SubjectsQuery{
		Object: q.Object, Permission: q.Permission, Type: s.Type, Relation: s.Relation, Context: q.Context, Contextual: q.Contextual, Now: q.Now, Limits: q.Limits,
	}, func(l graph.Listed) bool { all = append(all, l); return true })
	if err != nil {
		t.Errorf("list subjects %s#%s: %v", q.Object, q.Permission, err)
	}
	got, ok := resultIn(all, s.ID)
	if !ok {
		got, _ = resultIn(all, "*")
	}
	return got
}

func fromExplain(g *graph.Graph, v store.View, q *graph.Query) verbResult {
	e, err := g.Explain(context.Background(), v, q)
	if e.Root == nil {
		return verbResult{failed: true}
	}
	return verbResult{e.Decision, e.Missing, err != nil}
}
