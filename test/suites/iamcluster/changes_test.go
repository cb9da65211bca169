package iamcluster

import (
	"fmt"
	"path/filepath"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/cluster"
	"github.com/pemba-authz/pemba/test/testnode"
	"github.com/pemba-authz/pemba/tuple"
)

// A consumer maintains a copy of an OpenFGA store's tuples by applying its change feed.
type consumer struct {
	token  string
	tuples map[tuple.Key]bool
}

// apply fails the test if a change repeats an earlier one, or follows one that was missed.
func (c *consumer) apply(t *testing.T, changed tuple.Tuple, isDeleted bool) {
	if c.tuples[changed.Key()] != isDeleted {
		t.Fatalf("got a change of %s with deleted=%t, want the opposite", changed, isDeleted)
	}
	if isDeleted {
		delete(c.tuples, changed.Key())
	} else {
		c.tuples[changed.Key()] = true
	}
}

// resumers has a function for each way to bring a consumer up to date.
var resumers = map[string]func(t *testing.T, m *member, store string, c *consumer) error{
	"Watch": func(t *testing.T, m *member, store string, c *consumer) error {
		watch, err := m.engine.Watch(t.Context(), store, authz.WatchRequest{StartToken: c.token})
		if err != nil {
			return err
		}
		for {
			r, err := watch.Next(t.Context(), time.Second)
			if err != nil || len(r.Tuples) == 0 {
				return err
			}
			for _, change := range r.Tuples {
				c.apply(t, change.Tuple, change.Deleted)
			}
			c.token = r.Token
		}
	},
	"ReadChanges": func(t *testing.T, m *member, store string, c *consumer) error {
		return testnode.Tenant(t, m.engine, store).ReadChanges(t.Context(), authz.ChangesRequest{StartToken: c.token}, func(part authz.Changes) error {
			for _, d := range part.Tuples {
				if d.Before != nil {
					c.apply(t, *d.Before, true)
				}
				if d.After != nil {
					c.apply(t, *d.After, false)
				}
			}
			c.token = part.Token
			return nil
		})
	},
	"OpenFGA": func(t *testing.T, m *member, store string, c *consumer) error {
		for {
			changes, next, err := testnode.OpenFGAStore(t, m.engine, store).ReadChanges(t.Context(), authz.OpenFGAChangesRequest{Token: c.token, Limit: 7})
			if err != nil || next == c.token {
				return err
			}
			for _, change := range changes {
				c.apply(t, change.Tuple, change.Deleted)
			}
			c.token = next
		}
	},
}

// The consumers stop reading. Meanwhile, their tokens fall behind the history horizon, one node misses the
// writes and installs a snapshot, and the leader stops. The consumers must then be able to resume on each
// remaining node.
func TestConsumer_PausesAcrossHorizonSnapshotAndElection(t *testing.T) {
	if testing.Short() {
		t.Skip("simulates a cluster through many changes")
	}

	dir := t.TempDir()
	configure := func(c *cluster.Config) {
		c.AuditDir, c.HistoryRetention, c.TrailingBytes = filepath.Join(dir, c.NodeID), 10*time.Second, 1
	}
	withClusterOf(t, configure, func(t *testing.T, w *fixture) {
		check := func(_ any, err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}

		by, leader, absent := authz.Caller{Name: "app"}, w.leader(), w.follower()
		store, err := leader.engine.OpenFGAStores().Create(t.Context(), by, "shop")
		check(nil, err)
		const model = "definition user {}\ndefinition doc { relation viewer: user }"
		check(testnode.OpenFGAStore(t, leader.engine, store.ID).WriteModel(t.Context(), by, authz.Model{Original: []byte(model), Schema: model}))
		read, err := testnode.Tenant(t, leader.engine, store.ID).Schemas().Read(t.Context(), latest)
		check(nil, err)
		first := read.Token

		// Each step writes two tuples and deletes an earlier one.
		key := func(n int) tuple.Tuple {
			return tuple.Tuple{Object: tuple.Object{Type: "doc", ID: fmt.Sprint(n)}, Relation: "viewer", Subject: tuple.Subject{Type: "user", ID: "ann"}}
		}
		step := 0
		write := func(steps int) {
			for end := step + steps; step < end; step++ {
				r := authz.OpenFGAWriteRequest{Writes: []tuple.Tuple{key(2*step + 1), key(2*step + 2)}, Deletes: []tuple.Key{key(step).Key()}, IgnoreMissing: true}
				check(testnode.OpenFGAStore(t, w.leader().engine, store.ID).Write(w.requestContext(), by, r))
			}
		}
		write(5)

		paused := map[string][]*consumer{}
		for name, resume := range resumers {
			for range len(ids) - 1 {
				c := &consumer{token: first, tuples: map[tuple.Key]bool{}}
				if name == "OpenFGA" {
					c.token = ""
				}
				check(nil, resume(t, leader, store.ID, c))
				paused[name] = append(paused[name], c)
			}
		}

		w.lab.Cut(absent.id)
		write(150)
		missed := leader.node.Store().Revision()
		w.eventually("the horizon passes the writes", func() bool { return leader.node.Store().Horizon() >= missed })

		for _, m := range w.nodes {
			if m != absent {
				check(nil, m.node.Snapshot())
			}
		}
		if w.lab.HasSnapshot(absent.id) {
			t.Fatal("got a snapshot on the node that is cut off, want none yet")
		}

		w.lab.Reconnect(absent.id)
		w.eventually("a snapshot is installed", func() bool { return w.lab.HasSnapshot(absent.id) && absent.node.Store().Revision() >= missed })

		w.kill(w.leader().id)
		w.ready()
		write(5)
		w.agree()

		want := map[tuple.Key]bool{}
		view, err := w.leader().node.Store().View(store.ID, 0)
		check(nil, err)
		for stored := range view.Tuples(tuple.Filter{}) {
			want[stored.Key()] = true
		}

		for name, resume := range resumers {
			for _, m := range w.nodes {
				c := paused[name][0]
				paused[name] = paused[name][1:]
				w.eventually(m.id+" has filled its audit trail", func() bool { return m.node.Status().AuditGaps == 0 })
				check(nil, resume(t, m, store.ID, c))
				if diff := cmp.Diff(want, c.tuples); diff != "" || len(want) != step+1 {
					t.Errorf("%s on %s, %d tuples (-store +consumer): %s", name, m.id, len(want), diff)
				}
			}
		}
	})
}
