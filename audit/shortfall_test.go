package audit

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/pemba-authz/pemba/store"
)

func TestTrail_ReportsThatItIsShorterThanItShouldBe(t *testing.T) {
	const day = 24 * time.Hour
	// Each day has a segment of about 200 bytes, so the small trail holds fewer than ten days.
	for size, isShort := range map[int64]bool{1500: true, 1 << 20: false} {
		synctest.Test(t, func(t *testing.T) {
			trail := open(t, t.TempDir(), Options{Keep: 20 * day, Size: size, Log: slog.New(slog.DiscardHandler)})
			defer closed(t, trail)
			now := time.Now()
			revision := uint64(0)
			change := func(tenant, caller string) {
				revision++
				command := &store.Command{Kind: store.KindWrite, Tenant: tenant, Actor: caller, Event: []byte("event")}
				trail.Changed(&store.Effect{Revision: revision, Incarnation: 1, Time: now.UnixNano(), Command: command})
			}
			shortfallAt := func(clusterTime time.Time) Shortfall {
				trail.Applied(revision, clusterTime.UnixNano())
				<-time.After(2 * time.Minute)
				synctest.Wait()
				return trail.Shortfalls()["changes"]
			}
			for range 25 {
				now = now.Add(day + time.Hour)
				for _, caller := range []string{"loop", "loop", "loop", "app", "app"} {
					change("busy", caller)
				}
				for range 4 {
					change("quiet", "ops")
				}
			}
			got := shortfallAt(now)
			if isShort && (got.Missing < 10*day || got.Missing > 20*day || got.Tenant != "busy" || got.Caller != "loop") {
				t.Errorf("with %d bytes: got %+v, want 10 to 20 missing days, the tenant busy and the caller loop", size, got)
			}
			if !isShort && got != (Shortfall{}) {
				t.Errorf("with %d bytes: got %+v, want no shortfall, because records were deleted only for their age", size, got)
			}
			if got := shortfallAt(now.Add(20 * day)); got != (Shortfall{}) {
				t.Errorf("with %d bytes, after the deleted records would have expired: got %+v, want no shortfall", size, got)
			}
		})
	}
}
