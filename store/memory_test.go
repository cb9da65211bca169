package store

import (
	"bytes"
	"errors"
	"runtime"
	"runtime/metrics"
	"testing"
)

// TestMemory_BytesPerTuple checks the memory budget per tuple: in total,
// with names, indexes and change log, and the part that contains pointers and
// is scanned by the garbage collector.
func TestMemory_BytesPerTuple(t *testing.T) {
	const n, maxBytes, maxPointers, maxDeleted = 50_000, 110, 4, 24
	total, scanned := heap(), scannable()
	s := filled(t, n)
	if each := (heap() - total) / n; each > maxBytes {
		t.Errorf("a tuple takes %d bytes, %d are enough", each, maxBytes)
	}
	if each := (scannable() - scanned) / n; each > maxPointers {
		t.Errorf("the collector looks into %d bytes a tuple, %d are enough", each, maxPointers)
	}
	before, rev := heap(), s.Revision()
	for i := 0; i < n; i += 1000 {
		c := Command{Kind: KindWrite, Tenant: "default", Time: int64(rev)}
		for k := range 1000 {
			c.Updates = append(c.Updates, Update{OpDelete, nth(i + k)})
		}
		rev++
		apply(t, s, rev, c)
	}
	if each := int64(heap()-before) / n; each > maxDeleted {
		t.Errorf("to delete a tuple takes %d bytes more, until the horizon has passed; %d are enough", each, maxDeleted)
	}
	runtime.KeepAlive(s)
}

func scannable() int64 {
	runtime.GC()
	m := []metrics.Sample{{Name: "/gc/scan/heap:bytes"}}
	metrics.Read(m)
	return int64(m[0].Value.Uint64())
}

// Restore does not wait for the end of a snapshot that is too large.
func TestRestore_LimitsItsMemory(t *testing.T) {
	if testing.Short() {
		t.Skip("restores 200,000 tuples")
	}
	s := filled(t, 200_000)
	var snapshot bytes.Buffer
	if _, err := s.Capture().WriteTo(&snapshot); err != nil {
		t.Fatal(err)
	}
	stats := s.Stats()
	if err := New(Options{MaxRestored: 2 * stats.Memory.Total()}).Restore(bytes.NewReader(snapshot.Bytes())); err != nil {
		t.Error(err)
	}
	half := bytes.NewReader(snapshot.Bytes()[:snapshot.Len()/2])
	if err := New(Options{MaxRestored: stats.Memory.Total() / 10}).Restore(half); !errors.Is(err, ErrTooLarge) {
		t.Error(err)
	}
}
