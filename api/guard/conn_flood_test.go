package guard

import (
	"fmt"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/test/harness"
)

// balancer is the address that honest clients share with a flood.
const balancer = "192.0.2.1"

func (t *connTable) removeAll(conns []*conn) {
	for _, c := range conns {
		t.remove(c)
	}
}

func TestConnections_DoNotWaitBehindAFlood(t *testing.T) {
	for name, flood := range map[string]struct {
		size               int
		interval, lifetime time.Duration
	}{
		"idle":                   {1, 130 * time.Millisecond, connectTimeout},
		"barely fills the share": {1, 400 * time.Millisecond, time.Hour},
		"closed by the attacker": {1, 130 * time.Millisecond, 3 * time.Second},
		"closed quickly":         {1, 10 * time.Millisecond, 200 * time.Millisecond},
		"closed all at once":     {12, 4900 * time.Millisecond, 4800 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			withTable(t, func(t *testing.T, table *connTable, connect func(string, int) []*conn) {
				for began := time.Now(); time.Since(began) < 4*floodWindow && !t.Failed(); <-time.After(flood.interval) {
					idle := connect(balancer, flood.size)
					time.AfterFunc(flood.lifetime, func() { table.removeAll(idle) })
					if time.Since(began) < floodWindow {
						continue
					}

					honest := connect(balancer, 1)
					wantStates(t, honest, 0, 0)
					harness.NoError(t, table.assign(honest[0], work.Tenant("shop")))
					table.removeAll(honest)
				}
			})
		})
	}
}

func TestConnections_WaitUnlessHalfOfTheShareHasEndedRecently(t *testing.T) {
	for _, test := range []struct {
		ended                   int
		pause                   time.Duration
		wantWaiting, wantClosed int
	}{
		{ended: 5, wantWaiting: 8},
		{ended: 6, wantClosed: 8},
		{ended: 6, pause: floodWindow - time.Second, wantClosed: 8},
		{ended: 6, pause: floodWindow, wantWaiting: 8},
	} {
		t.Run(fmt.Sprintf("%d ended %v ago", test.ended, test.pause), func(t *testing.T) {
			withTable(t, func(t *testing.T, table *connTable, connect func(string, int) []*conn) {
				conns := connect(balancer, 12)
				table.removeAll(conns[:test.ended])
				for _, c := range conns[test.ended:] {
					harness.NoError(t, table.assign(c, work.Tenant("shop")))
				}

				<-time.After(test.pause)
				wantStates(t, connect(balancer, 20), test.wantWaiting, test.wantClosed)
			})
		})
	}
}

func TestConnections_OfABurstWaitBesideHealthChecksAndOtherAddressesFloods(t *testing.T) {
	withTable(t, func(t *testing.T, table *connTable, connect func(string, int) []*conn) {
		for range 30 {
			connect("192.0.2.2", 5)
			table.removeAll(connect(balancer, 1))
			<-time.After(time.Second / 2)
		}

		burst := connect(balancer, 30)
		for _, c := range burst {
			harness.NoError(t, table.await(t.Context(), c))
			harness.NoError(t, table.assign(c, work.Tenant("shop")))
		}
		wantStates(t, burst, 0, 0)
	})
}

func TestConnections_ManyAddressesNeitherGrowTheTableNorHideAFlood(t *testing.T) {
	withTable(t, func(t *testing.T, table *connTable, connect func(string, int) []*conn) {
		table.removeAll(connect(balancer, 12))
		connect(balancer, 12)

		for i := range 1000 {
			table.removeAll(connect(fmt.Sprintf("10.0.%d.%d", i/256, i%256), 3))
		}

		if got := len(table.ended); got > table.limit {
			t.Errorf("got counts for %d addresses, want at most %d", got, table.limit)
		}
		wantStates(t, connect(balancer, 1), 0, 0)
	})
}

func TestRecentCount_ForgetsEachEventAfterTheWindow(t *testing.T) {
	var count recentCount
	now := time.Now()
	for i := range int64(20) {
		count.add(now)
		if got, want := count.total(now), min(i+1, 5); got != want {
			t.Errorf("after event %d: got %d, want %d", i, got, want)
		}
		now = now.Add(floodWindow / 5)
	}
}
