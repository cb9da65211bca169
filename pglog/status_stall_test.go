//go:build external

package pglog

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/pgtest"
)

func TestStall_IsJudgedForEachTenant(t *testing.T) {
	t.Parallel()
	db := newDatabaseForTest(t)
	n, other := openNode(t, Config{URL: db.OwnerURL, NodeID: "n1"}), openNode(t, Config{URL: db.OwnerURL, NodeID: "n2"})
	free, locked, rejected := create(t, n, "free"), create(t, n, "locked"), create(t, n, "refused")
	create(t, n, "undeleted")
	db.Exec(t, `ALTER TABLE pemba_log.entries ADD CONSTRAINT fault CHECK (tenant <> 'refused') NOT VALID`)
	holder := pgtest.Connect(t, db.OwnerURL)
	harness.Must(holder.Exec(t.Context(), `BEGIN; SELECT FROM pemba_log.heads WHERE tenant IN ('locked', 'undeleted') FOR UPDATE`))
	for l, c := range map[*Log]store.Command{
		locked:   change("locked", store.OpTouch, "ann"),
		rejected: change("refused", store.OpTouch, "ann"),
		n.Log:    {Kind: store.KindDeleteTenant, Tenant: "undeleted"},
	} {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		if _, err := l.Propose(ctx, c); err == nil {
			t.Errorf("the command for %s has committed, want an error", c.Tenant)
		}
		cancel()
	}
	n.evict(locked)
	harness.Eventually(t, "the other node sees exactly the stalled tenants", func() bool {
		out, err := free.Propose(t.Context(), change("free", store.OpTouch, "ann"))
		if rejection, ok := errors.AsType[*pgconn.PgError](err); ok && rejection.ConstraintName == "fault" {
			// The write shared a statement with a probe of the refused tenant, so both were rolled back.
			return false
		}
		if err != nil || out.Code != store.OK {
			t.Errorf("a write to the free tenant has the outcome %q and the error %v, want %q", out.Code, err, store.OK)
		}
		var tenants []string
		for _, p := range other.Nodes(t.Context())[0].Problems(false) {
			if p.Cause == commitlog.AlarmWritesStalled {
				tenants = append(tenants, p.Tenant)
			}
		}
		return slices.Equal(tenants, []string{"locked", "refused", "undeleted"})
	})

	harness.Must(holder.Exec(t.Context(), `ROLLBACK`))
	db.Exec(t, `ALTER TABLE pemba_log.entries DROP CONSTRAINT fault`)
	propose(t, other.Log, store.Command{Kind: store.KindDeleteTenant, Tenant: "undeleted"}, store.OK)
	harness.Eventually(t, "the alarm clears without another write", func() bool { return !hasAlarm(n, commitlog.AlarmWritesStalled) })
	if has(latest(t, n, "locked"), "ann") {
		t.Error("the abandoned write has taken effect")
	}
}

func TestStall_TenantCannotBeLoaded(t *testing.T) {
	t.Parallel()
	db := newDatabaseForTest(t)
	n := openNode(t, Config{URL: db.OwnerURL})
	propose(t, n.Log, store.Command{Kind: store.KindCreateTenant, Tenant: "cold"}, store.OK)
	db.Exec(t, `ALTER FUNCTION pemba_log.read_entries RENAME TO missing`)
	if _, err := n.Open(t.Context(), "cold"); err == nil {
		t.Fatal("the tenant has loaded, want an error")
	}
	harness.Eventually(t, "the tenant is stalled", func() bool {
		return slices.ContainsFunc(n.Health().Alarms, func(a commitlog.Alarm) bool { return a.Cause == commitlog.AlarmWritesStalled && a.Tenant == "cold" })
	})
	db.Exec(t, `ALTER FUNCTION pemba_log.missing RENAME TO read_entries`)
	harness.Eventually(t, "the alarm clears without another request", func() bool { return !hasAlarm(n, commitlog.AlarmWritesStalled) })
}
