package backup

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

// archiveDir is a directory with archives.
type archiveDir struct {
	t   *testing.T
	dir string
}

// manifestAt describes an archive of a cluster at a revision, which is also its time in hours.
func manifestAt(cluster string, revision uint64) Manifest {
	return Manifest{Cluster: cluster, Incarnation: 1, Revision: revision, Time: time.Unix(int64(revision)*3600, 0).UTC()}
}

// put writes the archive of m, changed by change unless that is nil, and returns its name.
func (d archiveDir) put(m Manifest, change func([]byte) []byte) string {
	d.t.Helper()
	var b bytes.Buffer
	w, err := NewWriter(&b, m)
	if err == nil {
		_, err = w.Write(make([]byte, 200<<10)) // more than is read with the manifest
	}
	if err != nil || w.Close() != nil {
		d.t.Fatal(err)
	}
	data := b.Bytes()
	if change != nil {
		data = change(data)
	}
	if err := os.WriteFile(filepath.Join(d.dir, m.Name()), data, 0o600); err != nil {
		d.t.Fatal(err)
	}
	return m.Name()
}

func emptied([]byte) []byte { return nil }

func TestPrune_CountsOnlyCompleteArchivesOfTheCluster(t *testing.T) {
	s := archiveDir{t, t.TempDir()}
	copyOf := func(name string) func([]byte) []byte {
		data, err := os.ReadFile(filepath.Join(s.dir, name))
		if err != nil {
			t.Fatal(err)
		}
		return func([]byte) []byte { return data }
	}
	truncated := func(b []byte) []byte { return b[:len(b)-1] }
	foreign := s.put(manifestAt("other", 1), nil)
	s.put(manifestAt("c", 1), emptied)
	want := []string{s.put(manifestAt("c", 3), nil), s.put(manifestAt("c", 2), truncated)}
	s.put(manifestAt("c", 4), nil)
	real := s.put(manifestAt("c", 5), nil)
	for i, change := range []func([]byte) []byte{emptied, emptied, truncated, truncated, copyOf(foreign), copyOf(real), copyOf(real)} {
		s.put(manifestAt("c", uint64(10+i)), change)
	}
	newest := manifestAt("c", 20)
	s.put(newest, nil)
	deleted, err := Prune(t.Context(), directory(s.dir), &newest, 3, newest.Time)
	if !slices.Equal(deleted, want) {
		t.Errorf("deleted %v, want %v", deleted, want)
	}
	if err == nil || !strings.Contains(err.Error(), "incomplete") {
		t.Error("the damaged archives are not reported:", err)
	}
}

func TestNewest_DoesNotGuess(t *testing.T) {
	s := archiveDir{t, t.TempDir()}
	want := func(location, name, problem string) {
		t.Helper()
		got, err := Newest(t.Context(), location, Options{})
		if (name != "" && got != filepath.Join(s.dir, name)) || (problem != "" && (err == nil || !strings.Contains(err.Error(), problem))) {
			t.Errorf("%q, %v; want %s%s", got, err, name, problem)
		}
	}
	s.put(manifestAt("c", 99), emptied)
	want(s.dir, "", "there is no archive")
	if found, err := Any(t.Context(), directory(s.dir)); found != "" || err != nil {
		t.Errorf("an empty file counts: %q, %v", found, err)
	}
	old := s.put(manifestAt("c", 1), nil)
	want(s.dir, s.put(manifestAt("c", 9), nil), "")
	recovered := manifestAt("c", 5)
	recovered.Incarnation = 7
	want(s.dir, s.put(recovered, nil), "")
	other := s.put(manifestAt("d", 2), nil)
	want(s.dir, "", other)
	s.put(manifestAt("d", 2), func(b []byte) []byte { return b[:40] })
	want(s.dir, "", "it may be the newest")
	want(filepath.Join(s.dir, old), old, "")
}

func TestNewestOfCluster_DoesNotFallBackToAnOlderArchive(t *testing.T) {
	s := archiveDir{t, t.TempDir()}
	corrupt := func(b []byte) []byte { return b[:40] }
	// An older archive and the archives of another cluster do not matter, even if they are corrupt.
	s.put(manifestAt("c", 1), corrupt)
	s.put(manifestAt("d", 8), nil)
	s.put(manifestAt("d", 9), corrupt)
	want := filepath.Join(s.dir, s.put(manifestAt("c", 2), nil))
	if got, err := NewestOfCluster(t.Context(), s.dir, "c", Options{}); got != want || err != nil {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
	wantError := func(name string) {
		t.Helper()
		if got, err := NewestOfCluster(t.Context(), s.dir, "c", Options{}); err == nil || !strings.Contains(err.Error(), name) {
			t.Errorf("got %q, %v; want an error about %s", got, err, name)
		}
	}
	wantError(s.put(manifestAt("c", 3), emptied))
	newest := s.put(manifestAt("c", 3), corrupt)
	wantError(newest)
	if err := os.Rename(filepath.Join(s.dir, newest), filepath.Join(s.dir, "nightly.backup")); err != nil {
		t.Fatal(err)
	}
	wantError("nightly.backup")
}

// A cluster that restarts often always has a watermark that lags, and must still prune.
func TestPrune_IgnoresArchivesAfterTheWatermark(t *testing.T) {
	s := archiveDir{t, t.TempDir()}
	want := []string{s.put(manifestAt("c", 1), nil)}
	for _, hour := range []uint64{2, 3, 10, 11, 12} {
		s.put(manifestAt("c", hour), nil)
	}
	newest := manifestAt("c", 12)
	deleted, err := Prune(t.Context(), directory(s.dir), &newest, 2, manifestAt("c", 4).Time)
	if err != nil || !slices.Equal(deleted, want) {
		t.Errorf("deleted %v with the error %v, want %v and no error", deleted, err, want)
	}
}
