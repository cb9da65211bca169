package store

import (
	"bytes"
	"testing"

	"github.com/pemba-authz/pemba/test/harness"
)

func TestAdopt_ReplacesDroppedData(t *testing.T) {
	s := indexedStore(t, 5)
	_, want := s.Hash()
	var file bytes.Buffer
	harness.Must(s.Capture().WriteTo(&file))
	loaded := New(Options{Symbols: s.Symbols()})
	if err := loaded.Restore(&file); err != nil {
		t.Fatal(err)
	}
	s.Drop(SystemTenant)
	s.Adopt(loaded)
	if got, err := s.Capture().VerifiedHash(t.Context()); err != nil || got != want {
		t.Errorf("got the hash %x and the error %v, want the hash %x", got, err, want)
	}
}
