package cluster

import (
	"time"

	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/internal/tenantname"
	"github.com/pemba-authz/pemba/store"
)

const (
	// maxExpiredTuples and maxExpiredCommands limit the deletions that are proposed together, so that
	// they do not delay other writes.
	maxExpiredTuples   = 4_000
	maxExpiredCommands = 64
	// ReservedExpiredRetention is the minimum time for which a reserved tenant keeps an expired tuple.
	ReservedExpiredRetention = commitlog.ReservedExpiredRetention
)

// deleteExpired deletes a limited number of expired tuples, and reports whether more may remain. It does
// nothing unless this node is the leader.
//
// An expired tuple is kept for the history retention period, as measured by the watermark, so that it can
// still appear in the explanation of a denied check.
func (hk *housekeeper) deleteExpired() bool {
	if !hk.IsLeader() {
		return false
	}
	more, err := hk.deleteSomeExpired()
	if err != nil && hk.IsLeader() && !hk.isStopping() {
		hk.log.Warn("failed to delete expired tuples", "err", err)
	}
	return more
}

// deleteSomeExpired deletes up to maxExpiredTuples expired tuples of each tenant, so that a large
// tenant does not delay the others. It reports whether it has made progress and more may remain.
func (hk *housekeeper) deleteSomeExpired() (more bool, err error) {
	agreed, err := hk.agreedTime(hk.ctx)
	if err != nil {
		return false, err
	}
	now := agreed.Watermark.Time

	var commands []store.Command
	var tuples int
	var hitLimit, progressed bool
	tenants := hk.store.Tenants()
	for i, t := range tenants {
		// Skip tenants that are being restored. A restore ends by comparing the tuple count with its source,
		// and a deletion would make that check fail.
		if !tenantname.Name(t.Name).IsRestoring() {
			keys := hk.store.Expired(t.Name, now-int64(hk.expiredRetention(t.Name)), maxExpiredTuples)
			c := store.Command{Kind: store.KindWrite, Tenant: t.Name, Incarnation: t.Incarnation, Actor: actor}
			commands = append(commands, store.DeleteExpired(c, keys)...)
			tuples += len(keys)
			hitLimit = hitLimit || len(keys) == maxExpiredTuples
		}

		if tuples >= maxExpiredTuples || len(commands) >= maxExpiredCommands || i == len(tenants)-1 {
			accepted, err := hk.proposer.proposeAllLocal(commands)
			if err != nil {
				return false, err
			}
			commands = nil
			tuples = 0
			progressed = progressed || accepted
		}
	}
	return hitLimit && progressed, nil
}

// expiredRetention returns how long a tenant keeps its expired tuples.
func (hk *housekeeper) expiredRetention(tenant string) time.Duration {
	retention := hk.memory.shortenedRetention(hk.cfg.HistoryRetention)
	if tenantname.Name(tenant).IsReserved() {
		return max(retention, ReservedExpiredRetention)
	}
	return retention
}
