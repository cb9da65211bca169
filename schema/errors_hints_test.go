package schema

import (
	"errors"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/internal/system/pace"
)

// schemaWith returns a schema in which doc has the given permissions, or the error of parsing or validating it.
func schemaWith(permissions string) (*Schema, error) {
	s, err := Parse("definition user {}\ndefinition doc {\nrelation parent: doc\nrelation a: user\nrelation b: user\n" + permissions + "\n}")
	if err == nil {
		_, err = Validate(s)
	}
	return s, err
}

func TestErrors_TeachOurOperators(t *testing.T) {
	s, _ := schemaWith("")
	for expression, want := range map[string]string{
		"a or b": `"a + b"`, "a | b": `"a + b"`, "(a || b)": `"a + b"`, "a and b": `"a & b"`, "a && b": `"a & b"`, "a\nbut not b": `"a - b"`,
		"b + a from parent": `"parent->view"`, "parent.a": `"parent->a"`,
	} {
		_, inSchema := schemaWith("permission p = " + expression)
		_, inInvariant := Pauser(pace.Never).ParseInvariant(s, "doc", expression)
		for _, err := range []error{inSchema, inInvariant} {
			if err == nil || !strings.Contains(err.Error(), "(write "+want) {
				t.Errorf("%s: got %v, want a hint with %s", expression, err, want)
			}
		}
	}
}

func TestInvariant_WarnsIfItHoldsForEverySchema(t *testing.T) {
	s, _ := schemaWith("permission p = a")
	for expression, want := range map[string]bool{
		"a - a": true, "nil": true, "(a & b) - a": true, "(parent->a - b) & b": true, "a - (a + b)": true,
		"p - a": false, "a & b": false, "parent->a - a": false, "(a + b) - a": false,
	} {
		invariant, err := Pauser(pace.Never).ParseInvariant(s, "doc", expression)
		if err != nil || strings.Contains(invariant.Warning(), warnEmptyInvariant) != want {
			t.Errorf("%s: got %q and %v, want a warning: %t", expression, invariant.Warning(), err, want)
		}
	}
}

func TestIneffectiveExclusions_AreSubtractedArrowsWithoutATarget(t *testing.T) {
	for permissions, want := range map[string]int{
		"permission p = a - parent->gone":                                                  1,
		"permission q = b + parent.all(gone); permission p = a - parent->q":                1,
		"permission p = parent->gone - a":                                                  0,
		"permission p = a - parent->b":                                                     0,
		"// ignore-warning: " + warnArrowUnreachable + "\npermission p = a - parent->gone": 0,
	} {
		s, err := schemaWith(permissions)
		if err != nil {
			t.Fatal(err)
		}
		if got := IneffectiveExclusions(s); len(got) != want {
			t.Errorf("%s: got %v, want %d errors", permissions, got, want)
		}
	}
}

func TestParse_ReportsMissingUseDirectivesTogether(t *testing.T) {
	const chain = "definition d { relation p: d; permission v = p->p->p }\n"
	for _, test := range []struct{ source, want string }{
		{chain, ""},
		{"definition e { relation r: d with expiration }\n" + chain, `also add "use expiration"`},
		{"use expiration\n" + chain + "definition e { relation r: d with expiration }", ""},
		{chain + "partial x { relation r: d with c and expiration; permission s = self }", `also add "use expiration" and "use partial" and "use self"`},
		{"import 'a.zed'\n" + chain + "definition `E` { ...x; relation", `also add "use chained_arrows" and "use openfga" and "use partial"`},
		{chain + "definition e { relation self: d with expiration; permission s = self }\ncaveat expiration(b bool) { b }", ""},
	} {
		_, err := Parse(test.source)
		if e, ok := errors.AsType[*Error](err); !ok || e.Hint != test.want {
			t.Errorf("%s: got %v, want the hint %q", test.source, err, test.want)
		}
	}
}
