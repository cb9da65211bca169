package graph

import (
	"slices"
	"testing"

	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

const operandsSchema = `
	definition user {}
	definition org { relation member: user | user:* }
	definition folder { relation viewer: user }
	definition doc {
		relation org: org
		relation parent: folder
		permission narrow_first = parent->viewer & org->member
		permission wide_first = org->member & parent->viewer
		permission nested = org->member & (wide_first + nil)
	}`

// listBoth lists the documents of ann if isObjects is true, and the users of doc:d0 otherwise. It resumes
// after the given result.
func (w *world) listBoth(isObjects bool, permission string, after Listed) (results []Listed, cost Cost) {
	w.t.Helper()
	add := func(l Listed) bool {
		results = append(results, l)
		return true
	}
	var err error
	if isObjects {
		q := &ObjectsQuery{Type: "doc", Permission: permission, Subjects: []tuple.Subject{{Type: "user", ID: "ann"}}, Skip: after.Position, Choices: after.Choices}
		cost, err = w.graph.ListObjects(w.t.Context(), w.view(), q, add)
	} else {
		q := &SubjectsQuery{Object: tuple.Object{Type: "doc", ID: "d0"}, Permission: permission, Type: "user", Skip: after.Position, Choices: after.Choices}
		cost, err = w.graph.ListSubjects(w.t.Context(), w.view(), q, add)
	}
	if err != nil {
		w.t.Fatal(err)
	}
	return results, cost
}

// narrowTuples returns tuples for the two operands of an intersection. Through the folder, ann has 30
// documents and doc:d0 has 30 users. Through the organization, each has n, in a different order.
func narrowTuples(n int) string {
	return "org:o#member@user:ann\n" + repeated(n, "doc:d%#org@org:o\norg:o#member@user:u%") +
		"folder:f#viewer@user:u28\ndoc:d29#parent@folder:f\n" + repeated(28, "folder:f#viewer@user:u%") + repeated(29, "doc:d%#parent@folder:f") +
		"folder:f#viewer@user:ann"
}

func TestOperands_ListsFollowTheNarrowOne(t *testing.T) {
	w := newWorld(t, operandsSchema, narrowTuples(5000))
	for _, isObjects := range []bool{true, false} {
		for _, permission := range []string{"narrow_first", "wide_first", "nested"} {
			if results, cost := w.listBoth(isObjects, permission, Listed{}); len(results) != 30 || cost.Reads > 1000 {
				t.Errorf("%s, objects %v: got %d results after %d reads, want 30 after at most 1,000", permission, isObjects, len(results), cost.Reads)
			}
		}
	}
}

// Deleted tuples change a node's size estimates, but it still continues a list in the order of the first
// page.
func TestOperands_LaterPagesKeepTheChoice(t *testing.T) {
	first, other := newWorld(t, operandsSchema, narrowTuples(100)), newWorld(t, operandsSchema, narrowTuples(100))
	gone := parseTuples(t, repeated(500, "doc:gone%#parent@folder:f\nfolder:f#viewer@user:gone%"))
	other.writeTuples(gone, store.OpTouch)
	other.writeTuples(gone, store.OpDelete)
	sameID := func(a, b Listed) bool { return a.ID == b.ID }
	for _, isObjects := range []bool{true, false} {
		want, _ := first.listBoth(isObjects, "wide_first", Listed{})
		if own, _ := other.listBoth(isObjects, "wide_first", Listed{}); slices.EqualFunc(own, want, sameID) {
			t.Fatalf("objects %v: both nodes have the same order, so the test shows nothing", isObjects)
		}
		if got, _ := other.listBoth(isObjects, "wide_first", want[9]); !slices.EqualFunc(got, want[10:], sameID) {
			t.Errorf("objects %v: got %v after the tenth result, want %v", isObjects, got, want[10:])
		}
	}
}
