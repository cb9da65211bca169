//go:build external

package pglog

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/cluster/member"
	"github.com/pemba-authz/pemba/internal/testing/harness"
	"github.com/pemba-authz/pemba/internal/testing/pgtest"
	"github.com/pemba-authz/pemba/store"
)

const year = 365 * 24 * time.Hour

// setDatabaseClock makes the nodes see the database's clock shifted by offset. A node must have created the tables.
func setDatabaseClock(t *testing.T, db *pgtest.Database, offset time.Duration) {
	t.Helper()
	db.Exec(t, fmt.Sprintf(`CREATE OR REPLACE FUNCTION pemba_log.require_commit() RETURNS timestamptz LANGUAGE sql AS
		$$ SELECT clock_timestamp() + make_interval(secs => %f) $$`, offset.Seconds()))
}

// compareClocks returns when each node has compared its time with the database's clock, and has the newest record.
func compareClocks(t *testing.T, nodes ...*Node) {
	t.Helper()
	for _, n := range nodes {
		latest(t, n, store.SystemTenant)
		result := n.clock.nextComparison.Load()
		n.clock.doubt()
		<-result.done
		if result.err != nil {
			t.Fatal(result.err)
		}
	}
}

// wantOffset checks that a time is about the real time plus want. The offsets of these tests are far larger than any delay.
func wantOffset(t *testing.T, what string, got int64, want time.Duration) {
	t.Helper()
	if offset := time.Until(time.Unix(0, got)); (offset - want).Abs() > 5*time.Minute {
		t.Errorf("%s is %v ahead of the real time, want %v", what, offset, want)
	}
}

func timeOf(t *testing.T, l *Log) int64 {
	t.Helper()
	v, err := l.Store().View(l.tenant, 0)
	if err != nil {
		t.Fatal(err)
	}
	return l.TimeOf(v)
}

// withRequestID returns a write whose request ID is from the real time.
func withRequestID(tenant, user string) store.Command {
	c := change(tenant, store.OpCreate, user)
	ms := time.Now().UnixMilli()
	c.RequestID = fmt.Sprintf("%08x-%04x-7000-8000-%012x", ms>>16, ms&0xffff, newID()&0xffffffff)
	return c
}

// largeJumps returns the pending jumps of the database, without those that a long delay may have caused.
func largeJumps(t *testing.T, n *Node) []store.Jump {
	t.Helper()
	record, _ := latest(t, n, store.SystemTenant).Store().Clock()
	return slices.DeleteFunc(slices.Clone(record.Jumps), func(j store.Jump) bool { return j.By < time.Hour })
}

func hasTimeAlarm(n *Node, cause member.AlarmCause) bool {
	n.updateTimeAlarms()
	return slices.ContainsFunc(n.alarms.Active(), func(a member.Alarm) bool { return a.Cause == cause })
}

func TestClock_JumpIsPendingAndTakenBack(t *testing.T) {
	db := newDatabaseForTest(t)
	config := Config{URL: db.OwnerURL, Reserved: []string{"_iam"}, EvictAtOnce: true}
	a, b := openNode(t, config), openNode(t, config)
	iam, shop := create(t, a, "_iam"), create(t, a, "shop")
	idle := create(t, a, "idle").Store().Revision()
	early := withRequestID("shop", "ann")
	propose(t, shop, early, store.OK)

	setDatabaseClock(t, db, year)
	for _, n := range []*Node{a, b} {
		wantOffset(t, "the time of a read at latest", timeOf(t, latest(t, n, "shop")), year)
		wantOffset(t, "the reliable time", n.ReliableTime(), 0)
	}
	if jumps := largeJumps(t, a); len(jumps) != 1 {
		t.Errorf("two nodes have recorded the jumps %v, want one", jumps)
	}
	propose(t, shop, change("shop", store.OpTouch, "bob"), store.OK)
	if out := propose(t, shop, early, store.OK); !out.Replayed {
		t.Error("the tenant has forgotten a request ID because of the jump")
	}
	create(t, b, "new")
	issuedAt := timeOf(t, iam)

	setDatabaseClock(t, db, 0)
	compareClocks(t, a, b)
	wantOffset(t, "the time of a copy that has missed the correction", timeOf(t, shop), 0)
	for _, tenant := range []string{"shop", "new"} {
		wantOffset(t, "the time in the store of "+tenant, latest(t, b, tenant).Store().Time(), 0)
		propose(t, latest(t, a, tenant), withRequestID(tenant, "cat"), store.OK)
	}
	harness.Eventually(t, "the credentials of the jump are void", func() bool {
		record, _ := iam.Store().Clock()
		return record.IsVoid(0, issuedAt)
	})
	if got := latest(t, a, "idle").Store().Revision(); got != idle {
		t.Errorf("a tenant that was only read has the revision %d, want %d", got, idle)
	}
	wantOffset(t, "the time in a tenant that is created later", create(t, a, "later").Store().Time(), 0)
}

func TestClock_BehindNeedsTheOperator(t *testing.T) {
	db := newDatabaseForTest(t)
	first := openNode(t, Config{URL: db.OwnerURL})
	propose(t, create(t, first, "shop"), change("shop", store.OpTouch, "ann"), store.OK)
	setDatabaseClock(t, db, -year)
	compareClocks(t, first)
	wantOffset(t, "the time", first.Now().UnixNano(), 0)
	first.Close()

	n := openNode(t, Config{URL: db.OwnerURL})
	wantOffset(t, "the time of a new node", n.Now().UnixNano(), 0)
	wantOffset(t, "the reliable time", n.ReliableTime(), -year)
	if !hasTimeAlarm(n, member.AlarmTimeAhead) {
		t.Error("the alarm time_ahead is not active")
	}
	if err := n.ResetTime(t.Context(), time.Hour, "operator", ""); err == nil {
		t.Error("a reset by an amount that the operator has not confirmed has succeeded")
	}
	harness.Eventually(t, "the reset succeeds", func() bool {
		ahead, err := n.TimeAhead(t.Context())
		return err == nil && n.ResetTime(t.Context(), ahead, "operator", "") == nil
	})
	wantOffset(t, "the time after the reset", latest(t, n, "shop").Store().Time(), -year)
	harness.Eventually(t, "only the node's own clock is reported", func() bool {
		return !hasTimeAlarm(n, member.AlarmTimeAhead) && hasTimeAlarm(n, member.AlarmClockWrong)
	})
}

func TestClock_JumpWhileNoNodeRunsIsPendingForTheOperator(t *testing.T) {
	db := newDatabaseForTest(t)
	openNode(t, Config{URL: db.OwnerURL}).Close()
	setDatabaseClock(t, db, year)
	n := openNode(t, Config{URL: db.OwnerURL})
	wantOffset(t, "the reliable time", n.ReliableTime(), 0)
	setDatabaseClock(t, db, 0)
	compareClocks(t, n)
	wantOffset(t, "the time", n.Now().UnixNano(), year)
	if jumps := largeJumps(t, n); len(jumps) != 1 || !jumps[0].NeedsOperator {
		t.Errorf("the jumps are %v, want one that needs the operator", jumps)
	}
}

// shiftCopy changes the node's copy of the time, as a suspension or a drift of its monotonic clock does.
func shiftCopy(n *Node, by time.Duration) {
	for {
		old := n.clock.setting.Load()
		next := *old
		next.time += int64(by)
		if n.clock.setting.CompareAndSwap(old, &next) {
			return
		}
	}
}

func TestClock_SuspendedNodeCatchesUpWithoutAJump(t *testing.T) {
	db := newDatabaseForTest(t)
	other, n := openNode(t, Config{URL: db.OwnerURL}), openNode(t, Config{URL: db.OwnerURL})
	l := create(t, n, "shop")
	shiftCopy(n, -year)
	if _, err := l.ReadIndex(t.Context()); err != nil {
		t.Fatal(err)
	}
	wantOffset(t, "the time after a round", l.Now().UnixNano(), 0)
	if jumps := largeJumps(t, other); len(jumps) > 0 {
		t.Errorf("the suspension of one node was recorded as the jumps %v", jumps)
	}
}

func TestClock_MakesUpDriftGradually(t *testing.T) {
	db := newDatabaseForTest(t)
	n := openNode(t, Config{URL: db.OwnerURL})
	setDatabaseClock(t, db, -5*time.Second)
	harness.Eventually(t, "the time slows down", func() bool {
		compareClocks(t, n)
		s := n.clock.setting.Load()
		const elapsed = int64(member.SlewRate * time.Second)
		return s.at(s.mono+elapsed)-s.time == elapsed-int64(time.Second)
	})
}

func TestReliableTime_StopsWhileTheNodeIsCutOff(t *testing.T) {
	// The node has seen the jump, and has then had no contact for two hours.
	const start, absent = int64(50 * year), int64(2 * time.Hour)
	then, jumped := monotonic()-absent, start+int64(year)
	l := &Log{node: &Node{clock: newClock(nil)}}
	l.node.clock.reading.Store(&clockReading{time: jumped, began: then, ended: then})
	l.node.clock.setting.Store(&clockSetting{record: store.Clock{Jumps: []store.Jump{{To: jumped, By: year}}}, time: jumped, mono: then})
	if got := time.Duration(l.ReliableTime() - start); got != store.ClockTolerance {
		t.Errorf("the reliable time has advanced by %v, want %v", got, store.ClockTolerance)
	}
}
