package schema

import (
	"fmt"
	"testing"

	"github.com/pemba-authz/pemba/internal/system/pace"
)

const invariantSchema = `
definition user {}
definition folder { relation viewer: user | user:* }
definition doc {
	relation folder: folder
	relation public: user:*
	relation for: user
	permission view = folder->viewer
}`

func TestParseInvariant(t *testing.T) {
	s, err := Parse(invariantSchema)
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ typ, text, want string }{
		{"doc", "view - folder.all(viewer)", "view - folder.all(viewer) []"},
		{"doc", "for for doc#for, folder#viewer", "for [doc#for folder#viewer]"},
		{"dok", "view", `"dok": unknown type (did you mean "doc"?)`},
		{"doc", "view & veiw", `line 1, column 8: "veiw": doc has no such relation or permission (did you mean "view"?)`},
		{"doc", "folder->viewr", `line 1, column 9: "viewr": no type of folder has such a relation or permission (did you mean "viewer"?)`},
		{"doc", "view->viewer", `line 1, column 1: "view": the left side of an arrow must be a relation that has no expression and accepts no wildcard`},
		{"doc", "public->viewer", `line 1, column 1: "public": the left side of an arrow must be a relation that has no expression and accepts no wildcard`},
		{"doc", "view for team#member", `line 1, column 10: "team": unknown type`},
		{"doc", "view for doc#owner", `line 1, column 14: "owner": doc has no such relation or permission`},
		{"doc", "view for doc#view", `line 1, column 14: "view": this is a permission, but "for" takes the relations whose tuples may name the subject`},
		{"doc", "view public", `line 1, column 6: "public": expected an operator, "for" or the end of the invariant`},
		{"doc", "view for", "line 1, column 9: the invariant is incomplete"},
		{"doc", "", "line 1, column 1: the invariant is incomplete"},
	} {
		invariant, err := Pauser(pace.Never).ParseInvariant(s, c.typ, c.text)
		got := fmt.Sprint(err)
		if err == nil {
			got = fmt.Sprint(PrintExpr(invariant.Expr), " ", invariant.For)
		}
		if got != c.want {
			t.Errorf("%s: %s:\n got %s\nwant %s", c.typ, c.text, got, c.want)
		}
	}
}

func FuzzParseInvariant(f *testing.F) {
	s, err := Parse(invariantSchema)
	if err != nil {
		f.Fatal(err)
	}
	f.Add("(view & public) - folder.all(viewer) for doc#for, folder#viewer")
	f.Fuzz(func(t *testing.T, text string) {
		invariant, err := Pauser(pace.Never).ParseInvariant(s, "doc", text)
		if err != nil {
			return
		}
		if _, err := Pauser(pace.Never).ParseInvariant(s, "doc", PrintExpr(invariant.Expr)); err != nil {
			t.Errorf("%q: got %v for the printed expression, want no error", text, err)
		}
	})
}
