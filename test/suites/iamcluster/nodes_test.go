package iamcluster

import (
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/cluster"
	"github.com/pemba-authz/pemba/iam"
	"github.com/pemba-authz/pemba/test/testnode"
	"github.com/pemba-authz/pemba/tuple"
)

func asError(err error, e **authz.Error) bool { return errors.As(err, e) }

func atLeast(token string) authz.Consistency {
	return authz.Consistency{Mode: authz.AtLeast, Token: token}
}

var latest = authz.Consistency{Mode: authz.Latest}

func TestToken_IsValidOnAllNodes(t *testing.T) {
	withCluster(t, func(t *testing.T, w *fixture) {
		for _, from := range ids {
			r := w.newAccount(w.nodes[from], "robot-"+from)
			for _, at := range ids {
				for _, c := range []authz.Consistency{atLeast(r.seen), latest} {
					if got := w.authorize(w.nodes[at], r, c); got != "allowed" {
						t.Errorf("a token of %s on %s, mode %d: got %s, want allowed", from, at, c.Mode, got)
					}
				}
			}
		}
	})
}

// revocations holds the different ways to revoke a service account's access. Each function returns a
// consistency token for the change, and the result that fixture.authorize should return afterward.
var revocations = map[string]func(w *fixture, m *member, r *serviceAccount) (seen string, reported string){
	"token revoked": func(w *fixture, m *member, r *serviceAccount) (string, string) {
		call := &iam.Call{}
		if _, err := m.RevokeToken(w.requestContext(), call, r.token); err != nil {
			w.t.Fatal(err)
		}
		return call.Seen, "IAM_TOKEN_REVOKED/iam_token"
	},
	"binding revoked": func(w *fixture, m *member, r *serviceAccount) (string, string) {
		op := w.done(m.UpdateBindings(w.requestContext(), w.owner(m), w.folder(), []iam.BindingDelta{{Binding: r.binding, Remove: true}}))
		return op.Token, "denied"
	},
	"account suspended": func(w *fixture, m *member, r *serviceAccount) (string, string) {
		return w.done(m.SuspendAccount(w.requestContext(), w.owner(m), r.subject.ID)).Token, "ACCOUNT_NOT_ACTIVE/account_suspended"
	},
	"account deleted": func(w *fixture, m *member, r *serviceAccount) (string, string) {
		return w.done(m.DeleteAccount(w.requestContext(), w.owner(m), r.subject.ID)).Token, "ACCOUNT_NOT_ACTIVE/account_deleted"
	},
	"key deleted": func(w *fixture, m *member, r *serviceAccount) (string, string) {
		return w.done(m.DeleteKey(w.requestContext(), w.owner(m), r.keyID)).Token, "IAM_TOKEN_REVOKED/key"
	},
}

func TestRevoked_IsRejectedOnAllNodes(t *testing.T) {
	withCluster(t, func(t *testing.T, w *fixture) {
		i := 0
		for what, revoke := range revocations {
			for _, at := range ids {
				i++
				r := w.newAccount(w.nodes[at], fmt.Sprint("robot-", i))
				// Query every node first, so that all of them have cached the result.
				for _, m := range w.nodes {
					if got := w.authorize(m, r, atLeast(r.seen)); got != "allowed" {
						t.Fatalf("%s: got %s, want allowed", m.id, got)
					}
				}
				seen, reported := revoke(w, w.nodes[at], r)
				for _, m := range w.nodes {
					for _, c := range []authz.Consistency{latest, atLeast(seen)} {
						if got := w.authorize(m, r, c); got != reported {
							t.Errorf("%s on %s, asked on %s, level %d: %s, want %s", what, at, m.id, c.Mode, got, reported)
						}
					}
				}
			}
		}
	})
}

// A partitioned node cannot learn of a revocation. It must stop serving requests at consistency "any" once it
// exceeds the staleness limit, and it must reject all other consistency levels.
func TestRevoked_IsRejectedByAPartitionedNodeWithinSeconds(t *testing.T) {
	withCluster(t, func(t *testing.T, w *fixture) {
		cut := w.follower()
		accounts, reported := map[string]*serviceAccount{}, map[string]string{}
		for what := range revocations {
			accounts[what] = w.newAccount(cut, fmt.Sprint("robot-", len(accounts)))
		}
		w.lab.Cut(cut.id)
		since := time.Now()
		seen := map[string]string{}
		other := w.leader()
		for what, revoke := range revocations {
			seen[what], reported[what] = revoke(w, other, accounts[what])
			if got := w.authorize(cut, accounts[what], authz.Consistency{}); got != "allowed" {
				t.Errorf("%s: got %s before the node could know, want allowed", what, got)
			}
		}
		silent := func(when string) {
			for what, r := range accounts {
				for _, c := range []authz.Consistency{latest, atLeast(seen[what])} {
					if got := w.authorize(cut, r, c); got == "allowed" || got == reported[what] {
						t.Errorf("%s, %s, mode %d: got %s from a node that is cut off, want it to give no answer", what, when, c.Mode, got)
					}
				}
			}
		}
		var callers sync.WaitGroup
		callers.Go(func() { silent("at once") })
		w.eventually("refusals", func() bool { return w.authorize(cut, accounts["token revoked"], authz.Consistency{}) == "NODE_STALE" })
		if d := time.Since(since); d < 9*time.Second || d > 11*time.Second {
			t.Errorf("got answers for %v, want them for 9 to 11 seconds", d)
		}
		callers.Wait()
		silent("when it refuses")
		w.lab.Reconnect(cut.id)
		w.ready()
		for what, r := range accounts {
			for _, c := range []authz.Consistency{latest, atLeast(seen[what]), {}} {
				if got := w.authorize(cut, r, c); got != reported[what] {
					t.Errorf("%s, mode %d: got %s after the node is back, want %s", what, c.Mode, got, reported[what])
				}
			}
		}
	})
}

// When a node has lost its leader for so long that checks at consistency "any" fail, its watches
// end too, even if they are idle. They can resume on another node without missing a change.
func TestWatch_EndsOnANodeThatIsCutOff(t *testing.T) {
	withCluster(t, func(t *testing.T, w *fixture) {
		leader, cut := w.leader(), w.follower()
		schema := authz.WriteSchemaRequest{Source: "definition user {}\ndefinition doc { relation viewer: user }"}
		from, _, err := testnode.Tenant(t, leader.engine, "").Schemas().Write(w.requestContext(), authz.Caller{Name: "test"}, schema)
		if err != nil {
			t.Fatal(err)
		}
		watch, err := cut.engine.Watch(w.requestContext(), authz.DefaultTenant, authz.WatchRequest{StartToken: from})
		if err != nil {
			t.Fatal(err)
		}
		w.lab.Cut(cut.id)
		since := time.Now()
		doc := tuple.Tuple{Object: tuple.Object{Type: "doc", ID: "d"}, Relation: "viewer", Subject: tuple.Subject{Type: "user", ID: "ann"}}
		write := authz.WriteRequest{Updates: []authz.Update{{Op: authz.Touch, Tuple: doc}}}
		if _, err := testnode.Tenant(t, leader.engine, "").Write(w.requestContext(), authz.Caller{Name: "test"}, write); err != nil {
			t.Fatal(err)
		}
		for err == nil && time.Since(since) < time.Minute {
			_, err = watch.Next(t.Context(), 4*time.Second)
		}
		var e *authz.Error
		if d := time.Since(since); !asError(err, &e) || e.Reason != "NODE_STALE" || d < 9*time.Second || d > 10*time.Second+50*time.Millisecond {
			t.Errorf("after %v: %v", d, err)
		}
		resume := authz.WatchRequest{StartToken: watch.Token()}
		if _, err := cut.engine.Watch(w.requestContext(), authz.DefaultTenant, resume); !asError(err, &e) || e.Reason != "NODE_STALE" {
			t.Errorf("a new watch there: %v", err)
		}
		if watch, err = leader.engine.Watch(w.requestContext(), authz.DefaultTenant, resume); err != nil {
			t.Fatal(err)
		}
		if r, err := watch.Next(w.requestContext(), time.Second); err != nil || len(r.Tuples) != 1 || r.Tuples[0].Tuple != doc {
			t.Errorf("resumed on another node: got %+v, %v, want only %v", r, err, doc)
		}
		w.lab.Reconnect(cut.id)
	})
}

func TestChange_IsInTheListsOfOtherNodes(t *testing.T) {
	withCluster(t, func(t *testing.T, w *fixture) {
		call := w.owner(w.nodes["n1"])
		for i, from := range ids {
			made := w.done(w.nodes[from].CreateFolder(w.requestContext(), call, w.CloudID, iam.About{Name: "in-" + from}))
			for _, at := range ids {
				m := w.nodes[at]
				if all, _, err := m.Folders(w.requestContext(), call, w.CloudID, "", iam.Page{}); err != nil || len(all) != i+2 {
					t.Errorf("made on %s, listed on %s: got %d folders, %v, want %d", from, at, len(all), err, i+2)
				}
				stale := *call
				stale.Stale, stale.Consistency = true, atLeast(made.Token)
				if f, err := m.Folder(w.requestContext(), &stale, made.Resource.ID); err != nil || f.Name != "in-"+from {
					t.Errorf("made on %s, read on %s: %v", from, at, err)
				}
			}
		}
	})
}

// Acknowledged changes survive the loss of the leader.
func TestLeader_LossKeepsAcknowledgedChanges(t *testing.T) {
	if testing.Short() {
		t.Skip("simulates a cluster through many changes")
	}

	withCluster(t, func(t *testing.T, w *fixture) {
		call := w.owner(w.nodes["n1"])
		var mu sync.Mutex
		// made maps the name of each created account to its ID.
		made, failed := map[string]string{}, 0
		stop := make(chan struct{})
		var writers sync.WaitGroup
		for _, m := range w.nodes {
			call := *call
			writers.Go(func() {
				for i := 0; ; i++ {
					select {
					case <-stop:
						return
					case <-time.After(7 * time.Millisecond):
					}

					name := fmt.Sprintf("%s-%d", m.id, i)
					op, err := m.CreateAccount(w.requestContext(), &call, w.FolderID, iam.About{Name: name}, 0)
					mu.Lock()
					if err == nil {
						made[name] = op.Resource.ID
					} else {
						failed++
					}
					mu.Unlock()
				}
			})
		}

		<-time.After(300 * time.Millisecond)
		old := w.leader()
		w.lab.Cut(old.id)
		<-time.After(8 * time.Second)
		close(stop)
		writers.Wait()

		w.kill(old.id)
		w.start(old.id, iam.Config{Master: w.master})
		w.ready()
		w.agree()

		if len(made) < 100 || failed == 0 {
			t.Errorf("got %d successes and %d failures, want at least 100 and 1", len(made), failed)
		}
		for _, m := range w.nodes {
			there := map[string]string{}
			for p := (iam.Page{Size: 1000}); ; {
				all, next, err := m.Accounts(w.requestContext(), call, w.FolderID, "", p)
				if err != nil {
					t.Fatal(err)
				}
				for _, a := range all {
					there[a.Name] = a.ID
				}
				p.Token = next
				if next == "" {
					break
				}
			}

			for name, id := range made {
				if there[name] != id {
					t.Errorf("%s: account %s: got the ID %q, want the acknowledged %q", m.id, name, there[name], id)
				}
			}
		}
	})
}

// isGone reports whether m says that the folder does not exist.
func (w *fixture) isGone(m *member, call *iam.Call, id string) bool {
	_, err := m.Folder(w.requestContext(), call, id)
	var e *authz.Error
	return asError(err, &e) && e.Reason == "RESOURCE_NOT_FOUND"
}

func TestJanitor_RunsOnTheLeaderAndResumesOnTheNext(t *testing.T) {
	withCluster(t, func(t *testing.T, w *fixture) {
		leader, follower := w.leader(), w.follower()
		call := w.owner(leader)
		delayed := func(name string) string {
			made := w.done(leader.CreateFolder(w.requestContext(), call, w.CloudID, iam.About{Name: name}))
			w.done(leader.CreateAccount(w.requestContext(), call, made.Resource.ID, iam.About{Name: name}, 0))
			op, err := leader.DeleteFolder(w.requestContext(), call, made.Resource.ID, time.Now().Add(time.Minute).UnixNano())
			if err != nil || op.Done {
				t.Fatalf("got %+v, %v, want an unfinished operation", op, err)
			}
			return made.Resource.ID
		}
		first := delayed("first")
		follower.runMaintenance()
		<-time.After(2 * time.Minute)
		if w.isGone(leader, call, first) {
			t.Fatal("got a finished deletion, want only the leader to do maintenance")
		}
		if _, err := leader.node.Operate(w.requestContext(), cluster.Operation{Kind: cluster.Transfer, ID: follower.id}); err != nil {
			t.Fatal(err)
		}
		w.eventually("the folder goes", func() bool { return w.isGone(leader, call, first) })

		for _, m := range w.nodes {
			if m != follower {
				m.runMaintenance()
			}
		}
		second := delayed("second")
		w.kill(follower.id)
		<-time.After(2 * time.Minute)
		w.eventually("the second folder goes", func() bool { return w.isGone(w.leader(), call, second) })
		w.start(follower.id, iam.Config{Master: w.master})
		w.ready()
	})
}

func TestRestart_FromASnapshotKeepsEverything(t *testing.T) {
	small := func(c *cluster.Config) { c.SnapshotBytes, c.TrailingBytes = 16<<10, 1 }
	withClusterOf(t, small, func(t *testing.T, w *fixture) {
		r, kept := w.newAccount(w.nodes["n1"], "robot"), w.newAccount(w.nodes["n3"], "kept")
		if _, err := w.nodes["n2"].RevokeToken(w.requestContext(), &iam.Call{}, r.token); err != nil {
			t.Fatal(err)
		}
		call := w.owner(w.nodes["n1"])
		for i := range 20 {
			w.done(w.nodes["n1"].CreateFolder(w.requestContext(), call, w.CloudID, iam.About{Name: fmt.Sprint("folder-", i)}))
		}
		w.eventually("snapshots", func() bool {
			return w.lab.HasSnapshot("n1") && w.lab.HasSnapshot("n2") && w.lab.HasSnapshot("n3")
		})
		// Stop all nodes, so that the state survives only on their disks.
		for _, id := range ids {
			w.end(id)
		}
		for _, id := range ids {
			w.start(id, iam.Config{Master: w.master})
		}
		w.ready()
		for _, m := range w.nodes {
			if err := m.CheckMaster(w.requestContext()); err != nil {
				t.Errorf("%s: %v", m.id, err)
			}
			if got := w.authorize(m, kept, latest); got != "allowed" {
				t.Errorf("%s: an earlier token: got %s, want allowed", m.id, got)
			}
			if got := w.authorize(m, r, latest); got != "IAM_TOKEN_REVOKED/iam_token" {
				t.Errorf("%s: a revoked token: got %s, want IAM_TOKEN_REVOKED", m.id, got)
			}
			if again, _ := w.token(m, r.keyID, r.subject.ID); again == r.token {
				t.Errorf("%s: got the revoked token again, want a new one", m.id)
			}
			if all, _, err := m.Folders(w.requestContext(), call, w.CloudID, "", iam.Page{}); err != nil || len(all) != 21 {
				t.Errorf("%s: got %d folders, %v, want 21", m.id, len(all), err)
			}
		}
	})
}

// A custom role that is created on one node takes effect on the others too.
func TestCustomRole_AppliesOnAllNodes(t *testing.T) {
	withCluster(t, func(t *testing.T, w *fixture) {
		for _, m := range w.nodes {
			m.runMaintenance()
		}
		leader, follower := w.leader(), w.follower()
		call := w.owner(leader)
		op := w.done(leader.CreateRole(w.requestContext(), call, w.OrganizationID, "seer", "", []string{"resource-manager.folders.get"}))
		r := w.newAccount(leader, "robot")
		w.done(leader.UpdateBindings(w.requestContext(), call, w.folder(), []iam.BindingDelta{{Binding: r.binding, Remove: true}}))
		deltas := []iam.BindingDelta{{Binding: iam.Binding{RoleID: op.Resource.ID, Subject: r.subject}}}
		given := w.done(leader.UpdateBindings(w.requestContext(), call, w.folder(), deltas))
		for _, c := range []authz.Consistency{latest, atLeast(given.Token)} {
			if got := w.authorize(follower, r, c); got != "allowed" {
				t.Errorf("mode %d: got %s, want allowed", c.Mode, got)
			}
		}
		u := iam.RoleUpdate{ID: op.Resource.ID, Permissions: []string{"compute.instances.get"}, Fields: []string{iam.FieldPermissions}}
		taken := w.done(leader.UpdateRole(w.requestContext(), call, u))
		for _, c := range []authz.Consistency{latest, atLeast(taken.Token)} {
			if got := w.authorize(follower, r, c); got != "denied" {
				t.Errorf("after the revocation, mode %d: got %s, want denied", c.Mode, got)
			}
		}
		w.eventually("any follows", func() bool { return w.authorize(follower, r, authz.Consistency{}) == "denied" })
	})
}
