package store

import (
	"context"
	"errors"
	"fmt"
	"io"
	"testing"

	"github.com/pemba-authz/pemba/internal/system/pace"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

// churned returns a store in which a tuple set of doc:a has many deleted versions. The store also has live
// tuples of another type.
func churned(t *testing.T, rounds int) *Store {
	t.Helper()
	s := ready(t)
	const batch = 500
	var texts []string
	for i := range batch {
		texts = append(texts, fmt.Sprintf("doc:a#viewer@user:%d", i))
	}
	rev := uint64(2)
	for range rounds {
		apply(t, s, rev, write(t, OpTouch, texts...))
		apply(t, s, rev+1, write(t, OpDelete, texts...))
		rev += 2
	}
	apply(t, s, rev, write(t, OpTouch, "folder:f#viewer@user:ann", "doc:z#viewer@user:ann"))
	return s
}

// A scan must be cancellable even while its filter matches nothing.
func TestScan_CanStopBetweenResults(t *testing.T) {
	v := harness.Must(churned(t, 40).View("default", 0))
	for name, f := range map[string]tuple.Filter{
		"all":        {Type: "folder"},
		"an object":  {Type: "doc", ID: "a"},
		"everything": {},
	} {
		pauses, yielded := 0, 0
		pause := func() error {
			pauses++
			if pauses == 3 {
				return context.Canceled
			}
			return nil
		}
		if err := v.Scan(f, nil, pause, func(tuple.Tuple) bool { yielded++; return true }); !errors.Is(err, context.Canceled) {
			t.Fatalf("%s: got %v, want the error of the pause", name, err)
		}
		if pauses != 3 || yielded != 0 {
			t.Errorf("%s: got %d pauses and %d tuples, want 3 and 0", name, pauses, yielded)
		}
	}
}

// No kind of scan returns as if it were complete after a pause has failed.
func TestScan_InterruptedIsAnError(t *testing.T) {
	s := churned(t, 40)
	v := harness.Must(s.View("default", 0))
	stop := func() error { return context.Canceled }
	all := func(tuple.Tuple) bool { return true }
	_, _, rivalErr := v.rival(parse(t, "doc:a#viewer@user:x"), stop)
	_, singleErr := v.NotSingle(singleParent, 0, 1, stop)
	capture := s.Capture()
	capture.Pause = stop
	_, writeErr := capture.WriteTo(io.Discard)
	_, hashErr := capture.VerifiedHash(t.Context())
	for name, err := range map[string]error{
		"ScanByAge": v.ScanByAge(tuple.Filter{Type: "doc", ID: "a"}, nil, stop, all),
		"Objects":   v.Objects(nil, stop, func(int, ObjectID) {}),
		"rival":     rivalErr, "NotSingle": singleErr, "WriteTo": writeErr, "VerifiedHash": hashErr,
	} {
		if !errors.Is(err, context.Canceled) {
			t.Errorf("%s: got %v, want the error of the pause", name, err)
		}
	}
}

func TestScan_AgreesWithTuples(t *testing.T) {
	eachSeed(t, 50, func(t *testing.T, h *history) {
		v := harness.Must(h.stores["plain"].View("default", 0))
		for _, f := range someFilters {
			var want, got []tuple.Tuple
			for x := range v.Tuples(f) {
				want = append(want, x)
			}
			// Each scan reads one tuple and resumes after the previous one.
			for len(got) <= len(want) {
				before := len(got)
				var after *tuple.Key
				if before > 0 {
					k := got[before-1].Key()
					after = &k
				}
				if v.Scan(f, after, pace.Never, func(x tuple.Tuple) bool { got = append(got, x); return false }) != nil {
					t.Fatalf("%+v: %s is not found", f, got[before-1])
				}
				if len(got) == before {
					break
				}
			}
			if fmt.Sprint(want) != fmt.Sprint(got) {
				t.Fatalf("%+v: want %v, got %v", f, want, got)
			}
		}
		if err := v.Scan(tuple.Filter{}, &tuple.Key{Relation: "none"}, pace.Never, func(tuple.Tuple) bool { return true }); !errors.Is(err, ErrNoPosition) {
			t.Fatalf("Scan after a missing tuple: got %v, want ErrNoPosition", err)
		}
	})
}

// TestIter_NextWithinAgreesWithNext reads a tuple set with many versions in both ways and compares the
// results.
func TestIter_NextWithinAgreesWithNext(t *testing.T) {
	s := churned(t, 3)
	y := s.Symbols()
	shape := y.LookupShape(Shape{y.Lookup("doc"), y.Lookup("viewer"), y.Lookup("user"), 0})
	for rev := uint64(1); rev <= s.Revision(); rev++ {
		v := harness.Must(s.View("default", rev))
		a := v.FindObject(y.Lookup("doc"), "a")
		var want, got []TupleVersion
		skipped := 0
		it := v.Forward(a, shape)
		for it.Next() {
			want = append(want, it.Version())
		}
		wantSkipped := it.Skipped()
		for it, keepGoing := v.Forward(a, shape), true; keepGoing; {
			var found bool
			found, keepGoing = it.NextWithin(7)
			if found {
				got = append(got, it.Version())
			}
			n := it.Skipped()
			skipped += n
			if n > 7 {
				t.Fatalf("one call skipped %d versions, want at most 7", n)
			}
		}
		if fmt.Sprint(want) != fmt.Sprint(got) || skipped != wantSkipped {
			t.Errorf("revision %d: %d tuples and %d skipped, want %d and %d", rev, len(got), skipped, len(want), wantSkipped)
		}
	}
}
