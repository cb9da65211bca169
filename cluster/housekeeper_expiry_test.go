package cluster

import (
	"testing"
	"time"

	"github.com/pemba-authz/pemba/internal/tenantname"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// expiring returns a command that writes tuples from..to-1 with an expiry.
func expiring(tenant string, from, to int, at time.Time) store.Command {
	c := store.Command{Kind: store.KindWrite, Tenant: tenant}
	for i := from; i < to; i++ {
		tp := viewer(i)
		tp.ExpireTime = tuple.ExpireAt(at)
		c.Updates = append(c.Updates, store.Update{Op: store.OpTouch, Tuple: tp})
	}
	return c
}

func TestExpired_AreDeletedAfterTheRetention(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		ids := l.startThree(t, func(c *Config) { c.HistoryRetention = 20 * time.Second })
		first := l.leaderOf(t, ids...)
		n := l.running(first)
		soon := n.Now().Add(time.Second)
		for _, tenant := range []string{"_reserved", tenantname.Name("x").Restoring()} {
			propose(t, n, store.Command{Kind: store.KindCreateTenant, Tenant: tenant})
			propose(t, n, expiring(tenant, 0, 1, soon))
		}
		// A reserved tenant keeps its expired tuples for a day.
		propose(t, n, expiring("_reserved", 1, 2, soon.Add(-ReservedExpiredRetention)))
		const many = 2*maxExpiredTuples + 500
		propose(t, n, expiring(DefaultTenant, 0, many, soon))
		stored := func(want int64) {
			t.Helper()
			for _, id := range ids {
				if n := l.running(id); n != nil && n.Store().Stats().Tuples != want {
					t.Fatalf("%s stores %d tuples, want %d", id, n.Store().Stats().Tuples, want)
				}
			}
		}
		<-time.After(19 * time.Second)
		stored(many + 2)
		propose(t, n, write(7))
		propose(t, n, expiring(DefaultTenant, 8, 9, soon.Add(time.Hour)))
		l.stop(first) // the next leader continues
		<-time.After(3 * maxStep)
		// What remains: the renewed tuples, the younger tuple of the reserved tenant, and the tuple of the tenant being restored.
		stored(4)
	})
}
