//go:build external

package pglog

import (
	"fmt"
	"strconv"
	"testing"

	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/pgtest"
)

// A meter reads PostgreSQL's statement statistics for the role that owns the test database.
type meter struct {
	t  *testing.T
	db *pgtest.Database
}

func newMeter(t *testing.T) meter {
	db := pgtest.Start(t, "shared_preload_libraries=pg_stat_statements").NewDatabase(t)
	pgtest.Query(t, db.SuperuserURL, `CREATE EXTENSION pg_stat_statements`)
	return meter{t, db}
}

func (m meter) reset() { pgtest.Query(m.t, m.db.SuperuserURL, `SELECT pg_stat_statements_reset()`) }

// read returns an aggregate over the statements that contain text.
func (m meter) read(aggregate, text string) float64 {
	return harness.Must(strconv.ParseFloat(pgtest.Query(m.t, m.db.SuperuserURL, fmt.Sprintf(
		`SELECT coalesce(%s, 0) FROM pg_stat_statements WHERE userid = '%s'::regrole AND query LIKE '%%%s%%'`, aggregate, m.db.OwnerRole, text)), 64))
}

func TestCost_StaysConstantDuringALongTransaction(t *testing.T) {
	m := newMeter(t)
	l := create(t, openNode(t, Config{URL: m.db.OwnerURL}), "shop")
	pagesAfter := func(writes int) (write, round float64) {
		for range writes {
			propose(t, l, change("shop", store.OpTouch, "ann"), store.OK)
		}
		m.reset()
		for range 100 {
			propose(t, l, change("shop", store.OpTouch, "ann"), store.OK)
			latest(t, l.node, "shop")
		}
		const pages = `sum(shared_blks_hit + shared_blks_read) / sum(calls)`
		return m.read(pages, ".append("), m.read(pages, ".changed_heads(")
	}
	// The first writes fill the caches of the sessions, and give the indexes a second level.
	write, round := pagesAfter(500)
	_, err := pgtest.Connect(t, m.db.OwnerURL).Exec(t.Context(), `BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT pg_current_xact_id()`)
	harness.NoError(t, err)
	laterWrite, laterRound := pagesAfter(3000)
	t.Logf("a write reads %.1f pages and then %.1f, and a round %.1f and then %.1f", write, laterWrite, round, laterRound)
	if write == 0 || round == 0 || laterWrite > 1.5*write || laterRound > 1.5*round {
		t.Error("want at most one and a half times as many pages beside the transaction")
	}
}

// The request that ends the idle time may arrive between a heartbeat and the round that follows it.
func TestWake_FindsTheChangesThatTheLastHeartbeatHasReported(t *testing.T) {
	db := newDatabaseForTest(t)
	n, writer := openNode(t, Config{URL: db.OwnerURL, PreloadTenants: []string{"kept"}}), openNode(t, Config{URL: db.OwnerURL})
	resume := make(chan struct{})
	defer close(resume)
	create(t, n, "kept").requestSync(func() { <-resume })
	// Retry, because the node's own heartbeats can interfere with an attempt.
	harness.Eventually(t, "the node finds the write", func() (isFound bool) {
		propose(t, latest(t, writer, "kept"), change("kept", store.OpTouch, "ann"), store.OK)
		beat(t, n)
		n.pollChanges(t.Context(), "", func(l *Log, _ uint64) { isFound = isFound || l.tenant == "kept" })
		return isFound
	})
}

func TestCost_IdleNodeIsQuietAndWakesUp(t *testing.T) {
	m := newMeter(t)
	n := openNode(t, Config{URL: m.db.OwnerURL, PreloadTenants: []string{"kept"}})
	logs := []*Log{create(t, n, "kept")}
	for i := range 50 {
		logs = append(logs, create(t, n, fmt.Sprint("tenant", i)))
	}
	awaitHeartbeats := func(count int64) {
		until := n.roster.last.Load().count + count
		harness.Eventually(t, "the node sends heartbeats", func() bool { return n.roster.last.Load().count >= until })
	}
	harness.Eventually(t, "the node is idle", n.isIdle)
	awaitHeartbeats(3)
	m.reset()
	began := monotonic()
	awaitHeartbeats(4)
	// Heartbeats are at least a second apart, so a slow machine cannot hide statements.
	perBeat := m.read(`sum(calls)`, "") / m.read(`sum(calls)`, ".heartbeat(")
	t.Logf("an idle node sends %.1f statements for each heartbeat", perBeat)
	if rounds := m.read(`sum(calls)`, ".changed_heads("); perBeat > 4 || rounds > 1 {
		t.Errorf("got %.1f statements for each heartbeat and %v rounds, want at most 4 and 1", perBeat, rounds)
	}
	for _, l := range logs {
		if l.confirmedAt.Load() < began {
			t.Fatalf("tenant %s has not been confirmed for %v", l.tenant, l.LastContact())
		}
	}

	// A tenant that nobody uses is refreshed only by the heartbeats.
	writer := openNode(t, Config{URL: m.db.OwnerURL})
	propose(t, latest(t, writer, "tenant7"), change("tenant7", store.OpTouch, "ann"), store.OK)
	harness.Eventually(t, "the idle node applies a write", func() bool { return has(logs[8], "ann") })
	if !n.isIdle() {
		t.Error("a write on another node has ended the idle time")
	}
	// Without heartbeats, only the first request can make the node poll for changes. On a busy machine, that
	// may take longer than maxWakeTime.
	defer pauseHeartbeats(n)()
	propose(t, latest(t, writer, "kept"), change("kept", store.OpTouch, "ann"), store.OK)
	began = monotonic()
	if l := harness.Must(n.Open(t.Context(), "kept")); !has(l, "ann") && monotonic()-began < int64(maxWakeTime) {
		t.Error("the first request has not waited for a write to a kept tenant")
	}
}
