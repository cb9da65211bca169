package authz

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/check"
	"github.com/pemba-authz/pemba/cluster"
	"github.com/pemba-authz/pemba/proto/consistencytoken"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/test/allocations"
	"github.com/pemba-authz/pemba/tuple"
)

// A token may name a tenant or an incarnation that a lagging node does not know yet. So the node must wait
// for the token's revision before it rejects the token. In this test the revision has not been committed, and
// the error must say so.
func TestToken_AheadOfTheNodeIsNotAnUnknownTenant(t *testing.T) {
	w := newWorld(t)
	digest, current := w.own.clusterIncarnation()
	ahead := w.cluster.Store().Revision() + 10
	later := consistencytoken.Position{Cluster: digest, Incarnation: current, Tenant: ahead, Revision: ahead}
	reborn := consistencytoken.Position{Cluster: digest, Incarnation: current + 1, Tenant: w.incarnation(), Revision: ahead}
	r := newCheckRequest("doc:a", "view", "user:ann")
	for _, level := range []ConsistencyMode{AtLeast, Exactly} {
		r.Consistency = Consistency{level, later.String()}
		if got := w.in("new").decide(r); got != "CONSISTENCY_TOKEN_IN_FUTURE" {
			t.Errorf("level %d, a tenant created later: %s", level, got)
		}
		r.Consistency = Consistency{level, reborn.String()}
		if got := w.decide(r); got != "CONSISTENCY_TOKEN_IN_FUTURE" {
			t.Errorf("level %d, a later life: %s", level, got)
		}
	}
	_, err := w.Watch(t.Context(), "new", WatchRequest{StartToken: later.String()})
	if got := reasonOf(t, err); got != "CONSISTENCY_TOKEN_IN_FUTURE" {
		t.Errorf("watch: %s", got)
	}
	_, err = w.open().Write(t.Context(), ann, WriteRequest{
		Updates:       updates(t, Touch, "doc:a#viewer@user:ann"),
		Preconditions: []Precondition{{Kind: SchemaUnchanged, Since: reborn.String()}},
	})
	if got := reasonOf(t, err); got != "CONSISTENCY_TOKEN_IN_FUTURE" {
		t.Errorf("precondition: %s", got)
	}
}

func (w *world) incarnation() uint64 {
	info, _ := w.cluster.Store().Tenant(DefaultTenant)
	return info.Incarnation
}

type noPeers struct{ cluster.Peers }

func (noPeers) Serve(*cluster.Service, net.Listener, cluster.DialFunc) {}
func (noPeers) Close() error                                           { return nil }

type nobody struct{}

func (nobody) Discover(context.Context, string) ([]cluster.NodeInfo, error) {
	return nil, errors.New("nobody answers")
}

// A node that has not started yet knows neither the cluster's ID nor its secret, so it must not reject
// tokens or cursors as invalid.
func TestNotReady_IsNotAClientError(t *testing.T) {
	w := newWorld(t)
	token := w.touch("doc:a#viewer@user:ann", "doc:b#viewer@user:ann")
	reading, err := w.open().Read(t.Context(), ReadRequest{Filter: tuple.Filter{Type: "doc"}, Limit: 1})
	if err != nil {
		t.Fatal(err)
	}
	if err := reading.Each(t.Context(), func(tuple.Tuple) bool { return true }); err != nil {
		t.Fatal(err)
	}
	node, err := cluster.Start(cluster.Config{
		DataDir: t.TempDir(), MinFreeDisk: -1, Logger: slog.New(slog.DiscardHandler), NodeID: "n2",
		RaftAddr: "127.0.0.1:0", Join: []string{"127.0.0.1:1"}, Peers: noPeers{}, Discovery: nobody{},
	})
	if err != nil {
		t.Fatal(err)
	}
	defer node.Close()
	checker, err := check.New(check.Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer checker.Close()
	fresh := &world{New(node, checker, Options{}), t, ""}
	r := newCheckRequest("doc:a", "view", "user:ann")
	r.Consistency = Consistency{AtLeast, token}
	if got := fresh.decide(r); got != "NODE_NOT_READY" {
		t.Errorf("token: %s", got)
	}
	_, err = fresh.open().Read(t.Context(), ReadRequest{Filter: tuple.Filter{Type: "doc"}, Cursor: reading.Cursor()})
	if got := reasonOf(t, err); got != "NODE_NOT_READY" {
		t.Errorf("cursor: %s", got)
	}
}

// A partitioned node does not learn of revocations. It must not serve a request just because the token is
// old.
func TestAtLeast_IsNoStalerThanAny(t *testing.T) {
	w := newWorld(t)
	r := newCheckRequest("doc:a", "view", "user:ann")
	r.Consistency = Consistency{AtLeast, w.touch("doc:a#viewer@user:ann")}
	if got := w.decide(r); got != "allowed" {
		t.Errorf("with a leader: %s", got)
	}
	// A negative MaxStaleness makes the node behave as if it had lost its leader long ago.
	lost := &world{New(w.cluster, w.checker, Options{MaxStaleness: -time.Second}), t, ""}
	if got := lost.decide(r); got != "NODE_STALE" {
		t.Errorf("without a leader: %s", got)
	}
}

// A deletion by filter whose tenant is deleted must not affect a new tenant with the same name.
func TestDeleteMatching_KeepsATenantCreatedAgain(t *testing.T) {
	w := newWorld(t)
	deleteAtOnce(t, 10)
	const n = 20
	fill := func() {
		t.Helper()
		if _, err := w.CreateTenant(t.Context(), ann, "shop"); err != nil {
			t.Fatal(err)
		}
		if _, _, err := w.in("shop").open().Schemas().Write(t.Context(), ann, WriteSchemaRequest{Source: docs}); err != nil {
			t.Fatal(err)
		}

		var texts []string
		for i := range n {
			texts = append(texts, fmt.Sprintf("doc:%d#viewer@user:ann", i))
		}
		if _, err := w.in("shop").open().Write(t.Context(), ann, WriteRequest{Updates: updates(t, Touch, texts...)}); err != nil {
			t.Fatal(err)
		}
	}
	fill()

	first := true
	err := w.in("shop").open().DeleteMatching(t.Context(), ann, DeleteMatchingRequest{
		Filter: tuple.Filter{Type: "doc"}, AllowBroadFilter: true,
	}, func(Deletion) error {
		if first {
			first = false
			if err := w.DeleteTenant(t.Context(), ann, "shop"); err != nil {
				t.Fatal(err)
			}
			fill()
		}
		return nil
	})
	if err == nil {
		t.Error("the deletion went on in another tenant")
	} else if got := reasonOf(t, err); got != "TENANT_NOT_FOUND" {
		t.Errorf("the deletion ended with %s", got)
	}

	left := 0
	reading, err := w.in("shop").open().Read(t.Context(), ReadRequest{Filter: tuple.Filter{Type: "doc"}, Consistency: Consistency{Mode: Latest}})
	if err != nil {
		t.Fatal(err)
	}
	if err := reading.Each(t.Context(), func(tuple.Tuple) bool { left++; return true }); err != nil {
		t.Fatal(err)
	}
	if left != n {
		t.Errorf("%d of the new tenant's %d tuples are left", left, n)
	}
}

// A write that is valid but exceeds the limits of a command must fail as the caller's error, not panic.
func TestWrite_RejectedByTheCommandsBounds(t *testing.T) {
	w := newWorld(t)
	r := WriteRequest{Updates: updates(t, Touch, "doc:a#viewer@user:ann")}
	for i := range store.MaxPreconditions + 1 {
		r.Preconditions = append(r.Preconditions, Precondition{
			Kind: TuplesAbsent, Filter: tuple.Filter{Type: "doc", SubjectType: "user", SubjectID: fmt.Sprintf("u%d", i)},
		})
	}
	_, err := w.open().Write(t.Context(), ann, r)
	if got := reasonOf(t, err); got != "INVALID_REQUEST/invalid_write" {
		t.Errorf("too many preconditions: %s", got)
	}
}

// Comparing or rejecting a schema must not add its names to the store's symbol table, which never shrinks.
func TestSchema_ACandidateLeavesNoSymbols(t *testing.T) {
	w := newWorld(t)
	w.touch("doc:a#viewer@user:ann")
	if _, err := w.open().Schemas().Diff(t.Context(), DiffSchemaRequest{Source: "definition compared {}"}); err != nil {
		t.Fatal(err)
	}
	_, _, err := w.open().Schemas().Write(t.Context(), ann, WriteSchemaRequest{Source: "definition refused {}"})
	if got := reasonOf(t, err); got != "SCHEMA_ORPHANS_TUPLES" {
		t.Fatal(got)
	}
	for _, name := range []string{"compared", "refused"} {
		if !allocations.IsCollected(func() bool { return w.cluster.Store().Symbols().Lookup(name) == 0 }) {
			t.Errorf("the store keeps the name %q", name)
		}
	}
}
