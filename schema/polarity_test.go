package schema

import (
	"strings"
	"testing"
)

func TestDependencies_OrderChanges(t *testing.T) {
	const common = `definition user {}
		definition group { relation member: user | group#member }
		definition doc {
			relation parent: doc
			relation viewer: user | group#member
			relation banned: user
			relation blocked: group#member
			relation pardoned: user
		`

	for _, tt := range []struct {
		permissions string
		changes     string // the expected order, with "<" between steps
		unsafe      string
	}{
		{"permission view = viewer", "-viewer -member < +viewer +member +banned", ""},
		{"permission view = viewer - banned", "+banned -viewer < +viewer -banned +member", ""},
		{"permission view = (viewer + parent->view) - banned", "+banned < +parent +viewer", ""},
		{"permission view = viewer - (banned - pardoned)", "+banned < +pardoned +viewer", ""},
		{"permission out = banned + blocked; permission view = viewer - out", "+banned +blocked < +viewer", ""},
		{"permission view = viewer - blocked", "+blocked < +member < +viewer", "group#member"},
		{"permission view = viewer - parent->banned", "+banned +parent < +viewer", ""},
		{"permission view = parent.all(viewer)", "+parent < +viewer", "doc#parent"},
		// A relation that grants one permission and revokes another is safe in the middle step.
		{"permission view = viewer - banned; permission ask = pardoned - viewer", "+banned < +viewer < +pardoned", ""},
		{"permission view = viewer - banned; permission ask = pardoned - view", "+banned < +viewer < +pardoned", "doc#viewer"},
		{"permission a = banned - pardoned; permission b = pardoned - banned", "+banned +pardoned", "doc#banned doc#pardoned"},
	} {
		s, err := Parse(common + tt.permissions + "\n}")
		if err != nil {
			t.Fatal(err)
		}

		d, last := NewDependencies(s), -1
		var changes []TupleChange
		for group := range strings.SplitSeq(tt.changes, "<") {
			for i, text := range strings.Fields(group) {
				c := TupleChange{"doc", text[1:], text[0] == '-'}
				if c.Relation == "member" {
					c.Type = "group"
				}
				step := int(d.Step(c))
				if (i == 0 && step <= last) || (i > 0 && step != last) {
					t.Errorf("%s: %s has step %d after %d", tt.permissions, text, step, last)
				}
				last, changes = step, append(changes, c)
			}
		}

		if got := strings.Join(d.UnsafeRelations(changes, false), " "); got != tt.unsafe {
			t.Errorf("%s: unsafe are %q, want %q", tt.permissions, got, tt.unsafe)
		}
	}
}

func TestDependencies_AFirstSchemaGrantsSelf(t *testing.T) {
	s, err := Parse("use self\ndefinition user { relation locked: user; permission edit = self - locked }")
	if err != nil {
		t.Fatal(err)
	}
	d, locks := NewDependencies(s), []TupleChange{{Type: "user", Relation: "locked"}}
	if later, first := d.UnsafeRelations(locks, false), d.UnsafeRelations(locks, true); len(later) != 0 || len(first) != 1 {
		t.Errorf("unsafe are %v, and with the first schema %v", later, first)
	}
}

func TestDependencies_IsTupleset(t *testing.T) {
	s, err := Parse(`definition user {}
		definition team { relation member: user }
		definition doc {
			relation parent: doc
			relation owner: team
			relation viewer: user | team#member
			relation banned: user
			permission view = (viewer + parent->view + owner.all(member)) - (banned + parent->banned)
			permission appeal = banned
		}`)
	if err != nil {
		t.Fatal(err)
	}
	d := NewDependencies(s)
	for name, want := range map[string]bool{"doc#parent": true, "doc#owner": true, "doc#viewer": false, "doc#banned": false, "team#member": false} {
		typ, relation, _ := strings.Cut(name, "#")
		if got := d.IsTupleset(typ, relation); got != want {
			t.Errorf("%s: got %t, want %t", name, got, want)
		}
	}
}
