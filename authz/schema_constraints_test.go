package authz

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/graph/constraint"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

// In this schema, the invariant holds only if a project has one organization.
const projects = `use expiration
definition user {}
definition organization {
	relation member: user
	relation banned: user
	permission belong = member - banned
}
definition project {
	relation organization: organization | organization#member | organization with expiration
	permission view = organization->belong
}`

var projectConstraints = Constraints{Single: []string{"project#organization"}, Never: []string{"project: view & organization->banned"}}

// constrain writes a schema with constraints, and returns the reason and the text of the error, or "ok".
func (w *world) constrain(source string, c *Constraints) string {
	w.t.Helper()
	_, _, err := w.open().Schemas().Write(w.t.Context(), ann, WriteSchemaRequest{Source: source, Constraints: c})
	if err != nil {
		return reasonOf(w.t, err) + " " + err.Error()
	}
	return "ok"
}

func wantParts(t *testing.T, got string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(got, part) {
			t.Errorf("got %q, want %q in it", got, part)
		}
	}
}

func TestConstraints_RejectWhatIsNotProved(t *testing.T) {
	w := newWorld(t)
	wantParts(t, w.constrain(projects, &Constraints{Never: projectConstraints.Never}),
		"SCHEMA_BREAKS_CONSTRAINT", "project:project1#organization@organization:organization", `add project#organization to the list "single"`)
	wantParts(t, w.constrain(projects, &projectConstraints), "ok")
	for edit, want := range map[[2]string]string{
		{"member - banned", "member"}:          "violated by user:user1",
		{"permission view", "permission see"}:  "project has no such relation or permission",
		{"member - banned", "member - belong"}: "undecided",
		{": organization | ", ": "}:            "only a relation that accepts a plain object",
	} {
		wantParts(t, w.constrain(strings.Replace(projects, edit[0], edit[1], 1), nil), "SCHEMA_BREAKS_CONSTRAINT", want, "--allow constraints")
	}
	wantParts(t, w.constrain(projects, &Constraints{Single: []string{"project"}}), "SCHEMA_BREAKS_CONSTRAINT", "TYPE#RELATION")
	wantParts(t, w.constrain(projects, &Constraints{Never: make([]string, constraint.MaxInvariants+1)}), "REQUEST_TOO_LARGE/constraints")
	wantParts(t, w.constrain(strings.Replace(projects, "member - banned", "member", 1), &Constraints{}), "ok")
}

func TestConstraints_ArePartOfTheHistory(t *testing.T) {
	w := newWorld(t)
	spaced := Constraints{Single: []string{"project#organization", "project#organization"}, Never: []string{"project:  view &\n organization->banned"}}
	for _, c := range []*Constraints{&projectConstraints, &spaced, nil} {
		wantParts(t, w.constrain(projects, c), "ok")
	}
	w.schema(projects + "\n")
	wantParts(t, w.constrain(projects+"\n", &Constraints{}), "ok")
	var got []Constraints
	for _, v := range harness.Must(w.open().Schemas().History(t.Context(), Consistency{})).Versions {
		got = append(got, harness.Must(w.open().Schemas().ReadVersion(t.Context(), v.Number, Consistency{})).Constraints)
	}
	if diff := cmp.Diff([]Constraints{{}, projectConstraints, projectConstraints, {}}, got); diff != "" {
		t.Errorf("the constraints of the versions (-want +got):\n%s", diff)
	}
}

func TestSingle_StoredTuplesMustAllowIt(t *testing.T) {
	w := newWorld(t)
	w.schema(projects)
	w.touch("project:a#organization@organization:one")
	for _, extra := range []string{
		"project:a#organization@organization:two", "project:b#organization@organization:one#member",
		"project:b#organization@organization:one[expiration:2001-01-01T00:00:00Z]",
	} {
		w.touch(extra)
		wantParts(t, w.constrain(projects, &projectConstraints), "SCHEMA_BREAKS_CONSTRAINT project#organization cannot become single", extra)

		ctx := WithPrivileges(t.Context(), &Privileges{Scopes: ScopeSchema})
		_, _, err := w.openFor(ctx).Schemas().Write(ctx, ann, WriteSchemaRequest{Source: projects, Constraints: &projectConstraints})
		if reasonOf(t, err) != "SCHEMA_BREAKS_CONSTRAINT" || strings.Contains(err.Error(), "organization:") {
			t.Errorf("without the scope read: got %v, want a refusal that quotes no tuple", err)
		}
		harness.Must(w.open().Write(t.Context(), ann, WriteRequest{Updates: updates(t, Delete, extra)}))
	}
	wantParts(t, w.constrain(projects, &projectConstraints), "ok")
}

func TestSingle_HoldsForContextualTuples(t *testing.T) {
	w := newWorld(t)
	wantParts(t, w.constrain(projects, &projectConstraints), "ok")
	w.touch("project:a#organization@organization:one", "organization:one#banned@user:rex", "organization:two#member@user:rex")
	for texts, want := range map[string]string{
		"project:a#organization@organization:two":                                         "CONSTRAINT_VIOLATION/single_relation",
		"project:b#organization@organization:one project:b#organization@organization:two": "CONSTRAINT_VIOLATION/single_relation",
		"project:b#organization@organization:two#member":                                  "CONSTRAINT_VIOLATION/single_relation",
		"project:a#organization@organization:one project:b#organization@organization:two": "denied",
	} {
		r := newCheckRequest("project:a", "view", "user:rex")
		for text := range strings.FieldsSeq(texts) {
			r.Contextual = append(r.Contextual, harness.Must(tuple.ParseTuple(text)))
		}
		if got := w.decide(r); got != want {
			t.Errorf("check with %s: got %s, want %s", texts, got, want)
		}
		batch := harness.Must(w.open().BatchCheck(t.Context(), BatchRequest{Queries: []Query{r.Query}, Contextual: r.Contextual}))
		if (batch.Results[0].Err == nil) != (want == "denied") {
			t.Errorf("batch with %s: got %v, want %s", texts, batch.Results[0].Err, want)
		}
	}
}

func TestConstraints_AreLiftedOnlyWithTheScopeTenant(t *testing.T) {
	w := newWorld(t)
	write := func(scopes Scopes, c *Constraints) error {
		_, _, err := w.open().Schemas().Write(WithPrivileges(t.Context(), &Privileges{Scopes: scopes}), ann, WriteSchemaRequest{Source: projects, Constraints: c})
		return err
	}
	w.wantReason(write(ScopeSchema, &Constraints{Single: projectConstraints.Single}), "")
	w.wantReason(write(ScopeSchema, &projectConstraints), "")
	w.wantReason(write(ScopeSchema, nil), "")
	for _, lifted := range []Constraints{
		{}, {Single: projectConstraints.Single}, {Single: projectConstraints.Single, Never: []string{"project: view - view"}},
	} {
		w.wantReason(write(ScopeSchema, &lifted), "MISSING_SCOPE")
	}
	w.wantReason(write(ScopeSchema|ScopeTenant, &Constraints{}), "")
}
