package authz

import (
	"fmt"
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
		p, err := w.open().PreviewWrite(t.Context(), PreviewRequest{Updates: updates(t, c.op, c.tuple)}, time.Minute)
		if err != nil {
			t.Fatal(err)
		}
		if got := p.Impact.String(); got != c.want {
			t.Errorf("%s: got %q, want %q", c.tuple, got, c.want)
		}
	}
}

func TestPreviewWrite_SaysWhoKeepsAccessAndWhichBansAreLifted(t *testing.T) {
	w := newWorld(t)
	w.schema(docs)
	const direct, first, second = "doc:a#viewer@user:mia", "group:x#member@user:mia", "group:y#member@user:mia"
	w.touch(direct, first, second, "doc:a#viewer@group:x#member", "doc:a#viewer@group:y#member", "doc:a#banned@user:eve")
	for _, c := range []struct {
		deleted []string
		want    string
	}{
		{[]string{direct}, "[] user:mia keeps the permission view on doc:a through 2 groups"},
		{[]string{direct, first}, "[] user:mia keeps the permission view on doc:a through 1 group"},
		{[]string{first}, "[] user:mia keeps the permission view on doc:a through 2 other paths"},
		{[]string{direct, first, second}, "[]"},
		{[]string{"doc:a#banned@user:mia"}, "[]"}, // It does not exist, so it grants nothing.
		{[]string{"doc:a#banned@user:ann", "doc:a#banned@user:eve"}, "[1]"},
	} {
		p, err := w.open().PreviewWrite(t.Context(), PreviewRequest{Updates: updates(t, Delete, c.deleted...)}, time.Minute)
		if err != nil {
			t.Fatal(err)
		}
		got := fmt.Sprint(p.LiftedBans)
		for _, kept := range p.Kept {
			got += " " + kept.String()
		}
		if got != c.want {
			t.Errorf("deleting %s: got %q, want %q", c.deleted, got, c.want)
		}
	}
}

func TestPreviewWrite_SaysWhoKeepsAccessThroughMorePathsThanAreListed(t *testing.T) {
	w := newWorld(t)
	w.schema(docs)
	for i := range 21 {
		w.touch(fmt.Sprintf("group:g%d#member@user:mia", i), fmt.Sprintf("doc:a#viewer@group:g%d#member", i))
	}
	for i := range 21 {
		p, err := w.open().PreviewWrite(t.Context(), PreviewRequest{Updates: updates(t, Delete, fmt.Sprintf("group:g%d#member@user:mia", i))}, time.Minute)
		if err != nil {
			t.Fatal(err)
		}
		const want = "user:mia keeps the permission view on doc:a through 20 groups"
		if len(p.Kept) != 1 || p.Kept[0].String() != want {
			t.Errorf("leaving group %d: got %v, want %q", i, p.Kept, want)
		}
	}
}

func TestPreviewWrite_NamesUnknownIDs(t *testing.T) {
	w := newWorld(t)
	w.schema(docs)
	w.touch("doc:a#viewer@user:mia")
	written := updates(t, Touch, "doc:a#viewer@user:Mia", "doc:a#banned@user:Mia", "doc:new#viewer@user:mia")
	p, err := w.open().PreviewWrite(t.Context(), PreviewRequest{Updates: written}, time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	if got, want := fmt.Sprint(p.Unknown), "[user:Mia appears in no tuple, but user:mia does doc:new appears in no tuple]"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
