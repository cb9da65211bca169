package authz

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/tuple"
)

// readInPages returns the texts of the tuples that r selects. It reads them in pages of r.Limit tuples.
func (w *world) readInPages(r ReadRequest) (texts []string, err error) {
	for {
		reading, err := w.open().Read(w.t.Context(), r)
		if err != nil {
			return nil, err
		}
		err = reading.Each(w.t.Context(), func(t tuple.Tuple) bool {
			texts = append(texts, t.String())
			return true
		})
		r.Cursor = reading.Cursor()
		if err != nil || r.Cursor == "" {
			return texts, err
		}
	}
}

func TestRead_SelectionsAgreeWithAScan(t *testing.T) {
	const seed = 1
	random := rand.New(rand.NewPCG(seed, 0))
	w := newWorld(t)
	var stored []string
	for i := range 25 {
		for _, format := range []string{"doc:%d#viewer@user:%d", "doc:%d#banned@user:%d", "doc:%d#viewer@group:%d#member", "group:%d#member@user:%d"} {
			if random.IntN(2) == 0 {
				stored = append(stored, fmt.Sprintf(format, i/5, i%5))
			}
		}
	}
	w.touch(stored...)
	pick := func(values ...string) []string {
		list := make([]string, random.IntN(4))
		for i := range list {
			list[i] = values[random.IntN(len(values))]
		}
		return list
	}
	allows := func(list []string, value string) bool { return len(list) == 0 || slices.Contains(list, value) }
	for range 300 {
		s := Selection{IDs: pick("0", "1", "2", "3", "absent"), SubjectIDs: pick("0", "1", "4", "*"), Relations: pick("viewer", "banned")}
		r := ReadRequest{Filter: tuple.Filter{Type: "doc"}, Selection: s, Limit: random.IntN(4)}
		if len(s.SubjectIDs) > 0 {
			r.Filter.SubjectType = "user"
		}
		if len(s.IDs) == 0 && random.IntN(2) == 0 {
			r.Filter.ID = "1"
		}
		var want []string
		for _, u := range updates(t, Touch, stored...) {
			if v := u.Tuple; r.Filter.Matches(v) && allows(s.IDs, v.Object.ID) && allows(s.SubjectIDs, v.Subject.ID) && allows(s.Relations, v.Relation) {
				want = append(want, v.String())
			}
		}
		got, err := w.readInPages(r)
		slices.Sort(got)
		slices.Sort(want)
		if diff := cmp.Diff(want, got); err != nil || diff != "" {
			t.Fatalf("seed %d, %+v: got the error %v and (-want +got):\n%s", seed, r, err, diff)
		}
	}
}

func TestRead_RejectsSelectionsThatDoNotFit(t *testing.T) {
	w := newWorld(t)
	doc := tuple.Filter{Type: "doc"}
	for _, c := range []struct {
		filter    tuple.Filter
		selection Selection
		want      string
	}{
		{doc, Selection{IDs: slices.Repeat([]string{"a"}, maxSelectedIDs+1)}, "REQUEST_TOO_LARGE/item_count"},
		{doc, Selection{IDs: []string{"a", ""}}, "INVALID_FIELD"},
		{doc, Selection{SubjectIDs: []string{"ann"}}, "INVALID_FIELD"},
		{doc, Selection{Relations: []string{"viewer", "baned"}}, "RELATION_NOT_FOUND"},
		{tuple.Filter{Type: "doc", ID: "a"}, Selection{IDs: []string{"b"}}, "INVALID_FIELD"},
		{tuple.Filter{Relation: "viewer"}, Selection{IDs: []string{"b"}}, "INVALID_FIELD"},
	} {
		if _, err := w.readInPages(ReadRequest{Filter: c.filter, Selection: c.selection}); err == nil || reasonOf(t, err) != c.want {
			t.Errorf("%+v: got %v, want %s", c.filter, err, c.want)
		}
	}
}
