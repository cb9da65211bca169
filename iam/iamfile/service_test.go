package iamfile

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/iam/catalog"
	"github.com/pemba-authz/pemba/test/harness"
)

// notesCatalog returns the minimal catalog with the service notes.
func notesCatalog(t *testing.T) *catalog.Catalog {
	t.Helper()
	c, err := catalog.Parse(catalog.Minimal.Source())
	harness.NoError(t, err)
	c, err = c.WithService(catalog.Service{
		Name:  "notes",
		Kinds: map[string]catalog.ServiceKind{"notes.page": {Actions: map[string]string{"read": "viewer"}}},
		Roles: map[string]catalog.ServiceRole{"notes.reader": {Permissions: []string{"notes.pages.read"}}},
	})
	harness.NoError(t, err)
	return c
}

func TestNewPlan_Services(t *testing.T) {
	notes := notesCatalog(t)
	for _, c := range []struct {
		name, file string
		prune      bool
		lacks      []string
		// want has one string for each step.
		want []string
	}{
		{name: "an unchanged service needs no operator", file: "services: {notes: {kinds: {notes.page: {}}}}", lacks: []string{Operator}},
		{name: "prune keeps the services that a file omits", file: "services: {}", prune: true},
		{name: "nothing is deleted without prune", file: "services: {notes: {roles: {}}}"},
		{
			name: "a change needs an operator", file: "services: {notes: {roles: {notes.none: {}}}}", lacks: []string{Operator},
			want: []string{"the right to change service notes, which only operators have: the owners of the first organization"},
		},
		{
			name: "additions come first, and deletions last", prune: true,
			file: "folders: {acme/shop/staging: {bindings: {notes.new: ['userAccount:eve']}}}\nservices: {notes: {roles: {notes.new: {}}}}",
			want: []string{"create role notes.new", "grant notes.new on folder acme/shop/staging to userAccount:eve", "delete role notes.reader"},
		},
		{
			name: "old entries that contradict new ones are deleted in the same step", prune: true,
			file: "services: {notes: {kinds: {notes.page: {actions: {}}}, roles: {}}}",
			want: []string{"update kind notes.page: actions -read=viewer; delete role notes.reader"},
		},
		{
			name: "a mistake names the line of its entry", file: "services:\n  notes:\n    roles:\n      notes.x: {includes: [admin]}",
			want: []string{`f:4: notes.x: "admin" is not a role of this service; a role can include no others`},
		},
		{
			name: "a service is declared once", file: "services: {notes: {}}\n---\nservices: {notes: {}}",
			want: []string{"f:3: duplicate service notes; it is already declared in f:1"},
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			declarations, errs := Parse("f", []byte(c.file))
			if len(errs) > 0 {
				t.Fatalf("got the errors %v, want a valid file", errs)
			}

			plan, err := NewPlan(t.Context(), acme{c.lacks}, declarations, Options{Catalog: notes, Caller: user("ann"), Prune: c.prune})
			var got []string
			if err != nil {
				got = []string{err.Error()}
			} else {
				for _, s := range plan.Steps {
					got = append(got, strings.Join(s.Lines(), "; "))
				}
			}

			if diff := cmp.Diff(c.want, got); diff != "" {
				t.Errorf("plan (-want +got):\n%s", diff)
			}
		})
	}
}

func TestExport_LeavesServicesToOperators(t *testing.T) {
	file, skipped, err := Export(t.Context(), acme{lacks: []string{Operator}}, notesCatalog(t), nil)
	harness.NoError(t, err)
	if strings.Contains(string(file), "notes") || len(skipped) != 1 {
		t.Errorf("got the notes %q and the file\n%s\nwant one note and no services", skipped, file)
	}
}
