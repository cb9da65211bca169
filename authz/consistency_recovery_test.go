package authz

import (
	"context"
	"testing"

	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/test/harness"
)

// otherLog is a second log on a node, which shows the given data.
type otherLog struct {
	commitlog.Log
	data *store.Store
}

func (l *otherLog) Store() *store.Store { return l.data }

// otherLogDirectory finds every tenant in a log that is not the node's own.
type otherLogDirectory struct {
	commitlog.Directory
	log commitlog.Log
}

func (d otherLogDirectory) Open(context.Context, string) (commitlog.Log, error)   { return d.log, nil }
func (d otherLogDirectory) Follow(context.Context, string) (commitlog.Log, error) { return d.log, nil }

// withOwnLog returns a world like w, in which the tenants have a log of their own.
func (w *world) withOwnLog() *world {
	log := &otherLog{w.cluster, w.cluster.Store()}
	return &world{New(w.cluster, w.checker, Options{Directory: otherLogDirectory{commitlog.SharedLog(w.cluster), log}}), w.t, ""}
}

func (w *world) beginIncarnation() {
	w.t.Helper()
	if _, err := w.own.propose(w.t.Context(), store.Command{Kind: store.KindIncarnation, NewIncarnation: 2}); err != nil {
		w.t.Fatal(err)
	}
}

// Otherwise the last token of a running request would appear to cover earlier writes that the recovery may
// have lost.
func TestRecovery_EndsTheWritesOfRunningRequests(t *testing.T) {
	w := newWorld(t).withOwnLog()
	running := w.open()
	i := harness.Must(w.Import(t.Context(), ann, w.name, ImportRequest{ID: "load"}))
	w.beginIncarnation()
	if err := feed(t.Context(), t, i, 1, 1); reasonOf(t, err) != "NODE_NOT_READY" {
		t.Errorf("the import returned %v, want NODE_NOT_READY", err)
	}
	_, err := running.Write(t.Context(), ann, WriteRequest{Updates: updates(t, Touch, "doc:a#viewer@user:ann")})
	if reasonOf(t, err) != "NODE_NOT_READY" {
		t.Errorf("the write returned %v, want NODE_NOT_READY", err)
	}
	w.touch("doc:a#viewer@user:ann")
}

func TestRecovery_EndsTheCursorsOfRunningStreams(t *testing.T) {
	w := newWorld(t)
	w.touch("doc:a#viewer@user:ann")
	p := harness.Must(w.open().page(t.Context(), Consistency{}, "", [16]byte{}))
	w.beginIncarnation()
	if _, err := w.open().page(t.Context(), Consistency{}, p.cursor(nil), [16]byte{}); !hasReason(err, "CLUSTER_RESTORED") {
		t.Errorf("a cursor into the data before the recovery returned %v, want CLUSTER_RESTORED", err)
	}
}

func TestRecovery_EndsReadChanges(t *testing.T) {
	defer func(step uint64) { watchStep = step }(watchStep)
	watchStep = 1
	w := newWorld(t)
	from := w.touch("doc:a#viewer@user:ann")
	w.touch("doc:b#viewer@user:ann")
	w.touch("doc:c#viewer@user:ann")
	parts := 0
	err := w.open().ReadChanges(t.Context(), ChangesRequest{StartToken: from}, func(Changes) error {
		parts++
		if parts == 1 {
			w.beginIncarnation()
		}
		return nil
	})
	if parts != 1 || !hasReason(err, "CLUSTER_RESTORED") {
		t.Errorf("got %d parts and the error %v, want one part and CLUSTER_RESTORED", parts, err)
	}
}

// A database has lost the creation of the tenant, and it was created again. Only the cluster's digest differs then.
func TestRecovery_EndsTheReplicasOfALostTenant(t *testing.T) {
	w := newWorld(t)
	stream := w.openReplica(ReplicaRequest{})
	other := newWorld(t).cluster.Store()
	_, last := stream.load(t)
	stream.tenant = w.open()
	stream.tenant.log.Source = &otherLog{w.cluster, other}
	stream.Ping(t.Context(), 1)
	if part, err := stream.Next(t.Context()); !hasReason(err, "CLUSTER_RESTORED") || stream.token() != last.Token {
		t.Errorf("got %+v, the error %v and the token %s, want CLUSTER_RESTORED and %s", part, err, stream.token(), last.Token)
	}
}
