package dbsync

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/dbsync/postgres"
	"github.com/pemba-authz/pemba/tuple"
)

func TestHold_AllowsOnlyRevocations(t *testing.T) {
	r := testRules(t)
	c := &Comparison{stored: map[tuple.Shape]int{}}
	marks := scope{}
	for _, relation := range []struct{ typ, name string }{{"doc", "viewer"}, {"doc", "banned"}, {"team", "member"}} {
		shape := tuple.Shape{Type: relation.typ, Relation: relation.name, SubjectType: "user"}
		marks[shape] = keySet{Objects: []string{"changed", "equal", "new", "old"}}
		m := newMatcher(r, shape, keySet{IsAll: true}, testNow)
		for _, object := range []string{"changed", "equal", "new"} {
			m.addRow(postgres.Row{Object: object, Subject: "u"})
		}
		m.addStored(tupleOf(shape, pair{"changed", "u"}, condition{caveat: "limit"}))
		for _, object := range []string{"equal", "old", "unmarked"} {
			m.addStored(tupleOf(shape, pair{object, "u"}, condition{}))
		}
		c.add(m, testNow, marks[shape])
	}
	if got := len(c.writable(holdNothing)); got != 12 {
		t.Errorf("without a hold, %d differences are writable, want 12", got)
	}
	const widerBan = "changed  doc:changed#banned@user:u[limit] to doc:changed#banned@user:u"
	wantLines(t, "without grants", c.writable(holdGrants),
		"extra    doc:old#viewer@user:u", "extra    doc:unmarked#viewer@user:u", widerBan, "missing  doc:new#banned@user:u")
	wantLines(t, "no room for bans", c.writable(holdWrites), "extra    doc:old#viewer@user:u", "extra    doc:unmarked#viewer@user:u")

	banned, member := parseShape(t, "doc#banned@user"), parseShape(t, "team#member@user")
	want := map[tuple.Shape]postgres.Keys{
		parseShape(t, "doc#viewer@user"): {Objects: []string{"changed", "new"}},
		banned:                           {Objects: []string{"old"}},
		member:                           {Objects: []string{"changed", "new", "old"}},
	}
	keep, unmarked := c.heldBack(holdGrants, marks)
	if diff := cmp.Diff(want, keep) + cmp.Diff(map[tuple.Shape]bool{banned: true, member: true}, unmarked); diff != "" {
		t.Errorf("the remainder (-want +got):\n%s", diff)
	}
}

func TestRevokes_CountsNarrowerGrantsAndWiderBans(t *testing.T) {
	r := testRules(t)
	revokes := func(shape string, from, to condition) bool {
		s, p := parseShape(t, shape), pair{"a", "u"}
		return r.revokes(&Difference{Kind: Changed, Stored: new(tupleOf(s, p, from)), Tuple: tupleOf(s, p, to)})
	}
	for _, test := range []struct {
		a, b condition
		// isNarrower is true if b is narrower than a. There is no test case in which a is narrower than b.
		isNarrower bool
	}{
		{condition{}, condition{expires: 1}, true},
		{condition{expires: 2}, condition{expires: 1}, true},
		{condition{}, condition{caveat: "limit"}, true},
		{condition{"limit", `{"n":1}`, 2}, condition{"limit", `{"n":1}`, 1}, true},
		{condition{"limit", `{"n":1}`, 2}, condition{"limit", `{"n":2}`, 1}, false},
		{condition{caveat: "limit"}, condition{caveat: "other"}, false},
		{condition{expires: 1}, condition{caveat: "limit"}, false},
	} {
		var got []bool
		for _, shape := range []string{"doc#viewer@user", "doc#banned@user", "team#member@user"} {
			got = append(got, revokes(shape, test.a, test.b), revokes(shape, test.b, test.a))
		}
		if want := []bool{test.isNarrower, false, false, test.isNarrower, false, false}; !cmp.Equal(got, want) {
			t.Errorf("%+v: got %v, want %v", test, got, want)
		}
	}
}

func TestGuardDeletions_CountsTheTuplesOfEachShape(t *testing.T) {
	viewer, banned := parseShape(t, "doc#viewer@user"), parseShape(t, "doc#banned@user")
	for _, test := range []struct {
		unmarked, marked, stored, maxDelete     int
		areRevocations, haveExpired, isRejected bool
		trust                                   trust
	}{
		{unmarked: 100, stored: 100},
		{unmarked: 101, stored: 101, isRejected: true},
		{unmarked: 101, stored: 101, trust: trustRevocations, isRejected: true},
		{unmarked: 101, stored: 101, areRevocations: true, isRejected: true},
		{unmarked: 101, stored: 101, areRevocations: true, trust: trustRevocations},
		{unmarked: 101, stored: 2020},
		{unmarked: 101, stored: 2019, isRejected: true},
		{unmarked: 100, marked: 900, stored: 1000, areRevocations: true},
		{unmarked: 100, marked: 1, stored: 1000, isRejected: true},
		{marked: 101, stored: 101, trust: trustRevocations, isRejected: true},
		{marked: 101, stored: 101, haveExpired: true},
		{marked: 900, unmarked: 100, stored: 2000, trust: trustMarks},
		{unmarked: 101, stored: 101, trust: trustMarks, isRejected: true},
		{unmarked: 200, stored: 200, maxDelete: 200},
		{unmarked: 200, stored: 200, maxDelete: 199, isRejected: true},
		{unmarked: 100, stored: 100, maxDelete: 1},
	} {
		c := &Comparison{stored: map[tuple.Shape]int{viewer: 100, banned: test.stored}}
		add := func(n int, shape tuple.Shape, d Difference) {
			for i := range n {
				d.Tuple = tupleOf(shape, pair{fmt.Sprint(i), "u"}, condition{})
				c.Differences = append(c.Differences, d)
			}
		}
		add(100, viewer, Difference{Kind: Extra})
		add(500, banned, Difference{Kind: Missing})
		add(test.marked, banned, Difference{Kind: Extra, isMarked: true, isRevocation: test.areRevocations, hasExpired: test.haveExpired})
		add(test.unmarked, banned, Difference{Kind: Extra, isRevocation: test.areRevocations})
		waiting := c.guardDeletions(test.maxDelete, map[tuple.Shape]guard{banned: {trust: test.trust}})
		if got, want := len(c.Differences)-len(c.writable(holdNothing)), len(waiting)*(test.unmarked+test.marked); got != want {
			t.Errorf("%+v: got %d differences that wait, want %d", test, got, want)
		}
		err := waiting[banned]
		want := fmt.Sprintf("delete %d of the %d tuples of %s", test.unmarked+test.marked, test.stored, banned)
		if (err != nil) != test.isRejected || (err != nil && !strings.Contains(err.Error(), want)) {
			t.Errorf("%+v: got %v", test, err)
		}
	}
}

func TestBadRowSet_ForgetsOnlyTheRowsThatWereComparedAgain(t *testing.T) {
	shape := parseShape(t, "doc#banned@user")
	ban, skipped := BadRow{Shape: shape, Object: "a b", Subject: "eve", HoldsBackGrants: true}, BadRow{Shape: shape, Object: "c", Subject: "d e"}
	s := badRowSet{}
	wantLines(t, "new rows", s.update(scope{shape: {IsAll: true}}, []BadRow{ban, skipped}), ban.String(), skipped.String())
	wantLines(t, "new rows of a second round", s.update(scope{shape: {Objects: []string{"c"}}}, []BadRow{skipped}))
	if len(s) != 2 || len(s.faults()) != 1 {
		t.Errorf("after a round for another key: got %v, want both rows", s)
	}
	s.update(scope{shape: {Subjects: []string{"eve"}}}, nil)
	if len(s) != 1 || len(s.faults()) > 0 {
		t.Errorf("after the fix: got %v, want only the skipped row", s)
	}
}
