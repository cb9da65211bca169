package store

import (
	"slices"
	"testing"
)

func TestAppendPredecessor_KeepsTheNewest(t *testing.T) {
	var record []byte
	var want []Predecessor
	for i := range uint64(MaxPredecessors + 2) {
		want = append(want, Predecessor{ClusterDigest("c"), i, i + 1, i + 2})
		record = AppendPredecessor(record, want[i])
	}
	s := New(Options{})
	apply(t, s, 1, Command{Kind: KindInit, ClusterID: "d", Tenant: "t"})
	apply(t, s, 2, Command{Kind: KindWrite, Tenant: "t", Records: []RecordUpdate{{Key: PredecessorsRecord, Value: record}}})
	v, err := s.View("t", 0)
	if err != nil {
		t.Fatal(err)
	}
	if got := slices.Collect(v.Predecessors()); !slices.Equal(got, want[2:]) {
		t.Errorf("got %d predecessors starting with %v, want %d starting with %v", len(got), got[0], len(want[2:]), want[2])
	}
}
