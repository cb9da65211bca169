package audit

import (
	"errors"
	"os"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/test/harness"
)

func writesAfter(t *testing.T, trail *Trail, after, until uint64) (int, error) {
	records, _, err := trail.Writes(t.Context(), WritesQuery{Tenant: "default", After: after, Until: until, ClusterIncarnation: 1})
	return len(records), err
}

func mustFill(t *testing.T, trail *Trail, members ...Reader) {
	t.Helper()
	if err := trail.Fill(t.Context(), members); err != nil {
		t.Fatal(err)
	}
}

// A member whose trail begins late must not make another member believe that nothing was written before.
func TestWrites_ALateMemberFillsNoGap(t *testing.T) {
	late, early := open(t, t.TempDir(), Options{}), open(t, t.TempDir(), Options{})
	defer closed(t, late)
	defer closed(t, early)
	late.Restored(5)
	write(t, late, 6, 7)
	mustFill(t, late)
	write(t, early, 1, 2)
	early.Restored(7)
	mustFill(t, early, late.ChangesPart)
	for _, trail := range []*Trail{late, early} {
		if _, err := writesAfter(t, trail, 2, 7); !errors.Is(err, ErrGap) {
			t.Errorf("after revision 2: got %v, want ErrGap", err)
		}
		if n, err := writesAfter(t, trail, 5, 7); n != 2 || err != nil {
			t.Errorf("after revision 5: got %d records and %v, want 2", n, err)
		}
	}
}

func TestWrites_RejectsRecordsOfAnotherIncarnation(t *testing.T) {
	trail := open(t, t.TempDir(), Options{})
	defer closed(t, trail)
	write(t, trail, 1, 2)
	if _, _, err := trail.Writes(t.Context(), WritesQuery{Tenant: "other", After: 1, Until: 2, ClusterIncarnation: 2}); !errors.Is(err, ErrGap) {
		t.Errorf("got %v, want ErrGap", err)
	}
}

func TestWrites_NoticesCorruption(t *testing.T) {
	trail := open(t, t.TempDir(), Options{})
	defer closed(t, trail)
	write(t, trail, 1, 2, 3)
	trail.Restored(4)
	mustFill(t, trail)
	if err := trail.Sync(); err != nil {
		t.Fatal(err)
	}
	harness.WriteFile(t, trail.changes.sealedName(&segment{until: 3}), "damaged")
	if _, err := writesAfter(t, trail, 2, 3); !errors.Is(err, ErrGap) {
		t.Errorf("from the damaged file: got %v, want ErrGap", err)
	}
}

func TestRevisionBefore_NeverSkipsAGap(t *testing.T) {
	trail := open(t, t.TempDir(), Options{Now: func() time.Time { return time.Unix(100, 0) }})
	defer closed(t, trail)
	trail.Restored(2)
	write(t, trail, 3, 4)
	trail.Restored(6)
	write(t, trail, 7, 8)
	trail.Restored(10)
	mustFill(t, trail)
	if err := trail.Sync(); err != nil {
		t.Fatal(err)
	}
	for second, want := range map[int64]uint64{1: 0, 3: 0, 4: 3, 5: 4, 7: 4, 8: 7, 9: 8, 200: 8} {
		if got, err := trail.RevisionBefore(t.Context(), time.Unix(second, 0)); got != want || err != nil {
			t.Errorf("second %d: got %d and %v, want %d", second, got, err, want)
		}
	}
}

// The first segment of a member that joined late is empty, and has a later time than the segments after it.
func TestRevisionBefore_ReadsNoEarlierSegments(t *testing.T) {
	trail := open(t, t.TempDir(), Options{Now: func() time.Time { return time.Unix(100, 0) }})
	defer closed(t, trail)
	trail.Restored(2)
	write(t, trail, 3, 4)
	trail.Restored(6)
	write(t, trail, 7, 8)
	mustFill(t, trail)
	if err := trail.Sync(); err != nil {
		t.Fatal(err)
	}
	if err := os.Remove(trail.changes.sealedName(&segment{after: 2, until: 4})); err != nil {
		t.Fatal(err)
	}
	if got, err := trail.RevisionBefore(t.Context(), time.Unix(8, 0)); got != 7 || err != nil {
		t.Errorf("got %d and %v, want 7", got, err)
	}
}

func TestLastRecorded_SkipsGapsAndRevisionsWithoutRecords(t *testing.T) {
	trail := open(t, t.TempDir(), Options{})
	defer closed(t, trail)
	trail.Restored(2)
	write(t, trail, 3, 5)
	trail.Restored(7)
	write(t, trail, 10)
	trail.Applied(12, 0)
	mustFill(t, trail)
	harness.NoError(t, trail.Sync())

	for until, want := range []uint64{0, 0, 0, 3, 3, 5, 5, 5, 5, 5, 10, 10, 10, 10} {
		if got, err := trail.LastRecorded(t.Context(), uint64(until)); got != want || err != nil {
			t.Errorf("until %d: got %d and %v, want %d", until, got, err, want)
		}
	}
}
