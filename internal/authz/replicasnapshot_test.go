package authz

import (
	"bytes"
	"context"
	"encoding/base64"
	"io"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/pemba-authz/pemba/internal/work"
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
		replicas[name] = w.openReplica(ReplicaRequest{Tenant: name})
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
		s := &replicaSnapshot{changed: make(chan struct{})}
		if part, isLast, err := s.read(t.Context(), 0); part != nil || isLast || err != nil {
			t.Errorf("%q, %t, %v", part, isLast, err)
		}
	})
}

type writerTo func(w io.Writer) (int64, error)

func (f writerTo) WriteTo(w io.Writer) (int64, error) { return f(w) }

// A busy node takes minutes to write the snapshot of a large tenant. If its time to live counted from
// the start, the node would write a new snapshot for every few clients.
func TestReplicaSnapshot_IsSharedAfterItIsComplete(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &replicaSnapshot{changed: make(chan struct{})}
		c := replicas{recent: []*replicaSnapshot{s}}
		c.write(s, writerTo(func(io.Writer) (int64, error) {
			<-time.After(2 * snapshotTTL)
			return 0, nil
		}))
		kept := func() int {
			c.mu.Lock()
			defer c.mu.Unlock()
			return len(c.recent)
		}
		<-time.After(snapshotTTL / 2)
		if kept() == 0 {
			t.Error("it is not shared")
		}
		<-time.After(snapshotTTL)
		if kept() != 0 {
			t.Error("its memory is never freed")
		}
	})
}

func TestReplica_StalledClientsLeaveSlotsForOthers(t *testing.T) {
	var all replicas
	for i, c := range []struct {
		caller, tenant string
		want           bool
	}{
		{"mallory", "shop", true}, {"mallory", "shop", true}, {"eve", "shop", false},
		{"mallory", "outlet", true}, {"mallory", "third", false},
		{"ops", "bank", true}, {"late", "other", false},
	} {
		if got, _ := all.trySlot(&ReplicaStream{owner: work.Tenant(c.caller), tenant: c.tenant}); got != c.want {
			t.Errorf("replica %d: %+v", i, c)
		}
	}
}

func TestReplica_SnapshotCountsAsReads(t *testing.T) {
	w := newWorld(t)
	w.touch("doc:a#viewer@user:ann", "doc:b#viewer@user:ann")
	var usage Usage
	for c, isFirst := w.openReplica(ReplicaRequest{}), false; !isFirst; {
		part, err := c.Next(WithUsage(t.Context(), &usage))
		if err != nil {
			t.Fatal(err)
		}
		isFirst = part.First
	}
	if usage.Reads() != 2 {
		t.Errorf("%d reads, want 2", usage.Reads())
	}
}

// A client that reads slowly must not keep the others waiting for their snapshots forever.
func TestReplica_CutsOffSlowReadersWhileOthersWait(t *testing.T) {
	w := newWorld(t)
	slow := func() error {
		t.Helper()
		c := w.openReplica(ReplicaRequest{})
		if err := c.beginSnapshot(t.Context()); err != nil {
			t.Fatal(err)
		}
		c.lastPartAt = time.Now().Add(-time.Minute)
		_, err := c.Next(t.Context())
		return err
	}
	if err := slow(); err != nil {
		t.Errorf("alone: %v", err)
	}
	w.replicas.waiting.Add(1)
	if err := slow(); reasonOf(t, err) != "SLOW_READER" {
		t.Errorf("while another one waits: %v", err)
	}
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
	if _, err := w.OpenReplica(t.Context(), ann, ReplicaRequest{From: last.Token}); err == nil || asError(t, err).Reason != "OLD_INCARNATION" {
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
			if reason := reasonOf(t, err); reason != "OLD_INCARNATION" {
				t.Error(err)
			}
			return
		}
		if c.sentRevision > 1 {
			t.Fatalf("the replica continues at revision %d", c.sentRevision)
		}
	}
}

// A client estimates the node's time by adding the time since its ping. The answer may be delayed by a
// long snapshot. If it carried the time at which it was sent, the client's clock would be ahead, and a
// ban with an expiry would end early.
func TestReplica_ReportsTheTimeOfThePing(t *testing.T) {
	w := newWorld(t)
	now := time.Now().Add(time.Hour).UnixNano()
	w.Service = New(w.cluster, w.checker, Options{Now: func() int64 { return now }})
	c := w.openReplica(ReplicaRequest{})
	asked := now
	c.Ping(t.Context(), 1)
	now += int64(time.Minute) // the snapshot takes a minute
	c.load(t)
	if part := c.next(t, func(p ReplicaPart) bool { return p.Ping == 1 }); part.Time != asked {
		t.Errorf("the time is %v later", time.Duration(part.Time-asked))
	}
}

func TestReplicaSnapshot_AnOversizedOneIsOnlyPassedThrough(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const parts = 4 * snapshotWindow
		fast, slow := new(ReplicaStream), new(ReplicaStream)
		s := &replicaSnapshot{readers: map[*ReplicaStream]int{fast: 0, slow: 0}, changed: make(chan struct{})}
		s.maxBytes = func() int64 { return 3 * snapshotPartBytes }
		go func() {
			var err error
			for i := 0; i < parts && err == nil; i++ {
				_, err = s.Write(bytes.Repeat([]byte{byte(i)}, snapshotPartBytes))
			}
			s.end(err)
		}()
		for i := range parts {
			for _, reader := range []*ReplicaStream{fast, slow} {
				if reader == slow && i > parts/2 {
					s.leave(slow)
					continue
				}
				part, isLast, err := s.read(t.Context(), i)
				if err != nil || len(part) == 0 || part[0] != byte(i) || isLast != (i == parts-1) {
					t.Fatalf("part %d: got %d bytes, last %v and %v", i, len(part), isLast, err)
				}
				s.advance(reader, i+1)
			}
			synctest.Wait()
			s.mu.Lock()
			kept := len(slices.DeleteFunc(slices.Clone(s.parts), func(part []byte) bool { return part == nil }))
			s.mu.Unlock()
			if kept > snapshotWindow || s.join(new(ReplicaStream)) {
				t.Fatalf("after part %d: got %d parts in memory, want at most %d and no new reader", i, kept, snapshotWindow)
			}
		}
	})
}

func TestReplica_LoadsAnOversizedSnapshot(t *testing.T) {
	const tuples = 2000
	w := newWorld(t)
	w.scheduler.Memory.Size = 1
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
