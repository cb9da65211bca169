package authz

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/audit"
	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/test/harness"
)

// stream returns the context that package guard would create for a long stream whose key may use all tenants.
func (w *world) stream(ctx context.Context) context.Context {
	task := new(work.Task)
	task.Init(w.scheduler, work.TaskConfig{Owner: work.Owner{Kind: "caller", Name: "gateway"}, HasManyTenants: true})
	return work.With(ctx, task)
}

// currentToken returns the token of the newest revision of the default tenant.
func (w *world) currentToken() string {
	return w.own.tokenAt(w.incarnationOf(DefaultTenant), w.cluster.Store().Revision())
}

// A long stream has no active task, so each of its steps must be charged by itself.
func TestStreams_AreCharged(t *testing.T) {
	w := newWorld(t)
	from := w.currentToken()
	w.fill(2000)
	for name, read := range map[string]func(context.Context) error{
		"audit": func(ctx context.Context) error {
			_, err := w.Audit(ctx, audit.Query{Caller: "nobody"})
			return err
		},
		"replica": func(ctx context.Context) error {
			replica, err := w.OpenReplica(ctx, ann, w.name, ReplicaRequest{StartToken: from})
			if err == nil {
				defer replica.Close()
				_, err = replica.Next(ctx)
			}
			return err
		},
	} {
		// A step of a few microseconds is not charged, as when the audit trail has no record yet.
		before := w.scheduler.Load().Charged
		harness.Eventually(t, "the stream of the "+name+" is charged", func() bool {
			if err := read(w.stream(t.Context())); err != nil {
				t.Fatal(name, err)
			}
			return w.scheduler.Load().Charged > before
		})
		harness.Eventually(t, "no slot is held", func() bool { return w.scheduler.Load().Running == 0 })
	}
}

func TestStreams_ThatResumeBelongToTheirTenant(t *testing.T) {
	w := newWorld(t)
	watching, replicating := w.stream(t.Context()), w.stream(t.Context())
	if _, err := w.Watch(watching, w.name, WatchRequest{StartToken: w.currentToken()}); err != nil {
		t.Fatal(err)
	}
	replica, err := w.OpenReplica(replicating, ann, w.name, ReplicaRequest{StartToken: w.currentToken()})
	if err != nil {
		t.Fatal(err)
	}
	defer replica.Close()
	if a, b, want := work.Of(watching).Owner(), work.Of(replicating).Owner(), work.Tenant(DefaultTenant); a != want || b != want {
		t.Errorf("got the owners %v and %v, want %v", a, b, want)
	}
}

func TestAudit_OneOwnerReadsLittleAtATime(t *testing.T) {
	w := newWorld(t)
	busy := work.TaskConfig{Owner: work.Tenant("busy")}
	for range maxAuditReads {
		end, err := w.trail.beginRead(w.request(t.Context(), busy))
		if err != nil {
			t.Fatal(err)
		}
		defer end()
	}
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if _, err := w.Audit(w.request(ctx, busy), audit.Query{}); err == nil || reasonOf(t, err) != "DEADLINE_EXCEEDED" {
		t.Errorf("the busy owner: got %v, want it to wait", err)
	}
	if _, err := w.Audit(w.request(t.Context(), work.TaskConfig{Owner: work.Tenant("other")}), audit.Query{}); err != nil {
		t.Errorf("another owner: got %v, want a page", err)
	}
}

// Each watch has its own copy of a revision, so only a few may hold a large one. The others get it later.
func TestWatch_FewHoldALargeRevision(t *testing.T) {
	const tuples = 1000
	w := newWorld(t)
	var watches []*Watch
	for range maxLargeWatches + 2 {
		watches = append(watches, w.watch(WatchRequest{}))
	}
	filtered := w.watch(WatchRequest{Types: []string{"group"}})
	w.fill(tuples)
	next := func(ctx context.Context, watch *Watch, timeout time.Duration, want int) {
		t.Helper()
		r, err := watch.Next(ctx, timeout)
		if err != nil || len(r.Tuples) != want {
			t.Fatalf("got %d changes and %v, want %d", len(r.Tuples), err, want)
		}
	}
	leaving, leave := context.WithCancel(t.Context())
	defer leave()
	next(leaving, watches[0], 0, tuples)
	for _, watch := range watches[1:maxLargeWatches] {
		next(t.Context(), watch, 0, tuples)
	}
	waiting := watches[maxLargeWatches:]
	for _, watch := range waiting {
		token := watch.Token()
		next(t.Context(), watch, 0, 0)
		if watch.Token() != token {
			t.Errorf("got the token %s while the watch waits, want %s", watch.Token(), token)
		}
	}
	// Small changes need no permit.
	w.touch("group:eng#member@user:ann")
	for r := (WatchedRevision{}); len(r.Tuples) == 0; {
		var err error
		r, err = filtered.Next(t.Context(), 0)
		if err != nil {
			t.Fatal(err)
		}
	}
	// A permit is released when a watch continues, and when its client disconnects.
	next(t.Context(), watches[1], 0, 1)
	next(t.Context(), waiting[0], 0, tuples)
	leave()
	next(t.Context(), waiting[1], time.Minute, tuples)
}

func TestReplica_FeedsOfOneTenantAreLimited(t *testing.T) {
	w := newWorld(t)
	request := func(i int) ReplicaRequest {
		return ReplicaRequest{Permissions: []string{"group#member"}, StartToken: w.currentToken(), Types: []string{fmt.Sprint("t", i), "group"}}
	}
	for i := range maxTenantFeeds {
		w.openReplica(request(i))
	}
	if _, err := w.OpenReplica(t.Context(), ann, w.name, request(maxTenantFeeds)); err == nil || reasonOf(t, err) != "OVERLOADED" {
		t.Errorf("one more set of types: got %v, want a refusal", err)
	}
	// Another replica may still share an existing feed.
	shared := w.openReplica(request(0))
	w.touch("group:eng#member@user:ann", "doc:a#viewer@user:ann")
	if got := shared.next(t, isChange).Changes; got.size == 0 {
		t.Errorf("got %+v, want the change of the group", got)
	}
}
