package store

import (
	"bytes"
	"errors"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/test/harness"
)

// A log entry from another version of pemba must be reported as such, not as corrupt data.
func TestDecodeEntry_RejectsOtherVersions(t *testing.T) {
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
func TestRestore_RejectsOtherFormats(t *testing.T) {
	var snapshot bytes.Buffer
	if _, err := ready(t).Capture().WriteTo(&snapshot); err != nil {
		t.Fatal(err)
	}
	_, sections, _ := strings.Cut(snapshot.String(), "\n")
	for line, want := range map[string]error{"pemba snapshot 3\n": ErrOlderVersion, "pemba snapshot 100\n": ErrNewerVersion} {
		s := New(Options{})
		err := s.Restore(strings.NewReader(line + sections))
		if !errors.Is(err, want) || strings.Contains(err.Error(), "corrupt") {
			t.Errorf("%q: got %v, want %v without the word corrupt", line, err, want)
		}
		if s.Revision() != 0 {
			t.Errorf("%q: the store has revision %d, want 0", line, s.Revision())
		}
	}
}

func TestFormats_WriteByLevelAndReadAll(t *testing.T) {
	formats := Formats{1: 9, 3: 12}
	for level, want := range []int{9, 9, 9, 12, 12} {
		if got := formats.At(level); got != want {
			t.Errorf("level %d: got version %d, want %d", level, got, want)
		}
	}
	for version, want := range map[int]error{8: ErrOlderVersion, 9: nil, 10: ErrNewerVersion, 12: nil, 13: ErrNewerVersion} {
		if err := formats.Check(version); !errors.Is(err, want) {
			t.Errorf("version %d: got %v, want %v", version, err, want)
		}
	}
}

func TestSnapshot_HasTheFeatureLevelOfItsData(t *testing.T) {
	next := Options{FeatureLevel: FeatureLevel + 1}
	for level, wantErr := range map[int]error{FeatureLevel: nil, FeatureLevel + 1: ErrNewerVersion} {
		s := New(next)
		apply(t, s, 1, Command{Kind: KindInit, ClusterID: "c", Tenant: "default", FeatureLevel: level})
		// This command was proposed before the level rose.
		apply(t, s, 2, Command{Kind: KindCreateTenant, Tenant: "late", FeatureLevel: 1})
		for name, c := range map[string]*Capture{
			"store": s.Capture(), "tenant": harness.Must(s.CaptureTenant("default")), "replica": harness.Must(s.CaptureReplica("default", 0, nil)),
		} {
			var file bytes.Buffer
			harness.Must(c.WriteTo(&file))
			if err := New(Options{}).Restore(bytes.NewReader(file.Bytes())); !errors.Is(err, wantErr) {
				t.Errorf("%s at level %d: the older version got %v, want %v", name, level, err, wantErr)
			}
			restored := New(next)
			if err := restored.Restore(&file); err != nil || restored.FeatureLevel() != level {
				t.Errorf("%s: got level %d and error %v, want level %d", name, restored.FeatureLevel(), err, level)
			}
		}
	}
}
