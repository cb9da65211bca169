//go:build external

package authz

import (
	"context"
	"fmt"
	"log/slog"
	"runtime"
	"testing"
	"time"
	"weak"

	"github.com/pemba-authz/pemba/check"
	"github.com/pemba-authz/pemba/pglog"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/test/pgtest"
	"github.com/pemba-authz/pemba/tuple"
)

// newSmallWorld returns a world on a database-backed node with enough memory for about 25,000 tuples.
func newSmallWorld(t *testing.T) (*world, *pglog.Node) {
	t.Helper()
	node, err := pglog.Open(t.Context(), pglog.Config{URL: pgtest.Shared(t).NewDatabase(t).OwnerURL, MemoryLimit: 4 << 20, Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(node.Close)
	checker, err := check.New(check.Options{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(checker.Close)
	w := &world{New(node, checker, Options{Directory: node.Directory()}), t, ""}
	w.schema(docs)
	w.touch("doc:a#viewer@user:ann")
	return w, node
}

// crowdOut follows and fills other tenants, which have no schema, until the node has evicted the default one.
func crowdOut(t *testing.T, w *world, node *pglog.Node) {
	t.Helper()
	for i := 0; w.IsLoaded(DefaultTenant); i++ {
		c := store.Command{Kind: store.KindWrite, Tenant: fmt.Sprint("crowd", i)}
		_, err := w.CreateTenant(t.Context(), ann, c.Tenant)
		if err != nil || i == 100 {
			t.Fatalf("the default tenant is still in memory at %s, whose creation returned %v", c.Tenant, err)
		}
		log, err := node.Follow(t.Context(), c.Tenant)
		if err != nil {
			t.Fatal(err)
		}
		for user := range 3000 {
			update := updates(t, Touch, fmt.Sprint("thing:a#owner@person:", user))[0]
			c.Updates = append(c.Updates, store.Update{Op: store.OpTouch, Tuple: update.Tuple})
		}
		if _, err := log.Propose(t.Context(), c); err != nil {
			t.Fatal(err)
		}
	}
}

func TestEviction_EndsAnImport(t *testing.T) {
	w, node := newSmallWorld(t)
	run, err := w.Import(t.Context(), ann, w.name, ImportRequest{})
	if err != nil {
		t.Fatal(err)
	}
	log := node.Peek(DefaultTenant)
	crowdOut(t, w, node)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for log.Ready() {
		if Sleep(ctx, time.Millisecond) != nil {
			t.Fatal("the import keeps the data of the evicted tenant")
		}
	}
	err = run.Add(t.Context(), 1, []tuple.Tuple{updates(t, Touch, "doc:a#viewer@user:bob")[0].Tuple})
	if err == nil {
		_, err = run.Next(t.Context())
	}
	if err == nil || reasonOf(t, err) != "NODE_NOT_READY" {
		t.Errorf("a batch for the evicted tenant returned %v, want NODE_NOT_READY", err)
	}
}

func TestEviction_EndsStreamsAndFreesTheTenant(t *testing.T) {
	w, node := newSmallWorld(t)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	query := newCheckRequest("doc:a", "view", "user:ann")
	query.Consistency.Mode = Latest
	allowed := w.decide(query)
	log := weak.Make(node.Peek(DefaultTenant))

	streams, endStreams := context.WithCancel(ctx)
	defer endStreams()
	watch, err := w.Watch(streams, w.name, WatchRequest{})
	if err != nil {
		t.Fatal(err)
	}
	replica, err := w.OpenReplica(streams, ann, w.name, ReplicaRequest{StartToken: watch.Token()})
	if err != nil {
		t.Fatal(err)
	}

	crowdOut(t, w, node)
	var watchErr, replicaErr error
	for watchErr == nil {
		_, watchErr = watch.Next(streams, time.Minute)
	}
	for replicaErr == nil {
		_, replicaErr = replica.Next(streams)
	}
	for _, err := range []error{watchErr, replicaErr} {
		// On a busy machine, the log may become stale first. Clients retry after either error.
		if reason := reasonOf(t, err); reason != "NODE_NOT_READY" && reason != "NODE_STALE" {
			t.Errorf("a stream of the evicted tenant has ended with %v, want NODE_NOT_READY", err)
		}
	}

	token := watch.Token()
	replica.Close()
	endStreams()

	for {
		runtime.GC()
		w.compiler.cache.mu.Lock()
		schemas := len(w.compiler.cache.texts) + len(w.compiler.cache.byTenant)
		w.compiler.cache.mu.Unlock()
		symbol := node.Store().Symbols().Lookup("banned")
		if schemas == 0 && symbol == 0 && log.Value() == nil {
			break
		}
		if Sleep(ctx, time.Millisecond) != nil {
			t.Fatalf("%d entries of schemas, the symbol %d and the log %p are left, want none", schemas, symbol, log.Value())
		}
	}

	if got := w.decide(query); got != allowed || got != Allowed.String() {
		t.Errorf("after the next load, the check returns %s, want %s", got, Allowed)
	}
	if _, err := w.Watch(ctx, w.name, WatchRequest{StartToken: token}); err != nil {
		t.Errorf("resume the watch: %v", err)
	}
}
