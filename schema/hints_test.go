package schema

import (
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

func TestDeadBans_AreSubtractedArrowsWithoutATarget(t *testing.T) {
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
		if got := DeadBans(s); len(got) != want {
			t.Errorf("%s: got %v, want %d errors", permissions, got, want)
		}
	}
}
