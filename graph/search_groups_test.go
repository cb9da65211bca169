package graph

import (
	"fmt"
	"testing"
)

// A check sees the first tuple of a shape that nests groups as soon as that tuple is written.
func TestGroups_SeeTheFirstTupleOfAShape(t *testing.T) {
	const schema = `
definition user {}
definition team { relation member: user | team#member }
definition group { relation member: user | group#member | team#member }
definition doc { relation viewer: group#member
	permission view = viewer }`
	w := newWorld(t, schema, `
		doc:d#viewer@group:top#member
		group:mid#member@group:low#member
		team:t#member@user:ann
		group:low#member@user:bob
	`)
	expect := func(query, want string) {
		t.Helper()
		for range 3 {
			if got := outcome(w.runQuery(w.query(query))); got != want {
				t.Fatalf("%s: %s, want %s", query, got, want)
			}
		}
	}
	expect("doc:d#view@user:ann", "denied")
	expect("doc:d#view@user:bob", "denied")
	w.write("group:top#member@group:mid#member")
	expect("doc:d#view@user:ann", "denied")
	expect("doc:d#view@user:bob", "allowed")
	w.write("group:low#member@team:t#member")
	expect("doc:d#view@user:ann", "allowed")
	w.write("team:t#member@team:u#member")
	w.write("team:u#member@user:eve")
	expect("doc:d#view@user:eve", "allowed")
}

// An old view does not see that a user has joined a group later, whether the user is in one group or in several.
func TestGroups_LaterRevisionsAreInvisible(t *testing.T) {
	w := newWorld(t, basic, `
		doc:d#viewer@group:g#member
		doc:other#viewer@user:ann
		group:h#member@user:bob
	`)
	before := w.view()
	w.write("group:g#member@user:ann")
	w.write("group:g#member@user:bob")
	after := w.view()
	for _, user := range []string{"ann", "bob"} {
		q := w.query("doc:d#view@user:" + user)
		then, err := w.graph.Check(t.Context(), before, q)
		now, errNow := w.graph.Check(t.Context(), after, q)
		if err != nil || errNow != nil || then.Decision != Denied || now.Decision != Allowed {
			t.Errorf("%s: got %v, %v at the old view and %v, %v at the new one, want denied and allowed", user, then.Decision, err, now.Decision, errNow)
		}
	}
}

func TestGroups_IgnoreMembershipsThatTheSchemaNoLongerAllows(t *testing.T) {
	const schema = `use expiration
		definition user {}
		definition group {
			relation member: user%s
		}
		definition doc {
			relation viewer: group#member
		}`
	w := newWorld(t, fmt.Sprintf(schema, " with expiration"), `
		group:g#member@user:ann[expiration:2020-01-01T00:00:00Z]
		doc:a#viewer@group:g#member`)
	w.graph = w.compile(fmt.Sprintf(schema, ""))
	w.expect(`doc:a#viewer@user:ann = denied`)
}
