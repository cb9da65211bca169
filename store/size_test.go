package store

import (
	"fmt"
	"runtime"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/tuple"
)

func liveHeap() int64 {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

type sizedStore struct{ *Store }

func newSizedStore() sizedStore {
	s := sizedStore{New(Options{})}
	s.apply(Command{Kind: KindInit, ClusterID: "c", Tenant: "t"})
	return s
}

func (s sizedStore) apply(c Command) {
	if err := s.Apply(s.Revision()+1, (&Entry{Commands: []Command{c}}).Append(nil))[0].Err(); err != nil {
		panic(err)
	}
}

// Any kind of replicated data can fill the memory, so Size must account for every kind.
func TestSize_FollowsTheHeap(t *testing.T) {
	if testing.Short() {
		t.Skip("applies 90,000 commands")
	}
	for name, command := range map[string]func(i int) Command{
		"tuples": func(i int) Command {
			c := Command{}
			for k := range 10 {
				o := tuple.Object{Type: "doc", ID: fmt.Sprint(i, "-", k)}
				c.Updates = append(c.Updates, Update{OpTouch, tuple.Tuple{Object: o, Relation: "viewer", Subject: tuple.Subject{Type: "user", ID: fmt.Sprint(k)}}})
			}
			return c
		},
		"versions of a record": func(int) Command { return Command{Records: []RecordUpdate{{Key: "r", Value: make([]byte, 500)}}} },
		"outcomes": func(i int) Command {
			return Command{Actor: "app", RequestID: fmt.Sprintf("00000000-0001-7000-8000-%012d", i)}
		},
	} {
		before, s := liveHeap(), newSizedStore()
		for i := range 30_000 {
			c := command(i)
			c.Kind, c.Tenant = KindWrite, "t"
			s.apply(c)
			if i == 10 {
				// This call fills the size cache, which the later writes must invalidate.
				s.Size()
			}
		}
		heap := liveHeap() - before
		if size, tenant := s.Size(), s.TenantSize("t"); size < heap*3/4 || size > heap*3/2 || tenant < heap/2 || tenant > heap*3/2 {
			t.Errorf("%s: got Size %d and TenantSize %d, want both near the heap's growth of %d bytes", name, size, tenant, heap)
		}
	}
}

func TestSize_FallsWhenAFewLargeRecordsAreDead(t *testing.T) {
	s := newSizedStore()
	for range 20 {
		s.apply(Command{Kind: KindWrite, Tenant: "t", Records: []RecordUpdate{{Key: SchemaRecord, Value: []byte(strings.Repeat("x", 100_000))}}})
	}
	before := s.Size()
	s.apply(Command{Kind: KindHorizon, Horizon: s.Revision()})
	if after := s.Size(); before < 2_000_000 || after > 200_000 {
		t.Errorf("the size fell from %d to %d, want from at least 2,000,000 to at most 200,000", before, after)
	}
}
