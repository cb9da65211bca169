package schema

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// firm returns a schema with three levels, which have the given permissions.
func firm(inFirm, inRoom, inBox string) string {
	return fmt.Sprintf(`use chained_arrows
definition user {}
definition firm { relation chief: user; relation banned: user; relation open: user:*; %s }
definition room { relation site: firm; relation keeper: user; %s }
definition box { relation place: room; relation owner: user; %s }`, inFirm, inRoom, inBox)
}

func validSchema(t *testing.T, source string) *Schema {
	t.Helper()
	s, err := Parse(source)
	if err == nil {
		_, err = Validate(s)
	}
	if err != nil {
		t.Fatalf("%v\n%s", err, source)
	}
	return s
}

// findings returns the errors of a schema. If it is valid, findings returns its warnings and ineffective
// exclusions.
func findings(source string) string {
	s, err := Parse(source)
	if err != nil {
		return err.Error()
	}
	warnings, err := Validate(s)
	if err != nil {
		return err.Error()
	}
	text := IneffectiveExclusions(s).Error()
	for _, w := range warnings {
		text += w.String()
	}
	return text
}

func TestChain_Errors(t *testing.T) {
	var many strings.Builder
	for i := range maxHelpers + 1 {
		fmt.Fprintf(&many, "permission p%d = place->site->t%[1]d\n", i)
	}
	inBox := func(expression string) string {
		return firm("", "permission keep = keeper", "permission p = "+expression)
	}
	for _, c := range []struct{ source, want string }{
		{inBox("owner - place->site->banned"), ""},
		{inBox("place.any(site).any(chief)"), ""},
		{strings.TrimPrefix(inBox("place->site->chief"), "use chained_arrows"), `needs "use chained_arrows"`},
		{inBox("place.all(site)->chief"), "cannot contain .all()"},
		{inBox("place->site.all(chief)"), "cannot contain .all()"},
		{inBox("place.all(site->chief)"), "cannot contain .all()"},
		{inBox("place->keep->chief"), `"keep": the left side of an arrow must be a relation, not a permission`},
		{inBox("place->site->open->chief"), `"open": the left side of an arrow cannot be a relation that accepts a wildcard`},
		{inBox("place->sit->chief"), `box#p: "sit" is not a relation or permission of any type of place, so the arrow has no effect; did you mean "site"?`},
		{inBox("place->site->chef"), `column 90: box#p: "chef" is not a relation or permission of any type of room#site`},
		{inBox("owner - place->site->baned"), "the ban place->site->baned never works"},
		{inBox("place" + strings.Repeat("->site", maxChain+1)), "more than 10 arrows in a row"},
		{firm("", "", many.String()), "lead to too many types"},
		{"use openfga\n" + inBox("place->`site->chief`"), "expected a name"},
		{firm("", "", "permission _p = owner"), ""},
		{firm("", "", "permission __p = owner"), "beginning with a letter"},
		{firm("", "", "relation _r: user"), "only a permission can be private"},
	} {
		if got := findings(c.source); !strings.Contains(got, c.want) || (c.want == "" && got != "") {
			t.Errorf("%.400s\ngot %q, want %q", c.source, got, c.want)
		}
	}
}

func TestChain_InInvariant(t *testing.T) {
	s := validSchema(t, strings.TrimPrefix(firm("", "", ""), "use chained_arrows"))
	for text, want := range map[string]string{
		"owner & place->site->banned": "<nil>",
		"place->site->baned":          `"baned": no type of site has such a relation or permission (did you mean "banned"?)`,
		"place->site->open->chief":    "accepts no wildcard",
	} {
		_, err := Pauser(context.Background().Err).ParseInvariant(s, "box", text)
		if got := fmt.Sprint(err); !strings.Contains(got, want) {
			t.Errorf("%s: got %s, want %s", text, got, want)
		}
	}
}

func TestDiff_Chains(t *testing.T) {
	helpers := firm("permission barred = banned", "permission barred = site->barred; permission run = keeper + site->chief",
		"permission p = (owner + place->run) - place->barred")
	chains := firm("", "", "permission p = (owner + place->keeper + place->site->chief) - place->site->banned")
	lead := func(expression string) string {
		return firm("permission lead = "+expression, "", "permission p = owner - place->site->lead")
	}
	for _, c := range []struct{ name, old, new, want string }{
		{"helpers become chains", helpers, chains, "firm#barred removed, room#barred removed, room#run removed"},
		{"chains become helpers", chains, helpers, ""},
		{"an operand is lost on the way", helpers, strings.Replace(chains, " + place->keeper", "", 1),
			"box#p narrower, firm#barred removed, room#barred removed, room#run removed"},
		{"the end of a chain changes", lead("chief + banned"), lead("chief"), "box#p wider, firm#lead narrower"},
		{"the middle of a chain goes", chains, strings.Replace(chains, "relation site: firm;", "", 1), "box#p changed, room#site removed"},
		{"a private permission changes", firm("", "", "permission _p = nil"), firm("", "", "permission _p = owner"), "box#_p wider"},
	} {
		before, after := validSchema(t, c.old), validSchema(t, c.new)
		changes, err := Diff(context.Background().Err, before, after)
		if err != nil {
			t.Fatal(err)
		}
		var effects []string
		for _, e := range Summarize(before, after, changes) {
			effects = append(effects, e.Target()+" "+e.Kind.String())
		}
		if got := strings.Join(effects, ", "); got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

func TestDesugar(t *testing.T) {
	got, err := Desugar(`// A comment.
use chained_arrows
use partial
partial nested { relation parent: dir; permission _view = parent->parent->_edit }
definition dir { ...nested; relation owner: dir#_view; permission _edit = owner; permission view = _view + parent->parent_edit }`)
	if err != nil {
		t.Fatal(err)
	}
	const want = `// A comment.
use partial

partial nested {
	relation parent: dir
	permission private_view = parent->parent_edit_2
}

definition dir {
	...nested
	relation owner: dir#private_view
	permission edit = owner
	permission view = private_view + parent->parent_edit
	permission parent_edit_2 = parent->edit
}
`
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
	validSchema(t, got)

	const model = "use openfga\ndefinition dir { permission _view = nil }"
	if got, err := Desugar(model); err != nil || got != model {
		t.Errorf("got %q and %v, want the model unchanged", got, err)
	}
}

func TestPermissions_LeavesOutPrivateOnes(t *testing.T) {
	source := firm("", "permission _keep = keeper", "permission _own = owner; permission open = _own")
	for header, want := range map[string]string{"": "[] [open]", "use openfga\n": "[_keep] [_own open]"} {
		s := validSchema(t, header+source)
		if got := fmt.Sprint(s.Permissions(s.Definition("room")), s.Permissions(s.Definition("box"))); got != want {
			t.Errorf("with %q: got %s, want %s", header, got, want)
		}
	}
}
