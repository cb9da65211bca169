package store

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/internal/unixnano"
	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/test/allocations"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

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

// touching returns a command that writes 100 tuples. edit makes each of them unique.
func touching(i int, edit func(t *tuple.Tuple, unique string)) Command {
	var c Command
	for k := range 100 {
		t := tuple.Tuple{Object: tuple.Object{Type: "doc", ID: "a"}, Relation: "viewer", Subject: tuple.Subject{Type: "user", ID: "ann"}}
		edit(&t, fmt.Sprint("x", i*100+k))
		c.Updates = append(c.Updates, Update{OpTouch, t})
	}
	return c
}

// Any kind of replicated data can fill the memory, so the sizes must account for every kind, and
// deleting the tenant must free it.
func TestSize_FollowsTheHeap(t *testing.T) {
	harness.SkipUnderRace(t)
	tuples := func(edit func(*tuple.Tuple, string)) func(int) Command {
		return func(i int) Command { return touching(i, edit) }
	}
	long := strings.Repeat("y", 900)

	for name, test := range map[string]struct {
		commands int
		command  func(i int) Command
	}{
		"tuples":   {200, tuples(func(t *tuple.Tuple, u string) { t.Object.ID = u })},
		"long IDs": {20, tuples(func(t *tuple.Tuple, u string) { t.Object.ID, t.Subject.ID = u+long, long+u })},
		"contexts": {100, tuples(func(t *tuple.Tuple, u string) { t.Object.ID, t.Caveat, t.Context = u, "c", `{"a":"`+u+`"}` })},
		"names":    {40, tuples(func(t *tuple.Tuple, u string) { t.Object.Type, t.Relation, t.Caveat = u+long[:50], "r"+u, "c"+u })},
		"shapes":   {100, tuples(func(t *tuple.Tuple, u string) { t.Object.Type, t.Relation = u[:len(u)/2+1], "r"+u[len(u)/2+1:] })},
		"history": {200, tuples(func(t *tuple.Tuple, u string) {
			t.Object.ID, t.ExpireTime = u[max(0, len(u)-2):], unixnano.Expiry(int64(hashName(0, u)>>2)+1)
		})},
		"metadata": {4000, func(int) Command {
			return Command{Records: []RecordUpdate{{Key: MetadataRecord, Value: make([]byte, 520)}}}
		}},
		"records": {10_000, func(i int) Command {
			return Command{Records: []RecordUpdate{{Key: fmt.Sprint("key/", i), Value: []byte("v")}}}
		}},
		"outcomes": {5000, func(i int) Command {
			return Command{Actor: "app", RequestID: fmt.Sprintf("00000000-0001-7000-8000-%012d", i)}
		}},
	} {
		t.Run(name, func(t *testing.T) {
			if !allocations.IsInOwnProcess(t) {
				return
			}

			s := newSizedStore()
			before := allocations.LiveHeap()
			for i := range test.commands {
				c := test.command(i)
				c.Kind, c.Tenant = KindWrite, "t"
				s.apply(c)
				if i == 10 {
					// This call fills the size cache, which the later writes must invalidate.
					s.Size()
				}
			}

			heap := allocations.LiveHeap() - before
			size, tenant := s.Size(), s.OwnerSize("t", work.Tenant("t"))
			t.Logf("%s: heap %d, Size %.2f, OwnerSize %.2f", name, heap, float64(size)/float64(heap), float64(tenant)/float64(heap))
			if size < heap*4/5 || size > heap*3/2 || tenant < heap*2/3 || tenant > heap*3/2 {
				t.Errorf("%s: got Size %d and OwnerSize %d, want both near the heap's growth of %d bytes", name, size, tenant, heap)
			}

			s.apply(Command{Kind: KindDeleteTenant, Tenant: "t"})
			if !allocations.IsCollected(func() bool { return allocations.LiveHeap()-before < heap/20 }) || s.Size() != 0 {
				t.Errorf("%s: after the deletion, got %d of %d bytes on the heap and Size %d, want none", name, allocations.LiveHeap()-before, heap, s.Size())
			}
		})
	}
}

// A large tenant's size must grow in small steps, although its arrays allocate ahead.
func TestSize_GrowsWithTheData(t *testing.T) {
	s := newSizedStore()
	long := strings.Repeat("y", 900)
	for i := range 200 {
		c := touching(i, func(t *tuple.Tuple, u string) { t.Object.ID = u + long })
		c.Kind, c.Tenant = KindWrite, "t"
		before := s.Size()
		s.apply(c)
		if grown := s.Size() - before; grown > 4*c.Growth() {
			t.Fatalf("write %d: the size has grown by %d bytes, want at most 4 times the estimate of %d", i, grown, c.Growth())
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

// The buffers of a snapshot are as large as its largest section.
func TestSnapshot_LongIDsDoNotMakeLargeSections(t *testing.T) {
	s := newSizedStore()
	long := strings.Repeat("y", 900)
	for i := range 30 {
		c := touching(i, func(t *tuple.Tuple, u string) { t.Object.ID, t.Subject.ID = u+long, long+u })
		c.Kind, c.Tenant = KindWrite, "t"
		s.apply(c)
	}
	var file bytes.Buffer
	if _, err := s.Capture().WriteTo(&file); err != nil {
		t.Fatal(err)
	}
	_, rest, _ := bytes.Cut(file.Bytes(), []byte("\n"))
	for len(rest) > 0 {
		if size := binary.LittleEndian.Uint32(rest[frameSizeAt:]); size > 2*bytesPerSection {
			t.Errorf("got a section of %d bytes, want at most %d", size, 2*bytesPerSection)
		}
		rest = rest[frameBytes+binary.LittleEndian.Uint32(rest[framePackedAt:]):]
	}
}

// Each decoder keeps the buffers of its last section.
func TestRestore_KeepsLittleMemoryWithManyCPUs(t *testing.T) {
	harness.SkipUnderRace(t)
	t.Setenv("GOMAXPROCS", "64")
	if !allocations.IsInOwnProcess(t) {
		return
	}

	s := newSizedStore()
	s.updateBatches(OpTouch, 0, 5, withLongIDs)
	var file bytes.Buffer
	harness.Must(s.Capture().WriteTo(&file))

	before := allocations.LiveHeap()
	for range 64 {
		harness.NoError(t, New(Options{}).Restore(bytes.NewReader(file.Bytes())))
	}
	if kept := allocations.LiveHeap() - before; kept > 6<<20 {
		t.Errorf("the restores have left %d bytes on the heap, want at most 6 MiB", kept)
	}
}
