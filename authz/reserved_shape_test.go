package authz

import (
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/tuple"
)

// newShapeTenant returns a view with two current tuples and one expired tuple of the
// object a.
func newShapeTenant(t *testing.T) *ReservedView {
	l := newReservedTenant(t, newWorld(t))
	ups := updates(t, Touch, "thing:a#r.viewer@user:ann", "thing:a#r.editor@user:bob", "thing:a#r.editor@user:late[expiration:2001-01-01T00:00:00Z]",
		"thing:b#r.viewer@user:late[expiration:2001-01-01T00:00:00Z]")
	commit(t, l, ReservedWrite{At: reservedView(t, l), Updates: ups})
	return reservedView(t, l)
}

func TestReservedView_FirstFindsALiveTuple(t *testing.T) {
	v := newShapeTenant(t)
	row := func(typ, relation string) *Shape { return &Shape{Type: typ, Relation: relation, SubjectType: "user"} }
	viewer, editor := row("thing", "r.viewer"), row("thing", "r.editor")
	for _, c := range []struct {
		row   *Shape
		id    string
		want  string
		found bool
		named bool
	}{
		{viewer, "a", "ann", true, true},
		{editor, "a", "bob", true, true},
		{viewer, "b", "", false, true},
		{editor, "b", "", false, true},
		{viewer, "c", "", false, false},
		{row("thing", "r.none"), "a", "", false, true},
		{row("nothing", "r.viewer"), "a", "", false, false},
	} {
		o := v.Find(c.row, c.id)
		subject, found := v.First(c.row, o)
		if named := o.OccursInTuple(); subject != c.want || found != c.found || named != c.named {
			t.Errorf("%s %s: %q %v %v", c.row.Relation, c.id, subject, found, named)
		}
	}
}

func TestReservedView_TuplesOfAgreesWithTuples(t *testing.T) {
	v := newShapeTenant(t)
	for _, relation := range []string{"r.viewer", "r.editor"} {
		var got, want []string
		for tp := range v.TuplesOf(tuple.Object{Type: "thing", ID: "a"}, func(r string) bool { return r == relation }) {
			got = append(got, tp.String())
		}
		for tp := range v.Tuples(tuple.Filter{Type: "thing", ID: "a", Relation: relation}) {
			want = append(want, tp.String())
		}
		slices.Sort(got)
		slices.Sort(want)
		if diff := cmp.Diff(want, got); diff != "" || len(got) != 1 {
			t.Errorf("%s: %s", relation, diff)
		}
	}
	for tp := range v.TuplesOf(tuple.Object{Type: "thing", ID: "none"}, func(string) bool { return true }) {
		t.Error(tp)
	}
}

func TestReservedView_CheckSetCoversAllSubjects(t *testing.T) {
	v := newShapeTenant(t)
	for want, set := range map[Decision][]tuple.Subject{
		Allowed: {{Type: "user", ID: "x"}, {Type: "user", ID: "ann"}},
		Denied:  {{Type: "user", ID: "x"}, {Type: "user", ID: "bob"}, {Type: "user", ID: "late"}},
	} {
		a, err := v.CheckSet(t.Context(), tuple.Object{Type: "thing", ID: "a"}, "viewer", set)
		if err != nil || a.Decision != want {
			t.Error(set, a.Decision, err)
		}
	}
	if _, err := v.CheckSet(t.Context(), tuple.Object{Type: "thing", ID: "a"}, "viewer", nil); err == nil {
		t.Error("nobody was asked about, and there is an answer")
	}
}

func TestReservedView_FirstReadsItsOwnView(t *testing.T) {
	l := newReservedTenant(t, newWorld(t))
	old := reservedView(t, l)
	commit(t, l, ReservedWrite{At: old, Updates: updates(t, Touch, "thing:a#r.viewer@user:ann")})
	row := &Shape{Type: "thing", Relation: "r.viewer", SubjectType: "user"}
	if _, found := old.First(row, old.Find(row, "a")); found {
		t.Error("a view shows what came after it")
	}
}

func TestReservedView_ShapeFindsNamesThatAppearLater(t *testing.T) {
	l := newReservedTenant(t, newWorld(t))
	row := &Shape{Type: "thing", Relation: "r.viewer", SubjectType: "user"}
	old := reservedView(t, l)
	old.Find(row, "a")
	commit(t, l, ReservedWrite{At: old, Updates: updates(t, Touch, "thing:a#r.viewer@user:ann")})
	v := reservedView(t, l)
	if got, _ := v.First(row, v.Find(row, "a")); got != "ann" {
		t.Errorf("got %q, want ann", got)
	}
}
