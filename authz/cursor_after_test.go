package authz

import (
	"fmt"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/tuple"
)

// checkCursors checks that the cursor after each result continues with exactly the later results, even
// though the data changes. list returns the results that follow a cursor, and the cursor after each.
func checkCursors(w *world, list func(cursor string) (results, cursors []string)) []string {
	w.t.Helper()
	whole, cursors := list("")
	late := updates(w.t, Touch, "doc:a9#viewer@user:ann")
	for _, op := range []Op{Touch, Delete} {
		late[0].Op = op
		if _, err := w.open().Write(w.t.Context(), ann, WriteRequest{Updates: late}); err != nil {
			w.t.Fatal(err)
		}
		for i, cursor := range cursors {
			if rest, _ := list(cursor); cursor == "" || !slices.Equal(rest, whole[i+1:]) {
				w.t.Errorf("after %d of %v: %v", i+1, whole, rest)
			}
		}
	}
	return whole
}

func TestCursorAfter_ContinuesAfterEveryResult(t *testing.T) {
	w := newWorld(t)
	for i := range 3 {
		w.touch(fmt.Sprintf("doc:a%d#viewer@user:ann", i), fmt.Sprintf("doc:b%d#banned@user:eve", i), fmt.Sprintf("group:a%d#member@user:ann", i),
			fmt.Sprintf("doc:c%d#viewer@group:a%d#member", i, i))
	}

	// A request with a cursor must ignore this consistency.
	latest := Consistency{Mode: Latest}
	for f, want := range map[tuple.Filter]int{
		{}: 12, {Relation: "viewer"}: 6, {ID: "a1"}: 2, {IDPrefix: "a"}: 6, {Type: "doc", IDPrefix: "a"}: 3, {IDPrefix: "z"}: 0,
		{SubjectType: "user"}: 9, {SubjectID: "eve"}: 3, {SubjectRelation: "member"}: 3, {SubjectRelation: tuple.NonUserset}: 9,
		{ID: "a1", SubjectType: "user", SubjectID: "ann"}: 2, {IDPrefix: "a", Relation: "member", SubjectType: "user", SubjectID: "ann"}: 3,
	} {
		got := checkCursors(w, func(cursor string) (results, cursors []string) {
			reading, err := w.open().Export(t.Context(), ann, ReadRequest{Filter: f, Cursor: cursor, Consistency: latest})
			if err == nil {
				err = reading.Each(t.Context(), func(tp tuple.Tuple) bool {
					results = append(results, tp.String())
					cursors = append(cursors, reading.CursorAfter())
					return true
				})
			}
			if err != nil || reading.Cursor() != "" {
				t.Fatal(f, err)
			}
			return results, cursors
		})
		if len(got) != want {
			t.Errorf("%+v: %v", f, got)
		}
	}

	got := checkCursors(w, func(cursor string) (results, cursors []string) {
		r := objectsOf("user:ann")
		r.Cursor, r.Consistency = cursor, latest
		l, err := w.ListObjects(t.Context(), w.name, r)
		if err == nil {
			err = l.Each(t.Context(), func(x Listed) bool {
				results = append(results, x.ID)
				cursors = append(cursors, l.CursorAfter())
				return true
			})
		}
		if err != nil || l.Cursor() != "" {
			t.Fatal(err)
		}
		return results, cursors
	})
	if diff := cmp.Diff([]string{"a0", "a1", "a2", "c0", "c1", "c2"}, slices.Sorted(slices.Values(got))); diff != "" {
		t.Error(diff)
	}
}

func TestCursorAfter_ACorruptCursorOfAListIsRejected(t *testing.T) {
	w := newWorld(t)
	w.touch("doc:a#viewer@user:ann", "doc:b#viewer@user:ann")
	r := objectsOf("user:ann")
	r.Limit, r.Consistency = 1, Consistency{Mode: Latest}
	l, err := w.ListObjects(t.Context(), w.name, r)
	if err == nil {
		err = l.Each(t.Context(), func(Listed) bool { return true })
	}
	if err != nil {
		t.Fatal(err)
	}
	cursor := l.CursorAfter()
	for i := 1; i < len(cursor); i++ {
		other := "A"
		if cursor[i] == 'A' {
			other = "B"
		}
		for _, r.Cursor = range []string{cursor[:i], cursor[:i] + other + cursor[i+1:], cursor + other} {
			if _, err := w.ListObjects(t.Context(), w.name, r); !hasReason(err, "INVALID_CURSOR") {
				t.Errorf("%s in place of %s: got %v, want INVALID_CURSOR", r.Cursor, cursor, err)
			}
		}
	}
}
