package store

import (
	"fmt"
	"runtime"
	"runtime/debug"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// Watches that start at different revisions share each large one, and get what Changes returns.
func TestSharedChanges_DecodeAWriteOnce(t *testing.T) {
	defer debug.SetGCPercent(debug.SetGCPercent(-1))
	s := ready(t)
	var texts []string
	for i := range 100 {
		texts = append(texts, fmt.Sprintf("doc:%d#viewer@user:ann", i))
	}
	apply(t, s, 2, write(t, OpTouch, "doc:a#viewer@user:bob"))
	apply(t, s, 3, write(t, OpTouch, texts...))
	apply(t, s, 4, write(t, OpDelete, texts...))
	apply(t, s, 5, write(t, OpDelete, "doc:a#viewer@user:bob"))
	read := func(after uint64) []Revision {
		want, _, _ := s.Changes("default", 0, after, 0, 1000)
		got, next, err := s.SharedChanges("default", 0, after, 0, 1000)
		if diff := cmp.Diff(want, got); diff != "" || next != 5 || err != nil {
			t.Fatalf("after %d: got the end %d, %v, want 5, and the changes (-want +got):\n%s", after, next, err, diff)
		}
		return got
	}
	first, second := read(1)[1:], read(2)
	for i := range 2 {
		if &first[i].Tuples[0] != &second[i].Tuples[0] {
			t.Errorf("revision %d was decoded twice", first[i].Revision)
		}
	}

	runtime.GC()
	if defaultGeneration(s).decoded.find(3) != nil {
		t.Error("a decoded revision stays in memory after its readers have finished")
	}
	read(1)
}
