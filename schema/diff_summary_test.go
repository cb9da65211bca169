package schema

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func summary(t *testing.T, oldText, newText string) string {
	t.Helper()
	old, new := valid(t, oldText), valid(t, newText)
	var texts []string
	for _, e := range Summarize(old, new, diff(t, old, new)) {
		texts = append(texts, e.String())
	}
	return strings.Join(texts, ", ")
}

func TestSummarize_NamesEveryEffectOnWhatExists(t *testing.T) {
	doc := func(header, lines string) string {
		return header + "\ndefinition user {}\ndefinition doc {\n" + strings.ReplaceAll(lines, ";", "\n") + "\n}"
	}
	const plain = "relation viewer: user; relation banned: user | user:*; permission view = viewer - banned"
	changed := func(old, new string) string { return doc("", strings.Replace(plain, old, new, 1)) }
	const roles = "relation a: user; relation b: user; relation c: user; permission ab = a + b; permission read = view; permission view = "
	withCaveat := func(body string) string {
		return doc("caveat c(m map<int>) { "+body+" }", "relation viewer: user with c")
	}
	for _, c := range []struct{ name, old, new, want string }{
		{"an addition", doc("", plain), doc("definition team {}", plain+"; permission read = view"), ""},
		{"a lifted ban", doc("", plain), changed(" - banned", ""), "doc#view: wider"},
		{"a subject type under an exclusion", doc("", plain), changed(" | user:*", ""), "doc#banned: narrower, doc#view: wider"},
		{"a new subject type", doc("", plain), changed("viewer: user", "viewer: user | user:*"), "doc#view: wider, doc#viewer: wider"},
		{"opposite changes", doc("", plain), changed("user; relation banned: user", "user | doc; relation banned: doc | user"),
			"doc#banned: wider, doc#view: changed, doc#viewer: wider"},
		{"grouped exclusions", doc("", roles+"c - a - b"), doc("", roles+"c - (a + b)"), ""},
		{"grouped exclusions with a wider operand", doc("", roles+"c - a - b"), doc("", strings.Replace(roles, "user", "user | doc", 1)+"c - (a + b)"),
			"doc#a: wider, doc#ab: wider, doc#read: narrower, doc#view: narrower"},
		{"a reused permission", doc("", roles+"a + b + c"), doc("", roles+"ab + c"), "doc#read: changed, doc#view: changed"},
		{"a rewrite with a new subject type", doc("use openfga", roles+"a; relation d: user = _this - a - b"),
			doc("use openfga", roles+"a; relation d: user | doc = _this - (a + b)"), "doc#d: changed"},
		{"a rename", doc("", plain), changed("view =", "read ="), "doc#view: removed"},
		{"a removed type", doc("definition team {}", plain), doc("", plain), "team: removed"},
		{"a relation named self", doc("", "relation self: user; permission view = self"), doc("use self", "permission view = self"),
			"doc#self: removed, doc#view: changed"},
		{"a caveat named expiration", doc("caveat expiration(n int) { n > 0 }", "relation viewer: user with expiration"),
			doc("use expiration", "relation viewer: user with expiration"), "doc#viewer: changed"},
		{"a comment in a caveat", withCaveat("m.a > 0"), withCaveat("m.a  >  0 // positive\n"), ""},
		{"a quoted field in a caveat", withCaveat("m.`a//b` > 0\n"), withCaveat("m.`a//b` < 0\n"), "doc#viewer: changed"},
	} {
		if diff := cmp.Diff(c.want, summary(t, c.old, c.new)); diff != "" {
			t.Errorf("%s (-want +got):\n%s", c.name, diff)
		}
	}
}

func TestSummarize_CountsUnlistedEffectsAsChanged(t *testing.T) {
	old := valid(t, "definition user {}\ndefinition doc {\nrelation a: user\npermission b = a\npermission gone = a\n}")
	new := valid(t, "definition user {}\ndefinition doc {\nrelation a: user | user:*\npermission b = a\n}")
	changes := diff(t, old, new)
	changes[0].Complete, changes[0].Effects = false, nil
	want := "[doc#a: changed doc#b: changed doc#gone: removed]"
	if got := fmt.Sprint(Summarize(old, new, changes)); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
