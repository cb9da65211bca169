package authz

import (
	"bytes"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/cluster"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// A timedWorld is a world whose clocks the test sets.
type timedWorld struct {
	*world
	wall, mono atomic.Int64
}

// newTimedWorld returns a world at noon, in which ann may view two documents until 12:30.
func newTimedWorld(t *testing.T) *timedWorld {
	w := &timedWorld{}
	w.wall.Store(time.Date(2030, 1, 1, 12, 0, 0, 0, time.UTC).UnixNano())
	w.world = newWorldOf(t, cluster.Config{Now: w.wall.Load, Mono: w.mono.Load})
	w.touch("doc:a#viewer@user:ann[expiration:2030-01-01T12:30:00Z]", "doc:b#viewer@user:ann[expiration:2030-01-01T12:30:00Z]")
	return w
}

// restartAhead moves the time an hour ahead, as a restart with a wrong clock does. The wall clock stays right.
func (w *timedWorld) restartAhead() {
	w.t.Helper()
	for {
		clock, _ := w.cluster.Store().Clock()
		change := store.TimeChange{Kind: store.TimeRestart, By: time.Hour, Version: clock.Version}
		out, err := w.cluster.Propose(w.t.Context(), store.Command{Kind: store.KindTime, TimeChange: change})
		if err != nil {
			w.t.Fatal(err)
		}
		if out.Code == store.OK {
			return
		}
	}
}

// reset takes restartAhead back. It retries, because the node may record at any moment that the time is ahead.
func (w *timedWorld) reset() {
	w.t.Helper()
	if w.ResetTime(w.t.Context(), ann, time.Hour) == nil {
		return
	}
	if err := w.ResetTime(w.t.Context(), ann, time.Hour); err != nil {
		w.t.Fatal(err)
	}
}

func TestTime_ReadsIgnoreTheWallClock(t *testing.T) {
	w := newTimedWorld(t)
	w.mono.Add(int64(time.Hour))
	if got := w.decide(ask("doc:a", "view", "user:ann")); got != "denied" {
		t.Errorf("got %s with a clock that is behind, want denied", got)
	}
}

func TestResetTime_RevivesWhatItAnnounces(t *testing.T) {
	w := newTimedWorld(t)
	w.touch("doc:c#viewer@user:ann[expiration:2030-01-01T11:59:00Z]", "doc:d#viewer@user:bob", "doc:e#viewer@user:bob")
	w.restartAhead()
	// The cache now holds a denial.
	if got := w.decide(ask("doc:a", "view", "user:ann")); got != "denied" {
		t.Fatalf("got %s during the jump, want denied", got)
	}
	w.checker.Wait()
	request := ListObjectsRequest{Type: "doc", Permission: "view", Subject: tuple.Subject{Type: "user", ID: "bob"}, Limit: 1}
	list, err := w.ListObjects(t.Context(), request)
	if err != nil {
		t.Fatal(err)
	}
	if err := list.Each(t.Context(), func(Listed) bool { return true }); err != nil {
		t.Fatal(err)
	}
	capture, err := w.cluster.Store().CaptureReplica(DefaultTenant, 0, nil)
	if err != nil {
		t.Fatal(err)
	}
	onlyExpired := DeleteMatchingRequest{Filter: tuple.Filter{Type: "doc", ID: "a"}, Expired: true}
	if done, reason := deleteBy(t, w.Service, onlyExpired); done.Deleted != 0 || reason != "" {
		t.Errorf("deleting expired tuples: got %d and %q, want none and no error", done.Deleted, reason)
	}
	onlyLive := DeleteMatchingRequest{Filter: tuple.Filter{Type: "doc", ID: "b"}, SkipExpired: true}
	if done, reason := deleteBy(t, w.Service, onlyLive); done.Deleted != 1 {
		t.Errorf("deleting unexpired tuples: got %d and %q, want the one that may become valid again", done.Deleted, reason)
	}

	plan, err := w.PlanTimeReset(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	want := TimeReset{Time: plan.Time, Ahead: time.Hour, Revived: []Revived{{Tenant: DefaultTenant, Kind: "tuples of doc#viewer", Count: 1}}}
	if diff := cmp.Diff(want, plan); diff != "" {
		t.Error(diff)
	}
	w.reset()
	for object, want := range map[string]string{"doc:a": "allowed", "doc:c": "denied"} {
		if got := w.decide(ask(object, "view", "user:ann")); got != want {
			t.Errorf("%s: got %s after the reset, want %s", object, got, want)
		}
	}
	request.Cursor = list.Cursor()
	if _, err := w.ListObjects(t.Context(), request); reasonOf(t, err) != "CURSOR_TOO_OLD" {
		t.Errorf("a cursor from the jump: got %v, want CURSOR_TOO_OLD", err)
	}

	// A replica that was loaded during the jump takes its time from the next ping alone.
	var snapshot bytes.Buffer
	if _, err := capture.WriteTo(&snapshot); err != nil {
		t.Fatal(err)
	}
	replica := store.New(store.Options{})
	if err := replica.Restore(&snapshot); err != nil {
		t.Fatal(err)
	}
	stream := w.openReplica(ReplicaRequest{})
	stream.Ping(1)
	stream.load(t)
	part := stream.next(t, func(p ReplicaPart) bool { return p.Ping == 1 })
	if got := max(part.Time, replica.Time()); got != w.wall.Load() {
		t.Errorf("the replica's time is %v ahead, want 0", time.Duration(got-w.wall.Load()))
	}
}

// emptyLog is a log whose store has no tenant.
type emptyLog struct{ Log }

func (emptyLog) Store() *store.Store { return store.New(store.Options{}) }

// evictedDirectory has not loaded one of its tenants.
type evictedDirectory struct {
	Directory
	evicted string
}

func (d evictedDirectory) Peek(tenant string) Log {
	if tenant == d.evicted {
		return emptyLog{d.Directory.Peek(tenant)}
	}
	return d.Directory.Peek(tenant)
}

func TestPlanTimeReset_CountsTenantsThatAreNotLoaded(t *testing.T) {
	w := newTimedWorld(t)
	w.restartAhead()
	var opened []string
	w.opts.Directory = evictedDirectory{closedDirectory{w.opts.Directory, &opened}, DefaultTenant}
	plan, err := w.PlanTimeReset(t.Context())
	if err != nil || plan.Unexamined != 1 || len(plan.Revived) > 0 || len(opened) > 0 {
		t.Errorf("got the plan %+v and the error %v after loading %v, want one unexamined tenant and no load", plan, err, opened)
	}
}
