//go:build external

package pglog

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/internal/unixnano"
	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/pgtest"
)

// age moves the timestamps in the database back by d.
func age(t *testing.T, db *pgtest.Database, d time.Duration) {
	t.Helper()
	db.Exec(t, fmt.Sprintf(`UPDATE pemba_log.heads SET maintain_at = maintain_at - %[1]d; UPDATE pemba_log.entries SET created = created - %[1]d;
		UPDATE pemba_log.trims SET created = created - %[1]d; UPDATE pemba_log.snapshots SET written = written - interval '%[2]d s'`, d, d/time.Second))
}

// awaitMaintenance returns when the node has maintained all tenants that are due.
func awaitMaintenance(t *testing.T, db *pgtest.Database, n *Node) {
	t.Helper()
	harness.Eventually(t, "no tenant is due", func() bool {
		if err := n.maintainDue(t.Context()); err != nil {
			t.Fatal(err)
		}
		return value(t, db, fmt.Sprintf(`SELECT count(*) FROM pemba_log.heads WHERE maintain_at <= %d`, n.watermark())) == "0" && len(n.maintainers) == 0
	})
	// A maintenance write may have started a snapshot in the background.
	awaitSnapshots(n)
}

func value(t testing.TB, db *pgtest.Database, sql string) string {
	t.Helper()
	return strings.TrimSpace(db.Query(t, sql))
}

func wantValue(t *testing.T, db *pgtest.Database, sql, want string) {
	t.Helper()
	if got := value(t, db, sql); got != want {
		t.Errorf("%s returned %q, want %q", sql, got, want)
	}
}

// fillAndSave writes two large entries, and saves exactly one snapshot after them.
func fillAndSave(t *testing.T, l *Log) {
	t.Helper()
	if err := l.node.db.query(t.Context(), l.node.db.other, nil, `UPDATE pemba_log.heads SET snapshot_due = $1`, int64(never)); err != nil {
		t.Fatal(err)
	}
	fill(t, l, 10_000)
	if isSaved, err := l.saveSnapshotNow(t.Context(), never); !isSaved {
		t.Fatalf("no snapshot was saved: %v", err)
	}
}

// deleteFillers deletes what fill has written.
func deleteFillers(t *testing.T, l *Log, count int) (last store.Outcome) {
	t.Helper()
	for first := 0; first < count; first += 5000 {
		users := make([]string, 5000)
		for i := range users {
			users[i] = fmt.Sprint("filler", first+i)
		}
		last = propose(t, l, change(l.tenant, store.OpDelete, users...), store.OK)
	}
	return last
}

func TestMaintain_StopsForATenantThatNobodyLoads(t *testing.T) {
	db := newDatabaseForTest(t)
	writer := openNode(t, Config{URL: db.OwnerURL})
	// The writer is too busy to save a snapshot.
	for range maxSavers {
		writer.savers <- struct{}{}
	}
	l := create(t, writer, "shop")
	fill(t, l, 10_000)
	expiring := change("shop", store.OpTouch, "expired", "recent")
	expiring.Updates[0].Tuple.ExpireTime = unixnano.Expiry(l.node.watermark() - int64(2*time.Hour))
	expiring.Updates[1].Tuple.ExpireTime = unixnano.Expiry(l.node.watermark() - int64(time.Minute))
	propose(t, l, expiring, store.OK)
	writer.Close()

	n := openNode(t, Config{URL: db.OwnerURL})
	age(t, db, 5*time.Minute)
	awaitMaintenance(t, db, n)
	// The deletion of the expired tuple may have begun the snapshot in the background.
	awaitSnapshots(n)
	wantValue(t, db, `SELECT count(*) FROM pemba_log.snapshots WHERE tenant = 'shop' AND parts > 0`, "1")
	if n.find("shop") != nil {
		t.Error("the tenant stays in memory after its maintenance")
	}
	l = latest(t, n, "shop")
	if has(l, "expired") || !has(l, "recent") || l.Store().Horizon() != 0 {
		t.Errorf("want only the tuple deleted that has been expired for the retention, and no horizon; the horizon is %d", l.Store().Horizon())
	}

	propose(t, l, change("shop", store.OpDelete, "recent"), store.OK)
	last := deleteFillers(t, l, 10_000)
	awaitSnapshots(n)
	n.evict(l)
	for range 3 {
		age(t, db, 2*time.Hour)
		awaitMaintenance(t, db, n)
	}
	if l = latest(t, n, "shop"); l.Store().Horizon() != last.Revision || l.Store().Revision() != last.Revision+1 || l.Store().Stats().Versions != 0 {
		t.Errorf("the idle tenant has %+v, want one entry that has moved the horizon to %d, and no versions", l.Store().Stats(), last.Revision)
	}
	wantValue(t, db, `SELECT count(*) FROM pemba_log.heads WHERE tenant = 'shop' AND maintain_at IS NOT NULL`, "0")
}

func TestMaintain_TheHorizonKeepsTheRetention(t *testing.T) {
	db := newDatabaseForTest(t)
	n := openNode(t, Config{URL: db.OwnerURL})
	l := create(t, n, "shop")
	var old store.Outcome
	for i := range 10 {
		if i == 7 {
			age(t, db, 40*time.Minute)
		}
		out := propose(t, l, change("shop", store.OpTouch, fmt.Sprint(i)), store.OK)
		if i < 7 {
			old = out
		}
	}
	age(t, db, 40*time.Minute)
	awaitMaintenance(t, db, n)
	if got := l.Store().Horizon(); got != old.Revision {
		t.Errorf("the horizon is %d, want %d", got, old.Revision)
	}
}

func TestTrim_NeedsASnapshotAgeAndTheAuditTrail(t *testing.T) {
	db := newDatabaseForTest(t)
	// The test decides how far the trail is stored.
	n := openNode(t, Config{URL: db.OwnerURL})
	audit := func(revision int) {
		db.Exec(t, fmt.Sprintf(`CREATE OR REPLACE FUNCTION pemba_log.audited_revision(of_tenant text) RETURNS bigint LANGUAGE sql AS 'SELECT %d'`, revision))
	}
	const first, snapshots = `SELECT min(revision) FROM pemba_log.entries WHERE tenant = 'shop'`, `SELECT count(*) FROM pemba_log.snapshots WHERE tenant = 'shop'`
	trim := func(wantFirst, wantSnapshots string) {
		t.Helper()
		if err := n.trim(t.Context()); err != nil {
			t.Fatal(err)
		}
		wantValue(t, db, first, wantFirst)
		wantValue(t, db, snapshots, wantSnapshots)
	}
	l := create(t, n, "shop")
	for range 2 {
		// The entries 3 and 5 get snapshots.
		fillAndSave(t, l)
	}
	propose(t, l, change("shop", store.OpTouch, "ann"), store.OK)
	db.Exec(t, `INSERT INTO pemba_log.snapshots (id, tenant, revision, entry_id, log_bytes, size) VALUES (1, 'shop', 6, 1, 0, 0);
		INSERT INTO pemba_log.snapshot_parts VALUES (1, 0, 'abandoned');
		INSERT INTO pemba_log.snapshots (id, tenant, revision, entry_id, parts, log_bytes, size) VALUES (2, 'shop', 6, 2, 1, 0, 0);
		INSERT INTO pemba_log.trims SELECT 'shop', 6, 2, max(created) FROM pemba_log.trims;
		UPDATE pemba_log.heads SET maintain_at = NULL`)
	audit(6)
	trim("1", "4")
	audit(4)
	age(t, db, 2*time.Hour)
	trim("3", "3")
	// A snapshot of an entry that the database has lost must not allow any trimming.
	audit(6)
	trim("5", "1")
	wantSameState(t, l, latest(t, openNode(t, Config{URL: db.OwnerURL}), "shop"))

	propose(t, n.Log, store.Command{Kind: store.KindDeleteTenant, Tenant: "shop"}, store.OK)
	trim("5", "1")
	audit(7)
	propose(t, create(t, n, "shop"), change("shop", store.OpTouch, "new"), store.OK)
	trim("7", "0")
	wantValue(t, db, `SELECT (SELECT count(*) FROM pemba_log.snapshot_parts) + (SELECT count(*) FROM pemba_log.trims)`, "0")
	wantSameState(t, latest(t, n, "shop"), latest(t, openNode(t, Config{URL: db.OwnerURL}), "shop"))
}

func TestRestore_ContinuesWithTheSnapshotThatHasReplacedIt(t *testing.T) {
	db := newDatabaseForTest(t)
	writer := openNode(t, Config{URL: db.OwnerURL})
	l := create(t, writer, "shop")
	fillAndSave(t, l)
	n := openNode(t, Config{URL: db.OwnerURL, MemoryLimit: 64 << 20})
	// Block the load on its large-load slot, which it acquires after it has chosen a snapshot.
	leave, _ := n.largeLoads.Acquire(t.Context(), work.Owner{})
	loading, result, err := n.requestLog(t.Context(), "shop")
	if err != nil {
		t.Fatal(err)
	}
	harness.Eventually(t, "the load waits", func() bool { return loading.usage.size.Load() > 0 })
	fillAndSave(t, l)
	db.Exec(t, `DELETE FROM pemba_log.snapshots WHERE revision = 3; DELETE FROM pemba_log.entries WHERE tenant = 'shop' AND revision < 5`)
	leave()
	if err := loading.awaitLoad(t.Context(), result); err != nil {
		t.Fatal(err)
	}
	wantSameState(t, l, loading)
}

func TestCompact_FreesDeletedTuplesWithinTheMemory(t *testing.T) {
	for name, hasMemory := range map[string]bool{"by a copy": true, "by a reload": false} {
		t.Run(name, func(t *testing.T) {
			db := newDatabaseForTest(t)
			writer := openNode(t, Config{URL: db.OwnerURL})
			l := create(t, writer, "shop")
			fill(t, l, 20_000)
			awaitSnapshots(writer)
			last := deleteFillers(t, l, 10_000)
			awaitSnapshots(writer)
			limit := 2 * l.usage.size.Load()
			if hasMemory {
				limit *= 2
			}
			writer.Close()
			l = latest(t, openNode(t, Config{URL: db.OwnerURL, MemoryLimit: limit, PreloadTenants: []string{"shop"}}), "shop")
			before := l.usage.size.Load()
			propose(t, l, store.Command{Kind: store.KindHorizon, Horizon: last.Revision}, store.OK)
			harness.Eventually(t, "the tenant has shrunk", func() bool {
				if err := l.compact(t.Context()); err != nil {
					t.Log(err)
				}
				return l.Ready() && l.Store().Stats().Versions == 10_000 && l.usage.size.Load() < before/4*3
			})
			isSaved := value(t, db, fmt.Sprintf(`SELECT count(*) FROM pemba_log.snapshots WHERE revision > %d`, last.Revision)) != "0"
			if isSaved == hasMemory || !has(l, "filler19999") {
				t.Errorf("a snapshot has been saved: %v, want %v", isSaved, !hasMemory)
			}
		})
	}
}

func TestCompact_FreesAFewLargeContexts(t *testing.T) {
	db := newDatabaseForTest(t)
	l := create(t, openNode(t, Config{URL: db.OwnerURL}), "shop")
	fill(t, l, 10_000)
	before := l.Store().Size()

	var last store.Outcome
	for i := range 100 {
		c := change(l.tenant, store.OpTouch, "ann")
		c.Updates[0].Tuple.Caveat = "office"
		c.Updates[0].Tuple.Context = fmt.Sprintf(`{"networks":"%d%s"}`, i, strings.Repeat("x", 16_000))
		last = propose(t, l, c, store.OK)
	}
	propose(t, l, store.Command{Kind: store.KindHorizon, Horizon: last.Revision}, store.OK)

	harness.Eventually(t, "the tenant has shrunk", func() bool {
		harness.NoError(t, l.compact(t.Context()))
		return l.Store().Size() < before*3/2
	})
}
