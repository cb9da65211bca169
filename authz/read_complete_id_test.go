package authz

import (
	"fmt"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/store"
)

func TestCompleteID_ReportsTruncation(t *testing.T) {
	w := newWorld(t)
	var tuples []string
	for i := range store.ScanStep {
		tuples = append(tuples, fmt.Sprintf("doc:d%d#viewer@user:ann", i))
	}
	w.touch(append(tuples, "doc:z#viewer@user:zoe")...)
	for versions, want := range map[int]string{0: "[doc:z user:zoe] false", store.ScanStep: "[doc:z] true"} {
		c, err := w.open().CompleteID(t.Context(), CompleteRequest{Query: "z", Limit: 10, maxVersions: versions})
		if err != nil {
			t.Fatal(err)
		}
		if got := fmt.Sprint(c.Objects, c.IsTruncated); got != want {
			t.Errorf("%d versions: got %s, want %s", versions, got, want)
		}
	}
}

func TestCompleteID_IgnoresCaseAndFindsParts(t *testing.T) {
	w := newWorld(t)
	w.touch("doc:a#viewer@user:mia.rossi", "doc:a#viewer@user:Rossini", "doc:a#viewer@user:ROSSI", "doc:rossi#viewer@user:Οδυσσέας")
	for _, c := range []struct {
		query string
		limit int
		want  string
	}{
		{"rossi", 10, "[doc:rossi user:ROSSI user:Rossini user:mia.rossi] false"},
		{"Rossi", 2, "[user:ROSSI doc:rossi] true"},
		{"Rossi  Mia", 10, "[user:mia.rossi] false"},
		{"ΣΈΑΣ", 10, "[user:Οδυσσέας] false"},
		{"rosi", 10, "[] false"},
	} {
		got, err := w.open().CompleteID(t.Context(), CompleteRequest{Query: c.query, Limit: c.limit})
		if err != nil {
			t.Fatal(err)
		}
		if text := fmt.Sprint(got.Objects, got.HasMore); text != c.want || got.IsTruncated {
			t.Errorf("%q: got %s and truncated %t, want %s", c.query, text, got.IsTruncated, c.want)
		}
	}
	if _, err := w.open().CompleteID(t.Context(), CompleteRequest{Query: strings.Repeat("a ", maxQueryWords+1), Limit: 1}); err == nil {
		t.Error("got no error for too many words")
	}
}

func TestCompleteID_CountsTheBytesOfLongIDs(t *testing.T) {
	w := newWorld(t)
	const idBytes = 1000
	var tuples []string
	for i := range 2 * store.ScanStep * bytesPerVersion / idBytes {
		tuples = append(tuples, fmt.Sprintf("doc:%0*d#viewer@user:ann", idBytes, i))
	}
	w.touch(append(tuples, "doc:a#viewer@user:zoe")...)
	got, err := w.open().CompleteID(t.Context(), CompleteRequest{Query: "zo", Limit: 1, maxVersions: store.ScanStep})
	if err != nil || !got.IsTruncated || len(got.Objects) > 0 {
		t.Errorf("got %+v and %v, want a search that was cut short", got, err)
	}
}
