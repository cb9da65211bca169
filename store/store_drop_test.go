package store

import (
	"bytes"
	"errors"
	"testing"

	"github.com/pemba-authz/pemba/tuple"
)

// Between Drop and Restore, no view may show incomplete data. Taking a new view fails, and existing
// views remain valid.
func TestDrop_FailsReadsUntilRestored(t *testing.T) {
	s := filled(t, 2000)
	rev := s.Revision() + 1
	apply(t, s, rev, Command{Kind: KindCreateTenant, Tenant: "kept", Time: int64(rev)})
	before, err := s.View("default", 0)
	if err != nil {
		t.Fatal(err)
	}
	_, want := s.Hash()
	var file bytes.Buffer
	if _, err := s.Capture().WriteTo(&file); err != nil {
		t.Fatal(err)
	}

	dropping := readerFunc(func(p []byte) (int, error) {
		if !s.IsDropped() {
			s.Drop("kept")
		}
		if _, err := s.View("default", 0); !errors.Is(err, ErrDropped) {
			t.Errorf("View: got %v, want ErrDropped", err)
		}
		if _, _, err := s.Changes("default", 0, rev-1, 0, 1); !errors.Is(err, ErrDropped) {
			t.Errorf("Changes: got %v, want ErrDropped", err)
		}
		if _, err := s.View("kept", 0); err != nil {
			t.Errorf("View of the kept tenant: got %v, want no error", err)
		}
		if _, ok := s.Tenant("default"); !ok || s.Revision() != rev || s.Stats().Versions != 0 {
			t.Errorf("got tenant known=%v, revision %d and %+v, want a known tenant, revision %d and no versions", ok, s.Revision(), s.Stats(), rev)
		}
		return file.Read(p[:min(len(p), 10_000)])
	})
	if err := s.Restore(dropping); err != nil {
		t.Fatal(err)
	}
	if _, got := s.Hash(); got != want || s.IsDropped() {
		t.Errorf("after Restore: got hash %x and dropped=%v, want %x and false", got, s.IsDropped(), want)
	}
	n := 0
	for range before.Tuples(tuple.Filter{}) {
		n++
	}
	if n != 2000 {
		t.Errorf("a view from before Drop has %d tuples, want 2000", n)
	}
}

type readerFunc func(p []byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }
