package audit

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/internal/system/pace"
	"github.com/pemba-authz/pemba/internal/tenantname"
	"github.com/pemba-authz/pemba/internal/unixnano"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// day is the number of revisions in a day, at one per second. A segment spans at most a day.
const day = 24 * 3600

// change records a command that deletes and writes tuples.
func change(t *testing.T, trail *Trail, revision uint64, tenant, caller string, deleted, written []tuple.Tuple) {
	t.Helper()
	trail.Changed(&store.Effect{
		Revision: revision, Incarnation: 1, Time: int64(revision) * 1e9, Deleted: deleted, Written: written,
		Command: &store.Command{Kind: store.KindWrite, Tenant: tenant, Actor: caller},
	})
	trail.Applied(revision, int64(revision)*1e9)
}

func TestWritten_IsTheLastWriteBeforeTheRevision(t *testing.T) {
	a, err := tuple.ParseTuple(`doc:"a"#viewer@user:ännchen[ip:{"a":"\\<"}]`)
	if err != nil {
		t.Fatal(err)
	}
	b := a
	b.Object.ID = "b"
	renewed := a
	renewed.ExpireTime = unixnano.Expiry(1e18)

	trail := open(t, t.TempDir(), Options{})
	defer closed(t, trail)
	only := func(all ...tuple.Tuple) []tuple.Tuple { return all }
	change(t, trail, day, "shop", "first", nil, only(a, b))
	change(t, trail, 3*day, "shop", "nobody", only(a), nil)
	change(t, trail, 3*day+1, "shop", "second", nil, only(a))
	change(t, trail, 3*day+2, "other", "nobody", only(a), only(renewed))
	change(t, trail, 5*day, "shop", "third", only(a), only(renewed))
	change(t, trail, 5*day+1, "other", "nobody", nil, only(a, b))

	find := func(revision uint64, steps int, tuples ...tuple.Tuple) string {
		t.Helper()
		found, since, err := trail.Written(t.Context(), "shop", 1, revision, tuples, func() error {
			steps--
			if steps < 0 {
				return context.Canceled
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}

		out := ""
		for _, r := range found {
			if r == nil {
				out += "? "
			} else {
				out += fmt.Sprintf("%s@%d ", r.Caller, r.Revision)
			}
		}
		if since.IsZero() {
			return out + "since ?"
		}
		return out + fmt.Sprintf("since %d", since.Unix())
	}

	for _, c := range []struct {
		got, want string
	}{
		{find(5*day+1, 100, renewed, b), fmt.Sprintf("third@%d first@%d since %d", 5*day, day, day)},
		{find(5*day-1, 100, a), fmt.Sprintf("second@%d since %d", 3*day+1, 3*day)},
		{find(day, 100, a), fmt.Sprintf("first@%d since %d", day, day)},
		{find(5*day, 3, renewed, b), fmt.Sprintf("third@%d ? since %d", 5*day, 3*day)}, // it stops after the second segment
		{find(5*day, 0, renewed), "? since ?"},
	} {
		if c.got != c.want {
			t.Errorf("got %s, want %s", c.got, c.want)
		}
	}

	// A tuple that was written before the gap may have been written again within it.
	trail.Restored(7 * day)
	if got, want := find(7*day, 100, b), "? since ?"; got != want {
		t.Errorf("right after a gap: got %s, want %s", got, want)
	}
	change(t, trail, 7*day+1, "shop", "fourth", nil, only(a))
	if got, want := find(7*day+1, 100, a, b), fmt.Sprintf("fourth@%d ? since %d", 7*day+1, 7*day+1); got != want {
		t.Errorf("after a gap: got %s, want %s", got, want)
	}
}

// The store shows a revision a moment before the trail has all of its changes.
func TestWritten_WaitsForTheRevision(t *testing.T) {
	trail := open(t, t.TempDir(), Options{})
	defer closed(t, trail)
	a, err := tuple.ParseTuple("doc:a#viewer@user:ann")
	if err != nil {
		t.Fatal(err)
	}
	find := func(ctx context.Context) (string, error) {
		found, _, err := trail.Written(ctx, "shop", 1, 2, []tuple.Tuple{a}, pace.Never)
		if err != nil {
			return "", err
		}
		return found[0].Caller, nil
	}
	change(t, trail, 1, "shop", "early", nil, []tuple.Tuple{a})
	soon, cancel := context.WithTimeout(t.Context(), time.Millisecond)
	defer cancel()
	if got, err := find(soon); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("before revision 2: %q, %v", got, err)
	}
	type result struct {
		caller string
		err    error
	}
	found := make(chan result, 1)
	go func() {
		caller, err := find(t.Context())
		found <- result{caller, err}
	}()
	change(t, trail, 2, "shop", "late", []tuple.Tuple{a}, []tuple.Tuple{a})
	if got := <-found; got != (result{"late", nil}) {
		t.Errorf("got %v", got)
	}
}

// The name of a restored tenant may have belonged to a deleted tenant with the same tuples.
func TestWritten_ByTheRestoreOfTheTenant(t *testing.T) {
	viewer, err := tuple.ParseTuple("doc:a#viewer@user:ann")
	if err != nil {
		t.Fatal(err)
	}
	trail := open(t, t.TempDir(), Options{})
	defer closed(t, trail)
	change(t, trail, 1, "shop", "deleted", nil, []tuple.Tuple{viewer})
	change(t, trail, 2, tenantname.Name("shop").Restoring(), "restored", nil, []tuple.Tuple{viewer})
	trail.Applied(3, 3e9)
	found, _, err := trail.Written(t.Context(), "shop", 3, 3, []tuple.Tuple{viewer}, pace.Never)
	if err != nil || found[0] == nil || found[0].Caller != "restored" {
		t.Errorf("%v, %v", found, err)
	}
}
