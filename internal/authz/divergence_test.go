package authz

import (
	"context"
	"fmt"
	"io"
	"testing"
	"time"
	"unsafe"

	"github.com/pemba-authz/pemba/cluster/member"
	"github.com/pemba-authz/pemba/internal/audit"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// damageAndRepair flips a bit in a name of the store's symbols, and waits until the node has noticed
// that, replaced its data, and recorded the divergence.
func (w *world) damageAndRepair(name string) {
	w.t.Helper()
	data := w.cluster.Store()
	*unsafe.StringData(data.Symbols().Name(data.Symbols().Lookup(name))) ^= 1
	// A small table can still find the name by chance, but not this tenant's object.
	v, err := data.View(DefaultTenant, 0)
	if err != nil {
		w.t.Fatal(err)
	}
	_, id := v.ObjectName(1)
	*unsafe.StringData(id) ^= 1
	if _, err := w.Nodes(w.t.Context(), true); err != nil || data.Discards() == 0 {
		w.t.Fatalf("got %d discards and the error %v, want the data to be discarded", data.Discards(), err)
	}
	for lastDivergence(data) == 0 {
		select {
		case <-time.After(time.Millisecond):
		case <-w.t.Context().Done():
			w.t.Fatal("got no record of the divergence, want one")
		}
	}
}

func TestDivergence_DropsCompiledSchemas(t *testing.T) {
	w := newWorld(t)
	w.touch("doc:report#viewer@user:eve", "doc:report#banned@user:eve", "doc:report#viewer@user:ann")
	eve, ann := ask("doc:report", "view", "user:eve"), ask("doc:report", "view", "user:ann")
	want := w.decide(eve) + " " + w.decide(ann)
	w.damageAndRepair("banned")
	if got := w.decide(eve) + " " + w.decide(ann); got != want {
		t.Errorf("got the decisions %q after the repair, want %q", got, want)
	}
}

func TestDivergence_RestartsReplicas(t *testing.T) {
	w := newWorld(t)
	w.touch("doc:report#viewer@user:eve")
	connected := w.openReplica(ReplicaRequest{})
	_, last := connected.load(t)
	w.damageAndRepair("viewer")
	resumed := w.openReplica(ReplicaRequest{From: last.Token})
	if part := resumed.next(t, func(p ReplicaPart) bool { return p.First || p.Changes != nil }); !part.First {
		t.Fatalf("got the message %+v, want a new snapshot", part)
	}
	if got, want := resumed.snapshot, lastDivergence(w.cluster.Store()); got != nil && got.revision < want || got == nil && resumed.sentRevision < want {
		t.Errorf("got the snapshot from before the divergence at revision %d, want a new one", want)
	}
}

func TestDivergence_EndsExports(t *testing.T) {
	w := newWorld(t)
	texts := make([]string, store.MaxUpdates)
	for i := range texts {
		texts[i] = fmt.Sprintf("doc:report%d#viewer@user:eve", i)
	}
	w.touch(texts...)
	export, err := w.Export(t.Context(), ann, ReadRequest{})
	if err != nil {
		t.Fatal(err)
	}
	err = export.Each(t.Context(), func(tuple.Tuple) bool {
		if w.cluster.Store().Discards() == 0 {
			w.damageAndRepair("viewer")
		}
		return true
	})
	if err == nil || reasonOf(t, err) != "NOT_READY" {
		t.Errorf("got the error %v, want NOT_READY", err)
	}
}

func TestDivergence_EndsBackups(t *testing.T) {
	w := newWorld(t)
	w.touch("doc:report#viewer@user:eve")
	b, err := w.Backup(t.Context(), ann)
	if err != nil {
		t.Fatal(err)
	}
	w.damageAndRepair("viewer")
	_, err = b.Data.WriteTo(io.Discard)
	if err == nil || reasonOf(t, b.WriteError(err)) != "NOT_READY" {
		t.Errorf("got the error %v, want NOT_READY", err)
	}
}

// An isolatedNode is a node that has diverged, and cannot replace its data yet.
type isolatedNode struct{ Node }

func (isolatedNode) ReadIndex(context.Context) (uint64, error) { return 0, member.ErrDiverged }

func (isolatedNode) Audit(context.Context, audit.Query) (*audit.Page, error) {
	return nil, member.ErrDiverged
}

func TestDivergence_SendsOperatorsToAnotherNode(t *testing.T) {
	w := newWorld(t)
	s := New(isolatedNode{w.cluster}, w.checker, Options{})
	_, auditErr := s.Audit(t.Context(), audit.Query{})
	_, resetErr := s.PlanTimeReset(t.Context())
	if reasonOf(t, auditErr) != "NOT_READY" || reasonOf(t, resetErr) != "NOT_READY" {
		t.Errorf("got the errors %v and %v, want NOT_READY", auditErr, resetErr)
	}
}
