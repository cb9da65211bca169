//go:build external

package pglog

import (
	"errors"
	"testing"

	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/store"
)

func TestCorruption_RaisesAnAlarmUntilTheTenantIsDeleted(t *testing.T) {
	db := newDatabaseForTest(t)
	writer, reader := openNode(t, Config{URL: db.OwnerURL}), openNode(t, Config{URL: db.OwnerURL})
	propose(t, create(t, writer, "shop"), change("shop", store.OpTouch, "ann"), store.OK)
	db.Exec(t, `UPDATE pemba_log.entries SET data = data || 'x'::bytea WHERE tenant = 'shop'`)
	_, err := reader.Open(t.Context(), "shop")
	reader.forgetDeletedCorruption()
	if !errors.Is(err, commitlog.ErrCorrupt) || !hasAlarm(reader, commitlog.AlarmTenantCorrupt) {
		t.Errorf("got the error %v and the alarms %v, want both to report the damage", err, reader.Health().Alarms)
	}
	propose(t, writer.Log, store.Command{Kind: store.KindDeleteTenant, Tenant: "shop"}, store.OK)
	reader.forgetDeletedCorruption()
	if hasAlarm(reader, commitlog.AlarmTenantCorrupt) {
		t.Error("the alarm has not ended with the deletion")
	}
}
