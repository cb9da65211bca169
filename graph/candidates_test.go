package graph

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/graph/threshold"
	"github.com/pemba-authz/pemba/tuple"
)

func TestListCandidates_TakesTheNarrowSideOfAnIntersection(t *testing.T) {
	var tuples strings.Builder
	for i := range threshold.Default().MaxEstimateReads + 1 {
		fmt.Fprintf(&tuples, "project:p%d#organization@organization:large\nproject:p%[1]d#viewer@group:all#member\n", i)
	}
	for i := range 3 {
		fmt.Fprintf(&tuples, "project:s%d#organization@organization:small\n", i)
	}
	w := newWorld(t, `
		caveat never(x int) { x != x }
		definition user {}
		definition group { relation member: user }
		definition organization {
			relation member: user | user with never
			relation banned: user
		}
		definition project {
			relation organization: organization
			relation viewer: user | group#member
			permission view = (viewer & organization->member) - organization->banned
			permission reversed = organization->member & viewer
			permission in_good_standing = organization->member - organization->banned
			permission nested = in_good_standing & (viewer & in_good_standing)
		}`, tuples.String()+`
		organization:large#member@user:new
		project:p7#viewer@user:new
		organization:small#member@user:guest
		project:s1#viewer@user:guest
		organization:small#member@user:conditional[never]
		project:s1#viewer@user:conditional
		organization:small#member@user:auditor
		group:all#member@user:auditor
		organization:large#member@user:admin
		group:all#member@user:admin
		organization:large#member@user:idle`)
	for user, want := range map[string][]string{
		"new":         {" project:p7"},
		"guest":       {" project:s1"},
		"conditional": {" project:s1"},
		"auditor":     {"organization organization:small"},
		"admin":       {"organization organization:large"},
		"idle":        nil,
	} {
		for _, permission := range []string{"view", "reversed", "nested"} {
			q := &ObjectsQuestion{Type: "project", Permission: permission, Subjects: []tuple.Subject{{Type: "user", ID: user}}, Now: w.now}
			var got []string
			candidates, cost, err := w.graph.ListCandidates(t.Context(), w.view(), q, []string{"organization"}, 10)
			for _, c := range candidates.All {
				got = append(got, c.Relation+" "+c.Subject.String())
			}
			// There are at most four operands.
			if err != nil || !slices.Equal(got, want) || cost.Reads > 4*threshold.Default().MaxEstimateReads+100 {
				t.Errorf("%s of %s: got %q, %v after %d reads, want %q", permission, user, got, err, cost.Reads, want)
			}
		}
	}
}

func TestListCandidates_TakesTheArrowIfTheNarrowSideHasTooMany(t *testing.T) {
	w := newWorld(t, `
		definition user {}
		definition organization { relation member: user }
		definition project {
			relation organization: organization
			relation viewer: user
			relation editor: user
			permission view = (viewer & organization->member) + (editor & organization->member)
		}`, `
		organization:a#member@user:ann
		organization:b#member@user:ann
		project:p1#organization@organization:a
		project:p2#organization@organization:a
		project:p3#organization@organization:b
		project:p4#organization@organization:b
		project:p1#viewer@user:ann
		project:p2#viewer@user:ann
		project:p3#editor@user:ann`)
	for limit, want := range map[int][]string{3: {"p1", "p2", "p3"}, 2: {"a", "b"}, 1: nil} {
		q := &ObjectsQuestion{Type: "project", Permission: "view", Subjects: []tuple.Subject{{Type: "user", ID: "ann"}}, Now: w.now}
		candidates, _, err := w.graph.ListCandidates(t.Context(), w.view(), q, []string{"organization"}, limit)
		var got []string
		for _, c := range candidates.All {
			got = append(got, c.Subject.ID)
		}
		slices.Sort(got)
		if err != nil || !slices.Equal(got, want) || candidates.TooMany != (want == nil) {
			t.Errorf("limit %d: got %+v, %v, want %q", limit, candidates, err, want)
		}
	}
}
