package authz

import (
	"bytes"
	"slices"
	"testing"

	"github.com/pemba-authz/pemba/proto/consistencytoken"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/test/harness"
)

// beginTerm does what package pglog does after a start of the database. The old term ends with the revision of last.
func (w *world) beginTerm(last string) {
	w.t.Helper()
	p := harness.Must(consistencytoken.Parse(last))
	if p.Incarnation == 1 {
		harness.Must(w.own.propose(w.t.Context(), store.Command{Kind: store.KindCreateTenant, Tenant: store.SystemTenant}))
	}
	end := store.EndTerm(store.Predecessor{Cluster: p.Cluster, Incarnation: p.Incarnation, Revision: p.Revision})
	for _, c := range []store.Command{
		{Kind: store.KindIncarnation, NewIncarnation: p.Incarnation + 1000},
		{Kind: store.KindWrite, Tenant: store.SystemTenant, Records: []store.RecordUpdate{end}},
	} {
		harness.Must(w.own.propose(w.t.Context(), c))
	}
}

// nextRevisionOf returns the token that a lost write after token would have had.
func nextRevisionOf(token string) string {
	p := harness.Must(consistencytoken.Parse(token))
	p.Revision++
	return p.String()
}

func TestTerm_TokensAreValidUpToItsLastRevision(t *testing.T) {
	w := newWorld(t)
	kept := w.touch("doc:a#viewer@user:ann")
	p := harness.Must(w.open().page(t.Context(), Consistency{}, "", [16]byte{}))
	w.beginTerm(kept)
	w.touch("doc:b#viewer@user:ann")
	harness.Must(w.open().page(t.Context(), Consistency{}, p.cursor(nil), [16]byte{}))
	for name, use := range map[string]func(token string) error{
		"at least": func(token string) error {
			_, err := w.open().view(t.Context(), Consistency{Mode: AtLeast, Token: token})
			return err
		},
		"exactly": func(token string) error {
			_, err := w.open().view(t.Context(), Consistency{Mode: Exactly, Token: token})
			return err
		},
		"watch": func(token string) error {
			_, err := w.Watch(t.Context(), w.name, WatchRequest{StartToken: token})
			return err
		},
		"changes": func(token string) error {
			_, err := w.changes(t.Context(), ChangesRequest{StartToken: token})
			return err
		},
		"precondition": func(token string) error {
			_, err := w.open().Write(t.Context(), ann, WriteRequest{
				Updates: updates(t, Touch, "doc:c#viewer@user:ann"), Preconditions: []Precondition{{Kind: SchemaUnchanged, Since: token}},
			})
			return err
		},
	} {
		if err := use(kept); err != nil {
			t.Errorf("%s: the token of a surviving write returned %v", name, err)
		}
		if err := use(nextRevisionOf(kept)); !hasReason(err, "CLUSTER_RESTORED") {
			t.Errorf("%s: the token of a lost write returned %v, want CLUSTER_RESTORED", name, err)
		}
	}
}

func TestTerm_RequestsAndWatchesContinue(t *testing.T) {
	w := newWorld(t).withOwnLog()
	last := w.touch("doc:a#viewer@user:ann")
	running, watch := w.open(), w.watch(WatchRequest{})
	w.beginTerm(last)
	// The token of a watch without changes must also be one from which it can resume.
	changes(t, watch)
	resumed := w.watch(WatchRequest{StartToken: watch.Token()})
	harness.Must(running.Write(t.Context(), ann, WriteRequest{Updates: updates(t, Touch, "doc:b#viewer@user:ann")}))
	for _, each := range []*Watch{watch, resumed} {
		if got := changes(t, each); !slices.Equal(got, []string{"+doc:b#viewer@user:ann"}) {
			t.Errorf("the watch reports %q, want the write of the new term", got)
		}
		w.watch(WatchRequest{StartToken: each.Token()})
	}
}

// A replica that merely applied the changes of the new term would accept the tokens of lost writes.
func TestTerm_ReplicasLearnWhereItHasEnded(t *testing.T) {
	w := newWorld(t)
	kept := w.touch("doc:a#viewer@user:ann")
	running, stopped := w.openReplica(ReplicaRequest{}), w.openReplica(ReplicaRequest{})
	runningData, _ := running.load(t)
	resumedData, resumeAt := stopped.load(t)
	follow := func(stream *ReplicaStream, data *store.Store, until string) {
		for token := ""; token != until; {
			part := stream.next(t, func(p ReplicaPart) bool { return isChange(p) || p.First })
			if part.First {
				t.Fatal("a new term has caused a snapshot")
			}
			apply(t, data, part)
			token = part.Changes.Token
		}
	}
	w.beginTerm(kept)
	second := w.touch("doc:b#viewer@user:ann")
	// Unlike pglog, beginTerm takes several entries. A feed that lagged could read the first term between them.
	follow(running, runningData, second)
	w.beginTerm(second)
	newest := w.touch("doc:c#viewer@user:ann")
	follow(running, runningData, newest)
	follow(w.openReplica(ReplicaRequest{StartToken: resumeAt.Token}), resumedData, newest)
	newData, _ := w.openReplica(ReplicaRequest{}).load(t)
	for name, data := range map[string]*store.Store{"running": runningData, "resumed": resumedData, "new": newData} {
		for _, token := range []string{kept, second, newest} {
			p := harness.Must(consistencytoken.Parse(token))
			if !data.Contains(p.Cluster, p.Incarnation, p.Revision) || data.Contains(p.Cluster, p.Incarnation, p.Revision+1) {
				t.Errorf("the %s replica does not accept exactly the tokens up to %+v", name, p)
			}
		}
	}
}

// A node's data may be rewound to an earlier revision of the same term. Watches that have read the lost
// revisions must end.
func TestTerm_RewindEndsWatches(t *testing.T) {
	w := newWorld(t)
	data := w.cluster.Store()
	clone := func() *store.Store {
		var snapshot bytes.Buffer
		harness.Must(data.Capture().WriteTo(&snapshot))
		s := store.New(store.Options{Symbols: data.Symbols()})
		harness.NoError(t, s.Restore(&snapshot))
		return s
	}
	before := clone()
	w.touch("doc:a#viewer@user:ann")
	watch, local := w.watch(WatchRequest{}), clone()
	watch.tenant.log.Source = &otherLog{w.cluster, local}
	if local.Adopt(clone()) || watch.checkHistory() != nil {
		t.Error("loading the same data again has ended the watch")
	}
	if !local.Adopt(before) || !hasReason(watch.checkHistory(), "CLUSTER_RESTORED") {
		t.Error("the watch continues on data that lacks a revision which it has read")
	}
}
