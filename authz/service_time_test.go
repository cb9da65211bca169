package authz

import (
	"bytes"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/cluster"
	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/commitlog/clock"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/test/harness"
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

// raiseWatermark moves the watermark an hour ahead, as happens when clocks are wrong for a long time. The
// wall clock stays correct.
func (w *timedWorld) raiseWatermark() {
	w.cluster.Clock().Raise(store.Watermark{Time: w.wall.Load() + int64(time.Hour)})
}

func TestTime_ReadsDoNotFollowAClockBelowTheWatermark(t *testing.T) {
	w := newTimedWorld(t)
	w.raiseWatermark()
	if got := w.decide(newCheckRequest("doc:a", "view", "user:ann")); got != "denied" {
		t.Errorf("got %s with a clock that is behind, want denied", got)
	}
}

func TestTime_BanThatTheWatermarkWouldEndIsRejected(t *testing.T) {
	w := newTimedWorld(t)
	w.schema(strings.Replace(docs, "relation banned: user", "relation banned: user | user with expiration", 1))
	w.raiseWatermark()
	for text, isRejected := range map[string]bool{
		"doc:a#banned@user:eve[expiration:2030-01-01T12:00:00Z]": false,
		"doc:a#banned@user:eve[expiration:2030-01-01T12:00:01Z]": true,
		"doc:a#banned@user:eve[expiration:2030-01-01T13:00:00Z]": true,
		"doc:a#banned@user:eve[expiration:2030-01-01T13:00:01Z]": false,
		"doc:a#viewer@user:eve[expiration:2030-01-01T12:30:00Z]": false,
	} {
		_, err := w.open().Write(t.Context(), ann, WriteRequest{Updates: updates(t, Touch, text)})
		if (err != nil) != isRejected || (isRejected && reasonOf(t, err) != "INVALID_STATE/tuple_already_expired") {
			t.Errorf("%s: got %v, want a refusal to be %v", text, err, isRejected)
		}
	}
}

func TestTime_OutvotedNodeServesNoQueries(t *testing.T) {
	w := newWorldOf(t, cluster.Config{Now: func() int64 { return int64(time.Hour) }})
	comparison := w.cluster.Clock().Compare()
	comparison.Add(clock.Reading{Wall: int64(2 * time.Hour)})
	comparison.End(1)
	token := w.own.token(harness.Must(w.cluster.Store().View(DefaultTenant, 0)))
	for _, c := range []Consistency{{Mode: Any}, {Mode: Latest}, {Mode: Exactly, Token: token}} {
		_, checkErr := w.open().Evaluator(t.Context(), ModelSelector{}, c)
		_, readErr := w.open().Read(t.Context(), ReadRequest{Filter: tuple.Filter{Type: "doc"}, Consistency: c})
		if reasonOf(t, checkErr) != "NODE_NOT_READY" || reasonOf(t, readErr) != "NODE_NOT_READY" {
			t.Errorf("mode %d: got %v and %v, want NODE_NOT_READY", c.Mode, checkErr, readErr)
		}
	}
	grant := harness.Must(tuple.ParseTuple("doc:a#viewer@user:ann"))
	if _, err := w.open().Write(t.Context(), ann, WriteRequest{Updates: []Update{{Op: Touch, Tuple: grant}}}); reasonOf(t, err) != "NODE_NOT_READY" ||
		w.Serving() {
		t.Errorf("got %v for a write and serving %v, want NODE_NOT_READY and false", err, w.Serving())
	}
}

func TestTime_FailedPingEndsTheStreamOfAReplica(t *testing.T) {
	w := newWorldOf(t, cluster.Config{Now: func() int64 { return int64(time.Hour) }})
	stream := w.openReplica(ReplicaRequest{})
	stream.load(t)
	for _, wall := range []time.Duration{2 * time.Hour, time.Hour} {
		comparison := w.cluster.Clock().Compare()
		comparison.Add(clock.Reading{Wall: int64(wall)})
		comparison.End(1)
		if w.cluster.Clock().IsOutvoted() {
			stream.Ping(t.Context(), 1)
		}
	}
	// The client sends no further ping while it waits for this one.
	if _, err := stream.Next(t.Context()); reasonOf(t, err) != "NODE_NOT_READY" {
		t.Errorf("got %v, want NODE_NOT_READY", err)
	}
}

func TestTime_JumpDeletesNothingAndHidesNothingFromADeletion(t *testing.T) {
	w := newTimedWorld(t)
	w.wall.Add(int64(time.Hour))
	// The cache now holds a denial.
	if got := w.decide(newCheckRequest("doc:a", "view", "user:ann")); got != "denied" {
		t.Fatalf("got %s during the jump, want denied", got)
	}
	w.checker.Wait()
	onlyLive := DeleteMatchingRequest{Filter: tuple.Filter{Type: "doc", ID: "b"}, CountsUnexpired: true}
	if done, reason := deleteBy(t, w.Service, onlyLive); done.Deleted != 0 || reason != "" {
		t.Errorf("a deletion that counts unexpired tuples: got %d and %q, want none and no error", done.Deleted, reason)
	}
	w.wall.Add(-int64(time.Hour))
	for object, want := range map[string]string{"doc:a": "allowed", "doc:b": "denied"} {
		if got := w.decide(newCheckRequest(object, "view", "user:ann")); got != want {
			t.Errorf("%s: got %s after the jump, want %s", object, got, want)
		}
	}
}

func TestResetTime_RevivesWhatItAnnounces(t *testing.T) {
	w := newTimedWorld(t)
	w.touch("doc:c#viewer@user:ann[expiration:2030-01-01T11:59:00Z]", "doc:d#viewer@user:bob", "doc:e#viewer@user:bob")
	w.raiseWatermark()
	// The cache now holds a denial.
	if got := w.decide(newCheckRequest("doc:a", "view", "user:ann")); got != "denied" {
		t.Fatalf("got %s during the jump, want denied", got)
	}
	w.checker.Wait()

	request := ListObjectsRequest{Type: "doc", Permission: "view", Subject: tuple.Subject{Type: "user", ID: "bob"}, Limit: 1}
	list, err := w.ListObjects(t.Context(), w.name, request)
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

	plan, err := w.PlanTimeReset(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	want := TimeReset{Time: plan.Time, WatermarkOffset: time.Hour, Revived: []RevivedItems{{Tenant: DefaultTenant, Description: "tuples of doc#viewer", Count: 2}}}
	if diff := cmp.Diff(want, plan); diff != "" {
		t.Error(diff)
	}

	if err := w.ResetTime(t.Context(), ann, time.Minute); reasonOf(t, err) != "INVALID_STATE" {
		t.Errorf("a reset by more than was confirmed: got %v, want INVALID_STATE", err)
	}
	if err := w.ResetTime(t.Context(), ann, plan.WatermarkOffset); err != nil {
		t.Fatal(err)
	}

	for object, want := range map[string]string{"doc:a": "allowed", "doc:c": "denied"} {
		if got := w.decide(newCheckRequest(object, "view", "user:ann")); got != want {
			t.Errorf("%s: got %s after the reset, want %s", object, got, want)
		}
	}
	request.Cursor = list.Cursor()
	if _, err := w.ListObjects(t.Context(), w.name, request); reasonOf(t, err) != "CURSOR_EXPIRED" {
		t.Errorf("a cursor from the jump: got %v, want CURSOR_EXPIRED", err)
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
	stream.Ping(t.Context(), 1)
	stream.load(t)
	part := stream.next(t, func(p ReplicaPart) bool { return p.Ping == 1 })
	if got := max(part.Time, replica.Time()); got != w.wall.Load() {
		t.Errorf("the replica's time is %v ahead, want 0", time.Duration(got-w.wall.Load()))
	}
}

// emptyLog is a log whose store has no tenant.
type emptyLog struct{ commitlog.Log }

func (emptyLog) Store() *store.Store { return store.New(store.Options{}) }

// evictedDirectory has not loaded one of its tenants.
type evictedDirectory struct {
	commitlog.Directory
	evicted string
}

func (d evictedDirectory) Peek(tenant string) commitlog.Log {
	if tenant == d.evicted {
		return emptyLog{d.Directory.Peek(tenant)}
	}
	return d.Directory.Peek(tenant)
}

func TestPlanTimeReset_CountsTenantsThatAreNotLoaded(t *testing.T) {
	w := newTimedWorld(t)
	w.raiseWatermark()
	var opened []string
	w.opts.Directory = evictedDirectory{closedDirectory{w.opts.Directory, &opened}, DefaultTenant}
	plan, err := w.PlanTimeReset(t.Context())
	if err != nil || plan.Unexamined != 1 || len(plan.Revived) > 0 || len(opened) > 0 {
		t.Errorf("got the plan %+v and the error %v after loading %v, want one unexamined tenant and no load", plan, err, opened)
	}
}

func TestTime_OffboardingOutlastsAReset(t *testing.T) {
	w := newTimedWorld(t)
	w.raiseWatermark()
	w.wantOffboarding(OffboardRequest{Subject: tuple.Subject{Type: "user", ID: "ann"}}, "deleted [doc:a doc:b] kept [] orphans [] remaining []")
	if err := w.ResetTime(t.Context(), ann, time.Hour); err != nil {
		t.Fatal(err)
	}
	if got := w.decide(newCheckRequest("doc:a", "view", "user:ann")); got != "denied" {
		t.Errorf("got %s after the reset, want denied", got)
	}
}
