package impact

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/tuple"
)

// sample returns one access of user:ann to policy:p.
func sample(before, after graph.Outcome) []Access {
	return []Access{{Object: tuple.Object{Type: "policy", ID: "p"}, Subject: tuple.Subject{Type: "user", ID: "ann"}, Before: before, After: after}}
}

func TestResult_SaysWhatIsLeftOut(t *testing.T) {
	const conditional = graph.OutcomeConditional
	r := &Result{Permissions: []Permission{
		{Member: Member{"policy", "view"}, IsComplete: true,
			Gained: Accesses{Count: 1500, Sample: sample(graph.OutcomeDenied, conditional)}, Uncertain: Accesses{Count: 1, Sample: sample(conditional, conditional)}},
		{Member: Member{"policy", "edit"}, Lost: Accesses{Sample: sample(conditional, graph.OutcomeDenied)}},
		{Member: Member{"policy", "print"}},
		{Member: Member{"policy", "share"}, IsComplete: true},
	}}
	want := `inconclusive: the comparison of policy#edit, policy#print was cut short, so anyone may gain or lose access
policy#view: gained 1,500 times, uncertain once
  + policy:p user:ann (now conditional)
  + 1,499 more
  ? policy:p user:ann
policy#edit: incomplete, for example
  - policy:p user:ann (was conditional)
no change for the stored tuples: policy#share
`
	if diff := cmp.Diff(want, r.String()); diff != "" {
		t.Errorf("text (-want +got):\n%s", diff)
	}
	if got, want := r.Summary(), "warning: not all effects are known; it grants policy#view; it revokes policy#edit; it may change policy#view"; got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}

func TestSummary_NamesOneAndCountsMany(t *testing.T) {
	some := func(count, objects, subjects int) Accesses {
		return Accesses{Count: count, Objects: objects, Subjects: subjects, SubjectType: "user", Sample: sample(0, 0)}
	}
	all := some(1, 1, 1)
	all.HasWildcard = true
	for want, p := range map[string]Permission{
		"":                                       {},
		"user:ann could view and edit policy:p":  {Gained: some(1, 1, 1)},
		"all users could view and edit policy:p": {Gained: all},
		"1,200 users could view and edit 2 objects of type policy":            {Gained: some(2400, 2, 1200)},
		"3 users could view and edit a total of 2 objects of type policy":     {Gained: some(4, 2, 3)},
		"user:ann may gain or lose the permissions view and edit on policy:p": {Uncertain: some(1, 1, 1)},
		"user:ann would lose the relations view and edit on policy:p":         {IsRelation: true, Lost: some(1, 1, 1)},
	} {
		p.IsComplete = true
		r := &Result{Permissions: []Permission{p, p}}
		r.Permissions[0].Name, r.Permissions[1].Name = "view", "edit"
		if got := r.Summary(); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	noun := &Result{Permissions: []Permission{{Member: Member{"policy", "membership"}, IsComplete: true, Gained: all, Lost: some(2, 2, 1)}}}
	want := "all users would gain the permission membership on policy:p; user:ann would lose the permission membership on 2 objects of type policy"
	if got := noun.Summary(); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
