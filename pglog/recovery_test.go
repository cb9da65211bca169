//go:build external

package pglog

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/test/pgtest"
)

// recoverDatabase runs a recovery with the default timeline, and returns that timeline.
func recoverDatabase(t *testing.T, url string) int64 {
	t.Helper()
	r, err := OpenRecovery(t.Context(), Location{URL: url})
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	timeline, err := r.LossTimeline(0)
	if err == nil {
		err = r.Run(t.Context(), timeline)
	}
	if err != nil {
		t.Fatalf("recover: %v", err)
	}
	return timeline
}

// safeRevisions returns, for each earlier incarnation of a log, the last revision whose tokens are valid.
func safeRevisions(t *testing.T, l *Log) (revisions []uint64) {
	t.Helper()
	v, err := l.Store().View(store.SystemTenant, 0)
	if err != nil {
		t.Fatal(err)
	}
	for p := range v.Predecessors() {
		revisions = append(revisions, p.Revision)
	}
	return revisions
}

func TestRecovery_KeepsOnlyTheTokensBeforeTheLoss(t *testing.T) {
	server := pgtest.Start(t)
	db := server.NewDatabase(t)
	// The node does not keep the tenant, so only its heartbeats can reveal the loss.
	n := openNode(t, Config{URL: db.OwnerURL, EvictAtOnce: true})
	kept := propose(t, create(t, n, "shop"), change("shop", store.OpTouch, "ann"), store.OK)
	backup := server.Backup(t)
	lost := propose(t, latest(t, n, "shop"), change("shop", store.OpDelete, "ann"), store.OK)
	beat(t, n)
	backup.RestoreOnNewTimeline(t)
	for n.sendHeartbeat(t.Context()) != nil && sleep(t.Context(), failurePause) {
		// The node replaces its broken connections.
	}
	if !hasAlarm(n, commitlog.AlarmLostWrites) {
		t.Error("the node has no alarm after the loss")
	}
	n.Close()

	n = openNode(t, Config{URL: db.OwnerURL})
	if !hasAlarm(n, commitlog.AlarmLostWrites) {
		t.Error("a new node has no alarm before the recovery")
	}
	if reused := propose(t, latest(t, n, "shop"), change("shop", store.OpTouch, "bob"), store.OK); reused.Revision != lost.Revision {
		t.Fatalf("the new write has revision %d, want that of the lost one, %d", reused.Revision, lost.Revision)
	}
	var want []uint64
	for range 2 {
		if timeline := recoverDatabase(t, db.OwnerURL); timeline != 2 {
			t.Errorf("the timeline of the loss is %d, want 2", timeline)
		}
		want = append(want, kept.Revision)
		l := latest(t, n, "shop")
		if got := safeRevisions(t, l); !slices.Equal(got, want) || !has(l, "bob") {
			t.Errorf("tokens are valid up to the revisions %v, want %v and the write since the loss", got, want)
		}
	}
	beat(t, n)
	if hasAlarm(n, commitlog.AlarmLostWrites) {
		t.Error("the alarm has not ended with the recovery")
	}
}

func TestRecovery_MarksAllHeadsAndKeepsNoTokenOfTheSameTimeline(t *testing.T) {
	db := newDatabaseForTest(t)
	if _, err := OpenRecovery(t.Context(), Location{URL: db.OwnerURL}); err == nil || !strings.Contains(err.Error(), "nothing to recover") {
		t.Errorf("got %v for an unused database, want a refusal", err)
	}
	n := openNode(t, Config{URL: db.OwnerURL})
	create(t, n, "shop")
	db.Exec(t, fmt.Sprintf(`SELECT pemba_log.change_head('t' || i, '', 0, 1, '', false, NULL, false, 1, '', 0) FROM generate_series(1, %d) AS i`, 2*recoveryBatch))
	// This node notices the loss only after the recovery, which must not raise the alarm again.
	resume := pauseHeartbeats(n)
	db.Exec(t, `UPDATE pemba_log.nodes SET heartbeats = 0`)
	recoverDatabase(t, db.OwnerURL)
	resume()
	beat(t, n)
	if got := safeRevisions(t, latest(t, n, "shop")); !slices.Equal(got, []uint64{0}) || hasAlarm(n, commitlog.AlarmLostWrites) {
		t.Errorf("got valid tokens up to the revisions %v and the alarms %v, want none of either", got, n.Health().Alarms)
	}
	if missed := strings.TrimSpace(db.Query(t, `SELECT count(*) FROM pemba_log.heads WHERE incarnation = 1`)); missed != "0" {
		t.Errorf("the recovery has missed %s heads", missed)
	}
}

func TestDamage_RaisesAnAlarmUntilTheTenantIsDeleted(t *testing.T) {
	db := newDatabaseForTest(t)
	writer, reader := openNode(t, Config{URL: db.OwnerURL}), openNode(t, Config{URL: db.OwnerURL})
	propose(t, create(t, writer, "shop"), change("shop", store.OpTouch, "ann"), store.OK)
	db.Exec(t, `UPDATE pemba_log.entries SET data = data || 'x'::bytea WHERE tenant = 'shop'`)
	_, err := reader.Open(t.Context(), "shop")
	reader.forgetDeletedDamage()
	if !errors.Is(err, commitlog.ErrDamaged) || !hasAlarm(reader, commitlog.AlarmDamagedTenant) {
		t.Errorf("got the error %v and the alarms %v, want both to report the damage", err, reader.Health().Alarms)
	}
	propose(t, writer.Log, store.Command{Kind: store.KindDeleteTenant, Tenant: "shop"}, store.OK)
	reader.forgetDeletedDamage()
	if hasAlarm(reader, commitlog.AlarmDamagedTenant) {
		t.Error("the alarm has not ended with the deletion")
	}
}
