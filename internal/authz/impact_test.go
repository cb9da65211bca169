package authz

import (
	"strings"
	"testing"
	"time"
)

func TestPreviewWrite_ReportsWhatChangesLater(t *testing.T) {
	w := newWorld(t)
	w.schema(strings.Replace(docs, "banned: user", "banned: user with expiration", 1))
	year := func(n string) string { return "[expiration:" + n + "-01-01T00:00:00Z]" }
	w.touch("doc:a#viewer@user:ann", "doc:a#viewer@user:bob"+year("2200"), "doc:a#banned@user:eve"+year("2200"),
		"doc:a#viewer@group:all#member", "group:all#member@user:bob", "doc:b#viewer@user:bob"+year("2200"))
	for _, c := range []struct {
		op          Op
		tuple, want string
	}{
		{Touch, "doc:a#viewer@user:ann" + year("2200"), "doc#view: uncertain once\n  ? doc:a user:ann (later denied instead of allowed)\n"},
		{Touch, "doc:b#viewer@user:bob" + year("2201"), "doc#view: uncertain once\n  ? doc:b user:bob (later allowed instead of denied)\n"},
		{Touch, "doc:a#viewer@user:eve", "doc#view: uncertain once\n  ? doc:a user:eve (later allowed instead of denied)\n"},
		{Delete, "doc:a#viewer@group:all#member", "doc#view: uncertain once\n  ? doc:a user:bob (later denied instead of allowed)\n"},
		{Touch, "doc:a#viewer@user:cat" + year("2200"), "doc#view: gained once\n  + doc:a user:cat\n"},
		{Touch, "doc:a#viewer@user:eve" + year("2199"), ""}, // it ends before the ban
		{Touch, "doc:a#viewer@user:bob" + year("2100"), ""}, // the group remains
		{Touch, "doc:a#viewer@user:ann" + year("9999"), ""},
	} {
		p, err := w.PreviewWrite(t.Context(), "", updates(t, c.op, c.tuple), time.Minute)
		if err != nil {
			t.Fatal(err)
		}
		if got := p.Impact.String(); got != c.want {
			t.Errorf("%s: got %q, want %q", c.tuple, got, c.want)
		}
	}
}
