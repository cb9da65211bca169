//go:build external

package pglog

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/pgtest"
)

// Operators use logical replication to upgrade PostgreSQL. Under logical replication, updates fail on tables
// without a replica identity.
func TestTables_HaveAReplicaIdentity(t *testing.T) {
	db := newDatabaseForTest(t)
	openNode(t, Config{URL: db.OwnerURL})
	lacking := db.Query(t, `SELECT coalesce(string_agg(relname, ', '), 'none') FROM pg_class AS c
		WHERE relnamespace = 'pemba_log'::regnamespace AND relkind = 'r' AND relreplident <> 'f'
			AND NOT EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid AND indisprimary)`)
	if got := strings.TrimSpace(lacking); got != "none" {
		t.Errorf("the tables without a replica identity are %s, want none", got)
	}
}

func TestCommit_LeavesAReplacedPrimaryThatKeepsRunning(t *testing.T) {
	if testing.Short() {
		t.Skip("the test starts three servers")
	}

	g := pgtest.StartGroup(t, pgtest.GroupConfig{})
	database := g.Primary.NewDatabase(t)
	url := database.At(g.Addrs()...).OwnerURL
	l := create(t, openNode(t, Config{URL: url}), "shop")
	stranded := openNode(t, Config{URL: database.OwnerURL})

	old := g.Failover(t)
	harness.Eventually(t, "a write succeeds on the new primary", func() bool {
		// This only shortens the wait for the timeout.
		old.CancelWaits(t)
		_, err := l.Propose(t.Context(), change("shop", store.OpTouch, "ann"))
		return err == nil
	})

	// whileCanceling calls f, and keeps canceling the old primary's waits for its standby until f returns.
	whileCanceling := func(what string, f func() error) {
		done := make(chan error, 1)
		go func() { done <- f() }()
		harness.Eventually(t, what, func() bool {
			old.CancelWaits(t)
			return len(done) > 0
		})
		if err := <-done; err != nil {
			t.Errorf("%s: %v", what, err)
		}
	}

	whileCanceling("a node starts although the old primary is listed first", func() error {
		n, err := Open(t.Context(), Config{URL: url, Log: l.node.log})
		if err == nil {
			n.Close()
		}
		return err
	})

	whileCanceling("a node that knows only the old primary lists no tenants", func() error {
		defer stranded.Close()
		if tenants, err := stranded.List(t.Context(), "", 10); !errors.Is(err, commitlog.ErrNoDatabase) {
			return fmt.Errorf("got %d tenants and the error %q, want ErrNoDatabase", len(tenants), fmt.Sprint(err))
		}
		return nil
	})

	whileCanceling("the other lane leaves the old primary by itself", func() error {
		d, err := newDatabase(Location{URL: url}, l.node.log)
		if err != nil {
			return err
		}
		defer d.close()
		for range 2 {
			_, err = d.commit(t.Context(), d.other, scanEach(nil, nil), `SELECT 1`)
		}
		return err
	})
}

func TestAppend_MissingEntriesFailOnlyTheirTenant(t *testing.T) {
	db := newDatabaseForTest(t)
	n := openNode(t, Config{URL: db.OwnerURL, EvictImmediately: true})
	broken, healthy := create(t, n, "broken"), create(t, n, "healthy")
	db.Exec(t, `DELETE FROM pemba_log.entries WHERE tenant = 'broken'`)
	var batch []*appendRequest
	for _, l := range []*Log{broken, healthy} {
		e := newEntry(encode([]store.Command{change(l.tenant, store.OpTouch, "ann")}))
		batch = append(batch, &appendRequest{after: new(l.currentHead()), entry: &e})
	}
	if err := n.sendAppends(t.Context(), n.db.shared, batch); err != nil || !has(latest(t, n, "healthy"), "ann") {
		t.Errorf("the batch returned %v, want the entry of the healthy tenant to be appended", err)
	}
	_, err := broken.Propose(t.Context(), change("broken", store.OpTouch, "ann"))
	if !errors.Is(err, commitlog.ErrCorrupt) || !errors.Is(err, commitlog.ErrNotProposed) {
		t.Errorf("a write returned %v, want ErrCorrupt and ErrNotProposed", err)
	}
	propose(t, n.Log, store.Command{Kind: store.KindDeleteTenant, Tenant: "broken"}, store.OK)
	propose(t, create(t, n, "broken"), change("broken", store.OpTouch, "ann"), store.OK)
}

func TestSync_LostEntryIsRememberedUntilItIsReported(t *testing.T) {
	db := newDatabaseForTest(t)
	n := openNode(t, Config{URL: db.OwnerURL})
	l := create(t, n, "shop")
	propose(t, l, change("shop", store.OpTouch, "lost"), store.OK)
	db.Exec(t, `ALTER TABLE pemba_log.heads ADD CONSTRAINT no_recovery CHECK (safe_revision IS NULL);
		DELETE FROM pemba_log.entries WHERE tenant = 'shop' AND revision > 1`)
	if _, err := l.ReadIndex(t.Context()); err == nil {
		t.Fatal("the log answers although its recovery cannot begin")
	}
	db.Exec(t, `ALTER TABLE pemba_log.heads DROP CONSTRAINT no_recovery`)
	harness.Eventually(t, "the tenant answers", func() bool {
		_, err := n.Open(t.Context(), "shop")
		return err == nil
	})
	if _, incarnation := latest(t, n, "shop").Store().Cluster(); incarnation == 1 {
		t.Error("the incarnation is still 1, so the token of the lost write is accepted")
	}
}
