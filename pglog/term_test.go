//go:build external

package pglog

import (
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/audit"
	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/pgtest"
	"github.com/pemba-authz/pemba/test/process"
)

// A token holds the parts of a consistency token that identify a point in a log's history.
type token struct {
	cluster               [16]byte
	incarnation, revision uint64
}

// write proposes a change of one user, and returns its token.
func write(t *testing.T, l *Log, op store.Op, user string) token {
	t.Helper()
	out := propose(t, l, change(l.tenant, op, user), store.OK)
	cluster, incarnation := l.Store().Identity()
	return token{cluster, incarnation, out.Revision}
}

func wantValid(t *testing.T, l *Log, what string, k token, want bool) {
	t.Helper()
	if got := l.Store().Contains(k.cluster, k.incarnation, k.revision); got != want {
		t.Errorf("%s: the token %+v is valid: %v, want %v", what, k, got, want)
	}
}

// reconnect returns when a node has replaced the connections that a restart has broken.
func reconnect(t *testing.T, n *Node) {
	t.Helper()
	harness.Eventually(t, "a heartbeat succeeds", func() bool { return n.sendHeartbeat(t.Context()) == nil })
}

// dump saves the tables with pg_dump, and returns a function that restores them into the running server.
func dump(t *testing.T, db *pgtest.Database) (restore func()) {
	programs := harness.Must(filepath.Glob("/usr/lib/postgresql/*/bin"))
	run := func(program string, args ...string) {
		process.Run(t, exec.Command(filepath.Join(programs[len(programs)-1], program), args...))
	}
	file := filepath.Join(t.TempDir(), "dump")
	run("pg_dump", "--schema=pemba_log", "--format=custom", "--file", file, db.OwnerURL)
	return func() {
		db.Exec(t, `DROP SCHEMA pemba_log CASCADE`)
		run("pg_restore", "--exit-on-error", "--dbname", db.OwnerURL, file)
	}
}

// No node is running during these losses. Only a loss that leaves no trace in the database requires an
// explicit recovery.
func TestTerms_RejectLostTokensWithoutAWitness(t *testing.T) {
	server := pgtest.Start(t)
	for name, save := range map[string]func(*testing.T, *pgtest.Database) (restore func()){
		"files": func(t *testing.T, _ *pgtest.Database) func() {
			backup := server.Backup(t)
			return func() { backup.Restore(t) }
		},
		"dump": dump,
		"rows": func(t *testing.T, db *pgtest.Database) func() {
			db.Exec(t, `CREATE TABLE heads AS TABLE pemba_log.heads; CREATE TABLE entries AS TABLE pemba_log.entries`)
			return func() {
				db.Exec(t, `DELETE FROM pemba_log.heads; INSERT INTO pemba_log.heads TABLE heads;
					DELETE FROM pemba_log.entries; INSERT INTO pemba_log.entries TABLE entries`)
				harness.NoError(t, Recover(t.Context(), Location{URL: db.OwnerURL}))
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			db := server.NewDatabase(t)
			n := openNode(t, Config{URL: db.OwnerURL})
			kept := write(t, create(t, n, "shop"), store.OpTouch, "eve")
			create(t, n, "again")
			propose(t, n.Log, store.Command{Kind: store.KindDeleteTenant, Tenant: "again"}, store.OK)
			restore := save(t, db)
			lost := write(t, latest(t, n, "shop"), store.OpDelete, "eve")
			lostTenant := write(t, create(t, n, "again"), store.OpDelete, "eve")
			// Make the loss include an entire term.
			db.Exec(t, `UPDATE pemba_log.heads SET server = 'earlier'`)
			lostTerm := write(t, latest(t, n, "shop"), store.OpDelete, "eve")
			n.Close()
			restore()

			n = openNode(t, Config{URL: db.ThroughPgBouncer(t).OwnerURL})
			shop, again := latest(t, n, "shop"), create(t, n, "again")
			for i := range 5 {
				write(t, shop, store.OpTouch, fmt.Sprint(i))
				write(t, again, store.OpTouch, "eve")
			}
			wantValid(t, shop, "a surviving write", kept, true)
			wantValid(t, shop, "a lost write", lost, false)
			wantValid(t, shop, "a write of a lost term", lostTerm, false)
			wantValid(t, again, "a write to a lost tenant", lostTenant, false)
		})
	}
}

func TestTerms_KeepTokensAndCopiesThroughRestarts(t *testing.T) {
	server := pgtest.Start(t)
	db := server.NewDatabase(t)
	a, b := openNode(t, Config{URL: db.OwnerURL}), openNode(t, Config{URL: db.OwnerURL})
	tokens := []token{write(t, create(t, a, "shop"), store.OpTouch, "ann")}
	for _, n := range []*Node{b, a} {
		server.Restart(t)
		harness.Eventually(t, "both nodes have new connections", func() bool {
			return errors.Join(a.sendHeartbeat(t.Context()), b.sendHeartbeat(t.Context())) == nil
		})
		tokens = append(tokens, write(t, latest(t, n, "shop"), store.OpTouch, "bob"))
	}
	if tokens[0].incarnation >= tokens[1].incarnation || tokens[1].incarnation >= tokens[2].incarnation {
		t.Errorf("got the tokens %+v, want a higher incarnation after each restart", tokens)
	}
	for _, n := range []*Node{a, b, openNode(t, Config{URL: db.OwnerURL})} {
		l := latest(t, n, "shop")
		for _, k := range tokens {
			wantValid(t, l, "a write before a restart", k, true)
		}
		if _, _, rewinds := l.Store().History(); rewinds != 0 || len(n.Health().Alarms) != 0 {
			t.Errorf("got %d rewinds and the alarms %v, want none", rewinds, n.Health().Alarms)
		}
	}
	records, _ := readTrail(t, a, audit.Query{})
	wantRecords(t, records, "create_tenant default", "create_tenant shop", "write shop +ann", "write shop +bob")
}

func TestRecovery_EndsTheAlarmAndChangesTheReservedTenants(t *testing.T) {
	server := pgtest.Start(t)
	db := server.NewDatabase(t)
	if _, err := ReadLoss(t.Context(), Location{URL: db.OwnerURL}); err == nil || !strings.Contains(err.Error(), "nothing to recover") {
		t.Errorf("got %v for an unused database, want a refusal", err)
	}
	// The node does not keep the tenant, so only its heartbeats can reveal the loss.
	n := openNode(t, Config{URL: db.OwnerURL, EvictImmediately: true})
	kept, reserved := write(t, create(t, n, "shop"), store.OpTouch, "ann"), write(t, create(t, n, "_iam"), store.OpTouch, "ann")
	backup := server.Backup(t)
	beat(t, n)
	backup.RestoreOnNewTimeline(t)
	reconnect(t, n)
	if !hasAlarm(n, commitlog.AlarmDatabaseWritesLost) {
		t.Error("the node has no alarm after the loss")
	}
	n.Close()

	ended := func(id string) []store.RecordUpdate { return []store.RecordUpdate{{Key: "ended", Value: []byte(id)}} }
	n = openNode(t, Config{URL: db.OwnerURL, Reserved: []string{"_iam"}, RecoveryRecords: map[string]func(string) []store.RecordUpdate{"_iam": ended}})
	if !hasAlarm(n, commitlog.AlarmDatabaseWritesLost) {
		t.Error("a new node has no alarm before the recovery")
	}
	hasEnded := func() bool {
		_, _, exists := harness.Must(n.Peek("_iam").Store().View("_iam", 0)).Record("ended")
		return exists
	}
	write(t, latest(t, n, "_iam"), store.OpTouch, "bob")
	if hasEnded() {
		t.Error("a new term has written the records of a recovery")
	}
	later := write(t, latest(t, n, "shop"), store.OpTouch, "bob")
	harness.NoError(t, Recover(t.Context(), Location{URL: db.OwnerURL}))
	harness.Eventually(t, "the node follows the recovery without a request", hasEnded)
	wantValid(t, latest(t, n, "shop"), "a write before the loss", kept, true)
	wantValid(t, latest(t, n, "shop"), "a write after the loss", later, true)
	wantValid(t, latest(t, n, "_iam"), "a write to a reserved tenant", reserved, true)
	beat(t, n)
	if hasAlarm(n, commitlog.AlarmDatabaseWritesLost) {
		t.Error("the alarm has not ended with the recovery")
	}

	// A node that starts after a recovery finds the system tenant marked for a new term.
	n.Close()
	harness.NoError(t, Recover(t.Context(), Location{URL: db.OwnerURL}))
	wantValid(t, latest(t, openNode(t, Config{URL: db.OwnerURL}), "_iam"), "after a second recovery", reserved, true)
}

// Restoring a snapshot of a running VM loses commits without restarting PostgreSQL. The test simulates that
// by deleting rows.
func TestTerms_LossWithoutARestartEndsTheTokensOfAllTenants(t *testing.T) {
	db := newDatabaseForTest(t)
	witness, other := openNode(t, Config{URL: db.OwnerURL, EvictImmediately: true}), openNode(t, Config{URL: db.OwnerURL})
	old := write(t, create(t, witness, "shop"), store.OpTouch, "eve")
	db.Exec(t, `UPDATE pemba_log.heads SET server = 'earlier'`)
	kept := write(t, latest(t, witness, "shop"), store.OpTouch, "ann")
	lost := write(t, latest(t, witness, "shop"), store.OpDelete, "eve")
	resume := pauseHeartbeats(witness)
	db.Exec(t, fmt.Sprintf(`DELETE FROM pemba_log.entries WHERE tenant = 'shop' AND revision > %d;
		UPDATE pemba_log.audit_progress SET revision = least(revision, %[1]d); UPDATE pemba_log.nodes SET heartbeats = 0 WHERE process = %d`,
		kept.revision, witness.roster.process))
	loaded := latest(t, other, "shop")
	write(t, loaded, store.OpTouch, "bob")
	// The witness notices the loss only after the recovery, which must not raise the alarm again.
	harness.NoError(t, Recover(t.Context(), Location{URL: db.OwnerURL}))
	resume()
	beat(t, witness)
	harness.Eventually(t, "the other node refuses the token without a request", func() bool {
		return !loaded.Store().Contains(lost.cluster, lost.incarnation, lost.revision)
	})
	wantValid(t, latest(t, witness, "shop"), "a lost write", lost, false)
	wantValid(t, loaded, "a write of an earlier term", old, true)
	if hasAlarm(witness, commitlog.AlarmDatabaseWritesLost) {
		t.Errorf("got the alarms %v after the recovery, want none", witness.Health().Alarms)
	}
}

func TestTerms_PurgedRowOfAPausedNodeEndsNoTokens(t *testing.T) {
	db := newDatabaseForTest(t)
	paused, other := openNode(t, Config{URL: db.OwnerURL}), openNode(t, Config{URL: db.OwnerURL})
	kept := write(t, create(t, other, "shop"), store.OpTouch, "ann")
	resume := pauseHeartbeats(paused)
	db.Exec(t, fmt.Sprintf(`UPDATE pemba_log.nodes SET joined = joined - interval '1 year';
		UPDATE pemba_log.nodes SET seen = joined WHERE process = %d`, paused.roster.process))
	beat(t, other)
	resume()
	beat(t, paused)
	wantValid(t, latest(t, other, "shop"), "after the purge", kept, true)
}

func TestStandby_AlarmNamesALostOrUnconfiguredOne(t *testing.T) {
	g := pgtest.StartGroup(t, pgtest.GroupConfig{Standbys: 1})
	n := openNode(t, Config{URL: g.Primary.NewDatabase(t).OwnerURL})
	want := func(text string) {
		t.Helper()
		harness.Eventually(t, fmt.Sprintf("the alarm is %q", text), func() bool {
			alarms := n.Health().Alarms
			return (text == "" && len(alarms) == 0) ||
				(text != "" && len(alarms) == 1 && alarms[0].Cause == commitlog.AlarmNoSynchronousStandby && strings.Contains(alarms[0].Detail, text))
		})
	}
	want("")
	g.Detach(t)
	want("commits are waiting for a synchronous standby")
	g.Primary.Set(t, "synchronous_standby_names", "")
	want("no longer has a synchronous standby")
	g.Attach(t)
	g.Primary.Set(t, "synchronous_standby_names", "ANY 1 (*)")
	want("")
}
