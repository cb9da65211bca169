package iamcluster

import (
	"testing"

	"github.com/pemba-authz/pemba/iam"
	"github.com/pemba-authz/pemba/iam/credential"
)

// restart restarts a node with the master keys in c, as an operator does during a key rotation.
func (w *fixture) restart(id string, c iam.Config) *member {
	w.t.Helper()
	w.end(id)
	m := w.start(id, c)
	w.ready()
	if c.Old != nil {
		if err := m.Reseal(w.requestContext(), c.Old); err != nil {
			w.t.Fatalf("%s: %v", id, err)
		}
	}
	return m
}

// The master key is replaced on one node after another. At every step, every node
// issues tokens that all nodes accept.
func TestMasterKey_IsReplacedNodeByNode(t *testing.T) {
	if testing.Short() {
		t.Skip("simulates a cluster through many changes")
	}
	withCluster(t, func(t *testing.T, w *fixture) {
		next := credential.NewMasterKey()
		early := w.newAccount(w.nodes["n1"], "robot")
		// A real server checks its master key when it starts.
		for _, m := range w.nodes {
			if err := m.CheckMaster(w.requestContext()); err != nil {
				t.Fatal(err)
			}
		}
		works := func(when string) {
			for _, from := range w.nodes {
				fresh := *early
				var seen string
				fresh.token, seen = w.token(from, early.keyID, early.subject.ID)
				for _, m := range w.nodes {
					for _, r := range []*serviceAccount{early, &fresh} {
						if got := w.authorize(m, r, atLeast(seen)); got != "allowed" {
							t.Errorf("%s: made on %s, asked on %s: got %s, want allowed", when, from.id, m.id, got)
						}
					}
				}
			}
		}
		works("before")
		for i, id := range ids {
			m := w.restart(id, iam.Config{Master: next, Old: w.master})
			if err := m.CheckMaster(w.requestContext()); err != nil {
				t.Errorf("%s: %v", id, err)
			}
			works("after " + id)
			for _, later := range ids[i+1:] {
				if err := w.nodes[later].CheckMaster(w.requestContext()); err == nil {
					t.Errorf("%s: got no error from CheckMaster, want one because the node could not start again", later)
				}
			}
		}
		for _, id := range ids {
			w.restart(id, iam.Config{Master: next})
		}
		works("with the new one alone")
	})
}

// The master key can also be replaced in two rounds, of which the first gives both keys to all
// nodes. It is then safe to rotate the signing key or to restart a node between the rounds.
func TestMasterKey_IsReplacedInTwoRounds(t *testing.T) {
	if testing.Short() {
		t.Skip("simulates a cluster through many changes")
	}
	withCluster(t, func(t *testing.T, w *fixture) {
		next := credential.NewMasterKey()
		prepared := iam.Config{Master: w.master, Old: next}
		for _, id := range ids {
			w.restart(id, prepared)
		}
		// Starting with the new key re-encrypts the stored secrets.
		w.restart("n1", iam.Config{Master: next, Old: w.master})
		w.done(w.nodes["n1"].RotateSigningKey(w.requestContext(), w.owner(w.nodes["n1"])))
		w.done(w.nodes["n2"].RotateSigningKey(w.requestContext(), w.owner(w.nodes["n2"])))
		w.end("n3")
		w.start("n3", prepared)
		w.ready()
		for _, m := range w.nodes {
			if err := m.CheckMaster(w.requestContext()); err != nil {
				t.Errorf("%s: %v", m.id, err)
			}
			w.owner(m)
		}
		for _, id := range ids {
			w.restart(id, iam.Config{Master: next})
			w.owner(w.nodes[id])
		}
	})
}

// After AbandonMaster is called on a follower, that same node must reject old tokens.
func TestMasterKey_IsRetiredThroughAnyNode(t *testing.T) {
	withCluster(t, func(t *testing.T, w *fixture) {
		old := w.newAccount(w.leader(), "robot")
		id := w.follower().id
		w.end(id)
		m := w.start(id, iam.Config{Master: credential.NewMasterKey()})
		w.ready()
		if err := m.CheckMaster(w.requestContext()); err == nil {
			t.Fatal("got no error from CheckMaster, want one for another master key")
		}
		if err := m.AbandonMaster(w.requestContext(), w.master.Fingerprint()); err != nil {
			t.Fatal(err)
		}
		if err := m.CheckMaster(w.requestContext()); err != nil {
			t.Errorf("at once: %v", err)
		}
		fresh := *old
		var seen string
		fresh.token, seen = w.token(m, old.keyID, old.subject.ID)
		for _, m := range w.nodes {
			if got := w.authorize(m, old, atLeast(seen)); got != "INVALID_IAM_TOKEN" {
				t.Errorf("%s: an old token: got %s, want INVALID_IAM_TOKEN", m.id, got)
			}
			if got := w.authorize(m, &fresh, atLeast(seen)); got != "allowed" {
				t.Errorf("%s: a new token: got %s, want allowed", m.id, got)
			}
		}
	})
}
