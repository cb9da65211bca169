package authz

import (
	"bytes"
	"context"
	"encoding/base64"
	"errors"
	"io"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/pemba-authz/pemba/store"
)

// A storeNode is a node that serves the data of another store.
type storeNode struct {
	Node
	data *store.Store
}

func (n *storeNode) Store() *store.Store                { return n.data }
func (n *storeNode) Wait(context.Context, uint64) error { return nil }

// Tenants that are created concurrently may have the same incarnation, and schemas of the same
// revision. Their snapshots must not be mixed up.
func TestReplica_NeverSendsAnotherTenant(t *testing.T) {
	w := newWorld(t)
	data := store.New(store.Options{})
	data.Apply(1, (&store.Entry{Commands: []store.Command{{Kind: store.KindInit, ClusterID: "c", Tenant: DefaultTenant}}}).Append(nil))
	var together store.Entry
	for _, name := range []string{"a", "b"} {
		together.Commands = append(together.Commands, store.Command{Kind: store.KindCreateTenant, Tenant: name}, store.Command{
			Kind: store.KindWrite, Tenant: name, Records: []store.RecordUpdate{{Key: store.SchemaRecord, Value: []byte(docs)}},
			Updates: updates(t, Touch, "doc:"+name+"#viewer@user:ann"),
		})
	}
	for _, out := range data.Apply(2, together.Append(nil)) {
		if err := out.Err(); err != nil {
			t.Fatal(err)
		}
	}
	w.Service = New(&storeNode{w.cluster, data}, w.checker, Options{})
	replicas := map[string]*ReplicaStream{}
	for _, name := range []string{"a", "b"} {
		replicas[name] = w.in(name).openReplica(ReplicaRequest{})
		copied, _ := replicas[name].load(t)
		if _, ok := copied.Tenant(name); !ok {
			t.Errorf("the replica of tenant %s contains %v", name, copied.Tenants())
		}
	}
	together.Commands = nil
	for name := range replicas {
		together.Commands = append(together.Commands, store.Command{Kind: store.KindWrite, Tenant: name, Updates: updates(t, Delete, "doc:"+name+"#viewer@user:ann")})
	}
	data.Apply(3, together.Append(nil))
	for name, c := range replicas {
		part := c.next(t, isChange)
		if e, err := store.DecodeEntry(part.Changes.Revisions[0].Entry); err != nil || e.Commands[0].Tenant != name {
			t.Errorf("the changes of tenant %s: %+v, %v", name, e, err)
		}
	}
}

func TestReplica_NeverSendsASnapshotWithoutItsChanges(t *testing.T) {
	w := newWorld(t)
	w.openReplica(ReplicaRequest{}).load(t)
	w.touch("doc:a#viewer@user:ann")
	if _, err := w.cluster.Propose(t.Context(), store.Command{Kind: store.KindHorizon, Horizon: w.cluster.Store().Revision()}); err != nil {
		t.Fatal(err)
	}
	c := w.openReplica(ReplicaRequest{})
	c.load(t)
	c.Ping(t.Context(), 1)
	c.next(t, func(p ReplicaPart) bool { return p.Ping == 1 })
}

// Clients switch to another server if they get no message for a few seconds. A snapshot that selects few
// tuples of a very large tenant may produce no data for longer than that.
func TestReplicaSnapshot_DoesNotKeepClientsWaiting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &replicaSnapshot{}
		if part, isLast, err := s.read(t.Context()); part != nil || isLast || err != nil {
			t.Errorf("%q, %t, %v", part, isLast, err)
		}
	})
}

type writerTo func(w io.Writer) (int64, error)

func (f writerTo) WriteTo(w io.Writer) (int64, error) { return f(w) }

func TestReplica_StalledClientsLeaveSlotsForOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := newReplicas()
		for i, c := range []struct {
			tenant string
			want   bool
		}{{"shop", true}, {"shop", true}, {"shop", false}, {"outlet", true}, {"outlet", false}, {"bank", true}, {"late", false}} {
			if got, err := all.acquireSlot(t.Context(), &ReplicaStream{tenant: &Tenant{name: tenantName{stored: c.tenant}}}); got != c.want || err != nil {
				t.Errorf("replica %d, of %s: got %v and %v, want %v", i, c.tenant, got, err, c.want)
			}
		}
	})
}

// The cluster is restored while a snapshot is sent. The replica must not resume as if it had the
// restored data.
func TestReplica_DoesNotResumeAfterARestore(t *testing.T) {
	w := newWorld(t)
	data := func(commands ...store.Command) *store.Store {
		s := store.New(store.Options{})
		for i, c := range append([]store.Command{{Kind: store.KindInit, ClusterID: "c", Tenant: DefaultTenant}}, commands...) {
			s.Apply(uint64(i+1), (&store.Entry{Commands: []store.Command{c}}).Append(nil))
		}
		return s
	}
	node := &storeNode{w.cluster, data()}
	w.Service = New(node, w.checker, Options{})
	c := w.openReplica(ReplicaRequest{})
	if err := c.beginSnapshot(t.Context()); err != nil {
		t.Fatal(err)
	}
	node.data = data(store.Command{Kind: store.KindIncarnation, NewIncarnation: 2})
	_, last := c.load(t)
	if _, err := w.OpenReplica(t.Context(), ann, w.name, ReplicaRequest{StartToken: last.Token}); !hasReason(err, "CLUSTER_RESTORED") {
		t.Errorf("resumed: %v", err)
	}
}

// A stream that is open while the cluster is restored must end before it sends any change of the restored data.
func TestReplica_EndsWithARestore(t *testing.T) {
	w := newWorld(t)
	data := store.New(store.Options{})
	apply := func(rev uint64, c store.Command) {
		data.Apply(rev, (&store.Entry{Commands: []store.Command{c}}).Append(nil))
	}
	apply(1, store.Command{Kind: store.KindInit, ClusterID: "c", Tenant: DefaultTenant})
	w.Service = New(&storeNode{w.cluster, data}, w.checker, Options{})
	c := w.openReplica(ReplicaRequest{})
	c.load(t)
	apply(2, store.Command{Kind: store.KindIncarnation, NewIncarnation: 2})
	for {
		_, err := c.Next(t.Context())
		if err != nil {
			if reason := reasonOf(t, err); reason != "CLUSTER_RESTORED" {
				t.Error(err)
			}
			return
		}
		if c.sentRevision > 1 {
			t.Fatalf("the replica continues at revision %d", c.sentRevision)
		}
	}
}

// A client estimates the node's time by adding the time since its ping. The response may be delayed by a long
// snapshot. If it carried the time at which it was sent, the client's clock would be ahead, and a ban with an
// expiry would end early.
func TestReplica_ReportsTheTimeOfThePing(t *testing.T) {
	w := newWorld(t)
	now := time.Now().Add(time.Hour).UnixNano()
	w.Service = New(w.cluster, w.checker, Options{Now: func() int64 { return now }})
	c := w.openReplica(ReplicaRequest{})
	pingedAt := now
	c.Ping(t.Context(), 1)
	now += int64(time.Minute) // the snapshot takes a minute
	c.load(t)
	if part := c.next(t, func(p ReplicaPart) bool { return p.Ping == 1 }); part.Time != pingedAt {
		t.Errorf("the time is %v later", time.Duration(part.Time-pingedAt))
	}
}

func TestReplicaSnapshot_TheWriterWaitsForItsReader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var written atomic.Int64
		s := startSnapshot(writerTo(func(w io.Writer) (_ int64, err error) {
			for err == nil {
				_, err = w.Write(bytes.Repeat([]byte{byte(written.Add(1))}, snapshotPartBytes))
			}
			return 0, err
		}))
		// The test ends only if the writer does.
		defer close(s.abandoned)
		for i := range int64(4 * snapshotWindow) {
			part, isLast, err := s.read(t.Context())
			if err != nil || len(part) == 0 || part[0] != byte(i+1) || isLast {
				t.Fatalf("part %d: got %d bytes, last %v and %v", i, len(part), isLast, err)
			}
			synctest.Wait()
			if ahead := written.Load() - i; ahead > snapshotWindow+3 {
				t.Fatalf("after part %d: the writer is %d parts ahead, want about %d", i, ahead, snapshotWindow)
			}
		}
	})
}

func TestReplicaSnapshot_AFailedOneHasNoLastPart(t *testing.T) {
	s := startSnapshot(writerTo(func(w io.Writer) (int64, error) {
		_, err := w.Write([]byte("begin"))
		return 0, errors.Join(err, io.ErrUnexpectedEOF)
	}))
	if part, isLast, err := s.read(t.Context()); part != nil || isLast || err == nil {
		t.Errorf("got %q, last %v and %v, want only an error", part, isLast, err)
	}
}

func TestReplica_LoadsALargeSnapshot(t *testing.T) {
	const tuples = 2000
	w := newWorld(t)
	// Random IDs cannot be compressed, so the snapshot has more parts than snapshotWindow.
	random := rand.NewChaCha8([32]byte{})
	for range 2 {
		var texts []string
		for range tuples / 2 {
			id := make([]byte, 750)
			_, _ = random.Read(id) // never fails
			texts = append(texts, "doc:"+base64.RawURLEncoding.EncodeToString(id)+"#viewer@user:ann")
		}
		w.touch(texts...)
	}
	for range 2 {
		copied, _ := w.openReplica(ReplicaRequest{}).load(t)
		if n, _, err := copied.CountTuples(DefaultTenant, 0, nil); n != tuples || err != nil {
			t.Errorf("got %d tuples and %v, want %d", n, err, tuples)
		}
	}
}
