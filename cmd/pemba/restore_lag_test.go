package main

import (
	"errors"
	"sync"
	"testing"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/cluster"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

// TestTenantRestore_NoNodeServesAPartialTenant restores a tenant whose last tuple is a ban. One node lags, so it
// has all tuples but the ban, and the leader changes during the restore.
func TestTenantRestore_NoNodeServesAPartialTenant(t *testing.T) {
	const schema = `definition user {}
definition doc {
  relation viewer: user
  relation banned: user
  permission view = viewer - banned
}`

	c := newThreeNodes(t)
	leader, lagging := c.pick(t)
	here, _ := serviceOn(t, leader)
	there, _ := serviceOn(t, c.nodes[lagging])
	by := authz.Caller{Name: "ann"}

	load := func(sequence uint64, text string) func() error {
		return func() error {
			tp, err := tuple.ParseTuple(text)
			if err != nil {
				return err
			}
			i, err := here.Import(harness.Context(t), by, "old", authz.ImportRequest{ID: "s", Resume: true, Restoring: true})
			if err != nil {
				return err
			}
			defer i.Close()

			if done, _ := i.Progress(); done == sequence {
				return nil
			}
			if err := i.Add(harness.Context(t), sequence, []tuple.Tuple{tp}); err != nil {
				return err
			}
			_, err = i.Next(harness.Context(t))
			return err
		}
	}

	view := authz.CheckRequest{Query: authz.Query{
		Object: tuple.Object{Type: "doc", ID: "a"}, Permission: "view", Subject: tuple.Subject{Type: "user", ID: "ben"},
	}}
	rejected := func() {
		t.Helper()
		a, err := there.Check(harness.Context(t), "old", view)
		var e *authz.Error
		// The node may also reject the request because it has no contact with the leader.
		if !errors.As(err, &e) || (e.Reason != "TENANT_RESTORING" && e.Reason != "NODE_STALE") {
			t.Errorf("the lagging node: %v, %v", a.Decision, err)
		}
	}

	retry(t, func() error {
		return here.BeginRestore(harness.Context(t), by, authz.RestoreRequest{Tenant: "old", Source: "s", Schema: schema})
	})
	retry(t, load(1, "doc:a#viewer@user:ben"))
	retry(t, func() error { return c.nodes[lagging].Wait(harness.Context(t), leader.Store().Revision()) })
	rejected()

	// Make the third node the leader.
	for name, n := range c.nodes {
		if n != leader && name != lagging {
			retry(t, func() error {
				if _, err := leader.Operate(harness.Context(t), cluster.Operation{Kind: cluster.Transfer, ID: name}); err != nil {
					return authz.OperationError(err)
				}
				return nil
			})
		}
	}

	c.gates[lagging].Lock()
	release := sync.OnceFunc(c.gates[lagging].Unlock)
	defer release()
	retry(t, load(2, "doc:a#banned@user:ben"))
	retry(t, func() (err error) {
		view.Consistency.Token, err = here.FinishRestore(harness.Context(t), by, authz.RestoreEnd{Tenant: "old", Source: "s", Tuples: 2})
		return err
	})
	rejected()

	release()
	view.Consistency.Mode = authz.AtLeast
	retry(t, func() error {
		a, err := there.Check(harness.Context(t), "old", view)
		if err == nil && a.Decision != authz.Denied {
			t.Errorf("the banned user: %v", a.Decision)
		}
		return err
	})
	c.sameState(t)
}
