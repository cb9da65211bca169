package store

import (
	"bytes"
	"errors"
	"strings"
	"testing"
)

// A log entry from another version of pemba must be reported as such, not as damaged data.
func TestDecodeEntry_RefusesOtherVersions(t *testing.T) {
	encode := func(version byte, c Command) []byte {
		data := (&Entry{Commands: []Command{c}}).Append(nil)
		data[0] = version
		return data
	}
	for name, c := range map[string]struct {
		data []byte
		want error
	}{
		"this version":      {encode(entryVersion, Command{Kind: KindHorizon, FeatureLevel: FeatureLevel}), nil},
		"an earlier format": {encode(entryVersion-1, Command{Kind: KindHorizon}), ErrOlderVersion},
		"a later format":    {encode(entryVersion+1, Command{Kind: KindHorizon}), ErrNewerVersion},
		"a later level":     {encode(entryVersion, Command{Kind: KindHorizon, FeatureLevel: FeatureLevel + 1}), ErrNewerVersion},
		"an unknown kind":   {encode(entryVersion, Command{Kind: 200}), ErrNewerVersion},
	} {
		if _, err := DecodeEntry(c.data); !errors.Is(err, c.want) {
			t.Errorf("%s: DecodeEntry returned %v, want %v", name, err, c.want)
		}
		if _, err := New(Options{}).DecodeEntry(c.data); !errors.Is(err, c.want) {
			t.Errorf("%s: Store.DecodeEntry returned %v, want %v", name, err, c.want)
		}
	}
}

// This check protects nodes, archives and replicas alike, because all of them load snapshots.
func TestRestore_RefusesOtherFormats(t *testing.T) {
	var snapshot bytes.Buffer
	if _, err := ready(t).Capture().WriteTo(&snapshot); err != nil {
		t.Fatal(err)
	}
	_, sections, _ := strings.Cut(snapshot.String(), "\n")
	for line, want := range map[string]error{"pemba snapshot 3\n": ErrOlderVersion, "pemba snapshot 100\n": ErrNewerVersion} {
		s := New(Options{})
		err := s.Restore(strings.NewReader(line + sections))
		if !errors.Is(err, want) || strings.Contains(err.Error(), "damaged") {
			t.Errorf("%q: got %v, want %v without the word damaged", line, err, want)
		}
		if s.Revision() != 0 {
			t.Errorf("%q: the store has revision %d, want 0", line, s.Revision())
		}
	}
}
