//go:build external

package pglog

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/pgtest"
)

const year = 365 * 24 * time.Hour

// setDatabaseClock makes the nodes see the database's clock shifted by offset. A node must have created the tables.
func setDatabaseClock(t *testing.T, db *pgtest.Database, offset time.Duration) {
	t.Helper()
	db.Exec(t, fmt.Sprintf(`CREATE OR REPLACE FUNCTION pemba_log.require_commit() RETURNS timestamptz LANGUAGE sql AS
		$$ SELECT clock_timestamp() + make_interval(secs => %f) $$`, offset.Seconds()))
}

// wantOffset checks that a time is about the real time plus want. The offsets of these tests are far larger than any delay.
func wantOffset(t *testing.T, what string, got int64, want time.Duration) {
	t.Helper()
	if offset := time.Until(time.Unix(0, got)); (offset - want).Abs() > 5*time.Minute {
		t.Errorf("%s is %v ahead of the real time, want %v", what, offset, want)
	}
}

// latestTime returns the time that n would use for a read with the consistency mode latest.
func latestTime(t *testing.T, n *Node) int64 {
	t.Helper()
	latest(t, n, store.SystemTenant)
	now, err := n.Clock().Verified(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return now.Time()
}

// withRequestID returns a write whose request ID has a timestamp of the real time plus offset.
func withRequestID(tenant, user string, offset time.Duration) store.Command {
	c := change(tenant, store.OpCreate, user)
	ms := time.Now().Add(offset).UnixMilli()
	c.RequestID = fmt.Sprintf("%08x-%04x-7000-8000-%012x", ms>>16, ms&0xffff, newID()&0xffffffff)
	return c
}

func hasClockAlarm(n *Node) bool {
	return slices.ContainsFunc(n.alarms.Active(), func(a commitlog.Alarm) bool { return a.Cause == commitlog.AlarmClockSkew })
}

func TestClock_FollowsAJumpOfTheDatabaseAndItsReturn(t *testing.T) {
	db := newDatabaseForTest(t)
	config := Config{URL: db.OwnerURL, EvictImmediately: true}
	a, b := openNode(t, config), openNode(t, config)
	shop := create(t, a, "shop")
	early := withRequestID("shop", "ann", 0)
	propose(t, shop, early, store.OK)

	setDatabaseClock(t, db, year)
	for _, n := range []*Node{a, b, openNode(t, config)} {
		wantOffset(t, "the time of a read at latest", latestTime(t, n), year)
		wantOffset(t, "the watermark", n.watermark(), 0)
	}
	if out := propose(t, shop, early, store.OK); !out.Replayed {
		t.Error("the tenant has forgotten a request ID because of the jump")
	}
	create(t, b, "new")

	setDatabaseClock(t, db, 0)
	wantOffset(t, "the time after the jump", latestTime(t, a), 0)
	for _, tenant := range []string{"shop", "new"} {
		propose(t, latest(t, a, tenant), withRequestID(tenant, "cat", 0), store.OK)
		wantOffset(t, "the time in the store of "+tenant, latest(t, b, tenant).Store().Time(), 0)
	}
}

func TestClock_StaysAtTheWatermarkUntilAReset(t *testing.T) {
	db := newDatabaseForTest(t)
	first := openNode(t, Config{URL: db.OwnerURL})
	propose(t, create(t, first, "shop"), change("shop", store.OpTouch, "ann"), store.OK)
	setDatabaseClock(t, db, -year)
	wantOffset(t, "the time", latestTime(t, first), 0)
	first.Close()

	n, other := openNode(t, Config{URL: db.OwnerURL}), openNode(t, Config{URL: db.OwnerURL})
	wantOffset(t, "the time of a new node", latestTime(t, n), 0)
	harness.Eventually(t, "the alarm is raised", func() bool { return hasClockAlarm(n) })
	propose(t, latest(t, n, "shop"), withRequestID("shop", "bob", 0), store.OK)

	wall := n.Clock().Read().Wall
	propose(t, n.Log, store.Command{Kind: store.KindResetTime, Time: wall, Watermark: store.Watermark{Resets: 1, Time: wall}}, store.OK)
	wantOffset(t, "the time of another node after the reset", latestTime(t, other), -year)
	propose(t, latest(t, other, "shop"), withRequestID("shop", "cat", -year), store.OK)
	wantOffset(t, "the tenant's watermark", latest(t, n, "shop").Store().Watermark().Time, -year)
	harness.Eventually(t, "the alarm ends", func() bool { return !hasClockAlarm(n) })
}

// After a suspension or a step of its own clock, a node's estimate of the database's clock is wrong.
func TestClock_MeasuresTheDatabasesClockAfterAStep(t *testing.T) {
	n := openNode(t, Config{URL: newDatabaseForTest(t).OwnerURL})
	for _, step := range []time.Duration{year, -year} {
		n.db.clock.offset.Add(int64(step))
		now, err := n.Clock().Verified(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		wantOffset(t, "the time", now.Time(), 0)
	}
}
