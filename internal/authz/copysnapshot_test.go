package authz

import (
	"context"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/pemba-authz/pemba/store"
)

// A storeNode is a node with other data.
type storeNode struct {
	Node
	data *store.Store
}

func (n *storeNode) Store() *store.Store                { return n.data }
func (n *storeNode) Wait(context.Context, uint64) error { return nil }

// Tenants that are created concurrently may have the same incarnation, and schemas of the same
// revision. Their snapshots must not be mixed up.
func TestCopy_NeverSendsAnotherTenant(t *testing.T) {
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
	w.Service = New(&storeNode{w.node, data}, w.checker, Options{})
	copies := map[string]*Copy{}
	for _, name := range []string{"a", "b"} {
		copies[name] = w.startCopy(CopyRequest{Tenant: name})
		copied, _ := copies[name].load(t)
		if _, ok := copied.Tenant(name); !ok {
			t.Errorf("the copy of tenant %s contains %v", name, copied.Tenants())
		}
	}
	together.Commands = nil
	for name := range copies {
		together.Commands = append(together.Commands, store.Command{Kind: store.KindWrite, Tenant: name, Updates: updates(t, Delete, "doc:"+name+"#viewer@user:ann")})
	}
	data.Apply(3, together.Append(nil))
	for name, c := range copies {
		part := c.next(t, isChange)
		if e, err := store.DecodeEntry(part.Changes.Revisions[0].Entry); err != nil || e.Commands[0].Tenant != name {
			t.Errorf("the changes of tenant %s: %+v, %v", name, e, err)
		}
	}
}

func TestCopy_NeverSendsASnapshotWithoutItsChanges(t *testing.T) {
	w := newWorld(t)
	w.startCopy(CopyRequest{}).load(t)
	w.touch("doc:a#viewer@user:ann")
	if _, err := w.node.Propose(t.Context(), store.Command{Kind: store.KindHorizon, Horizon: w.node.Store().Revision()}); err != nil {
		t.Fatal(err)
	}
	c := w.startCopy(CopyRequest{})
	c.load(t)
	c.Ping(1)
	c.next(t, func(p CopyPart) bool { return p.Ping == 1 })
}

// Clients try another server if there is no message for a few seconds. A snapshot of few tuples
// of a very large tenant has no data for a longer time.
func TestCopySnapshot_DoesNotKeepClientsWaiting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &copySnapshot{readers: 1, grown: make(chan struct{})}
		if part, isLast, err := s.read(t.Context(), 0); part != nil || isLast || err != nil {
			t.Errorf("%q, %t, %v", part, isLast, err)
		}
	})
}

type writerTo func(w io.Writer) (int64, error)

func (f writerTo) WriteTo(w io.Writer) (int64, error) { return f(w) }

// A busy node takes minutes to write a snapshot of a large tenant. Otherwise, every few clients would
// get a new one.
func TestCopySnapshot_IsSharedAfterItIsComplete(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &copySnapshot{readers: 1, grown: make(chan struct{})}
		c := copies{recent: []*copySnapshot{s}}
		c.write(s, writerTo(func(io.Writer) (int64, error) {
			<-time.After(2 * snapshotShare)
			return 0, nil
		}))
		kept := func() int {
			c.mu.Lock()
			defer c.mu.Unlock()
			return len(c.recent)
		}
		<-time.After(snapshotShare / 2)
		if kept() == 0 {
			t.Error("it is not shared")
		}
		<-time.After(snapshotShare)
		if kept() != 0 {
			t.Error("its memory is never freed")
		}
	})
}

// A client that reads slowly must not keep others from their snapshots for ever.
func TestCopy_CutsOffSlowReadersWhileOthersWait(t *testing.T) {
	w := newWorld(t)
	slow := func() error {
		t.Helper()
		c := w.startCopy(CopyRequest{})
		w.copies.sending <- struct{}{}
		if err := c.begin(t.Context()); err != nil {
			t.Fatal(err)
		}
		c.given = time.Now().Add(-time.Minute)
		_, err := c.Next(t.Context())
		return err
	}
	if err := slow(); err != nil {
		t.Errorf("alone: %v", err)
	}
	w.copies.waiting.Add(1)
	if err := slow(); reasonOf(t, err) != "SLOW_READER" {
		t.Errorf("while another one waits: %v", err)
	}
}

// The cluster is restored while a snapshot is sent. The copy must not resume as if it had the
// restored data.
func TestCopy_DoesNotResumeAfterARestore(t *testing.T) {
	w := newWorld(t)
	data := func(commands ...store.Command) *store.Store {
		s := store.New(store.Options{})
		for i, c := range append([]store.Command{{Kind: store.KindInit, ClusterID: "c", Tenant: DefaultTenant}}, commands...) {
			s.Apply(uint64(i+1), (&store.Entry{Commands: []store.Command{c}}).Append(nil))
		}
		return s
	}
	node := &storeNode{w.node, data()}
	w.Service = New(node, w.checker, Options{})
	c := w.startCopy(CopyRequest{})
	w.copies.sending <- struct{}{}
	if err := c.begin(t.Context()); err != nil {
		t.Fatal(err)
	}
	node.data = data(store.Command{Kind: store.KindIncarnation, NewIncarnation: 2})
	_, last := c.load(t)
	if _, err := w.Copy(t.Context(), ann, CopyRequest{From: last.Token}); err == nil || err.(*Error).Reason != "OLD_INCARNATION" {
		t.Errorf("resumed: %v", err)
	}
}

// A copy that is open while the cluster is restored must end before it has changes of the restored data.
func TestCopy_EndsWithARestore(t *testing.T) {
	w := newWorld(t)
	data := store.New(store.Options{})
	apply := func(rev uint64, c store.Command) {
		data.Apply(rev, (&store.Entry{Commands: []store.Command{c}}).Append(nil))
	}
	apply(1, store.Command{Kind: store.KindInit, ClusterID: "c", Tenant: DefaultTenant})
	w.Service = New(&storeNode{w.node, data}, w.checker, Options{})
	c := w.startCopy(CopyRequest{})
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
		if c.at > 1 {
			t.Fatalf("the copy continues at revision %d", c.at)
		}
	}
}

// A client adds the time since its ping to the node's time. With the time of the answer, which may
// have waited for a long snapshot, its clock would be ahead, and a ban that expires would end early.
func TestCopy_TellsTheTimeOfThePing(t *testing.T) {
	w := newWorld(t)
	now := time.Now().Add(time.Hour).UnixNano()
	w.Service = New(w.node, w.checker, Options{Now: func() int64 { return now }})
	c := w.startCopy(CopyRequest{})
	asked := now
	c.Ping(1)
	now += int64(time.Minute) // the snapshot takes a minute
	c.load(t)
	if part := c.next(t, func(p CopyPart) bool { return p.Ping == 1 }); part.Time != asked {
		t.Errorf("the time is %v later", time.Duration(part.Time-asked))
	}
}
