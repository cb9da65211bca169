package pglog

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/internal/tenantname"
	"github.com/pemba-authz/pemba/store"
)

const (
	// maxMaintainers limits the number of tenants that a node maintains concurrently. maxDue limits the
	// number of due tenants that one query returns.
	maxMaintainers = 3
	maxDue         = 2000
	// retrySteps is the delay, in multiples of Config.step, before an unfinished maintenance run is retried.
	retrySteps = 10
	// maxExpiredTuples limits the number of expired tuples that are queued for deletion at once, so that they
	// do not delay other writes.
	maxExpiredTuples = 4000
	// minEntryAge is the minimum time for which entries and superseded snapshots are kept, because other
	// nodes may still be reading them.
	minEntryAge = time.Minute
	// never is the due time for a tenant that needs no maintenance.
	never = math.MaxInt64
)

// step returns the minimum interval between two maintenance runs for a tenant.
func (c *Config) step() time.Duration {
	if c.HistoryRetention < 0 {
		return time.Minute
	}
	return min(max(c.HistoryRetention/60, time.Second), time.Minute)
}

// searchInterval returns how often a node looks for maintenance that is due.
func (c *Config) searchInterval() time.Duration { return min(c.step(), 5*time.Second) }

// trim deletes the entries and snapshots that are no longer needed. It does not load any tenant.
func (n *Node) trim(ctx context.Context) error {
	// If the history is kept forever, only deleted tenants are trimmed.
	cutoff := int64(0)
	if retention := n.config.HistoryRetention; retention > 0 {
		cutoff = n.watermark() - int64(max(retention, minEntryAge))
	}
	for hasMore := true; hasMore; {
		if err := n.db.query(ctx, n.db.other, scanEach(nil, &hasMore), `SELECT pemba_log.trim($1)`, cutoff); err != nil {
			return err
		}
	}
	return nil
}

// maintainDue starts maintenance for the tenants that are due. For a tenant that is not in memory, it first
// allows a grace period, so that a node that has already loaded the tenant can do the work.
func (n *Node) maintainDue(ctx context.Context) error {
	now := n.watermark()
	overdue := now - int64(n.config.step()+n.config.searchInterval())
	due := map[string]int64{}
	var tenant string
	var at int64
	err := n.db.query(ctx, n.db.other, scanEach(func() {
		if at <= overdue || n.find(tenant) != nil {
			due[tenant] = at
		}
	}, &tenant, &at), `SELECT tenant, maintain_at FROM pemba_log.heads WHERE maintain_at <= $1 ORDER BY maintain_at LIMIT $2`, now, maxDue)
	if err != nil {
		return err
	}
	for tenant, at := range due {
		select {
		case n.maintainers <- struct{}{}:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		n.start(func() {
			defer func() { <-n.maintainers }()
			if err := n.maintainTenant(ctx, tenant, at); err != nil && ctx.Err() == nil && !errors.Is(err, commitlog.ErrEvicted) {
				n.log.Warn("failed to maintain a tenant", "tenant", tenant, "err", err)
			}
		})
	}
	return nil
}

// maintainTenant claims and runs a tenant's maintenance, identified by its scheduled time. It does nothing if
// another node has already claimed the run.
func (n *Node) maintainTenant(ctx context.Context, tenant string, due int64) error {
	step := int64(n.config.step())
	var isClaimed bool
	err := n.db.query(ctx, n.db.other, scanEach(nil, &isClaimed), `SELECT pemba_log.claim_maintenance($1, $2, $3)`, tenant, due, n.watermark()+retrySteps*step)
	if err != nil || !isClaimed {
		return err
	}
	l, result, err := n.requestLog(ctx, tenant)
	if err != nil {
		return err
	}
	if err := l.await(ctx, result); err != nil {
		return err
	}
	revision, next, err := l.maintain(ctx)
	delay := step
	if l.usedAt.Load() == 0 && !l.isKept {
		// The tenant was loaded only for maintenance, so schedule the next run later than usual. Each run
		// costs a load, and old history uses no memory while the tenant is not loaded.
		delay = max(step, int64(n.config.HistoryRetention))
		n.evictUnlessFollowed(l)
	}
	if err != nil {
		return err
	}
	now := n.watermark()
	return n.db.query(ctx, n.db.other, nil, `SELECT pemba_log.end_maintenance($1, $2, nullif($3::bigint, $4::bigint), $5)`,
		tenant, revision, max(next, now+delay), int64(never), now+step)
}

// maintain deletes expired tuples, discards old history, and saves a snapshot if that is worthwhile. It
// returns the log's revision, and the time at which maintenance is next due if the log stays at that
// revision.
func (l *Log) maintain(ctx context.Context) (revision uint64, next int64, err error) {
	h := l.currentHead()
	if !h.exists() {
		return h.revision, never, nil
	}

	retention := l.Retention()
	if retention > 0 {
		if err := errors.Join(l.deleteExpired(ctx, &h), l.moveHorizon(ctx, l.node.watermark()-int64(retention))); err != nil {
			return 0, 0, err
		}
	}

	// Read the revision first, so that the due time computed below accounts for all entries up to it.
	revision = l.currentHead().revision
	next = never
	isSettled, err := l.saveSnapshotIfWorthwhile(ctx)
	switch {
	case err != nil:
		return 0, 0, fmt.Errorf("save a snapshot: %w", err)
	case !l.Ready():
		return 0, 0, commitlog.ErrEvicted
	case !isSettled:
		return revision, 0, nil
	case retention < 0:
		return revision, never, nil
	}

	if expiry, exists := l.store.NextExpiry(h.name); exists && h.name == l.tenant {
		kept := int64(l.expiredRetention())
		next = min(expiry, never-kept) + kept
	}

	if oldest, exists := l.store.OldestChange(); exists {
		var created int64
		err = l.node.db.query(ctx, l.node.db.other, scanEach(nil, &created),
			`SELECT created FROM pemba_log.entries WHERE tenant = $1 AND revision = $2`, l.tenant, oldest)
		next = min(next, min(created, never-int64(retention))+int64(retention))
	}
	return revision, next, err
}

// expiredRetention returns how long the tenant keeps tuples after they expire. They are kept so that
// explanations can mention them.
func (l *Log) expiredRetention() time.Duration {
	if tenantname.Name(l.tenant).IsReserved() {
		return max(l.Retention(), commitlog.ReservedExpiredRetention)
	}
	return l.Retention()
}

// deleteExpired deletes the tuples that have been expired for long enough.
func (l *Log) deleteExpired(ctx context.Context, h *head) error {
	// Skip a tenant that is being restored under a temporary name. The restore verifies its tuple count at
	// the end, so no tuples may disappear.
	for hasMore := h.name == l.tenant; hasMore; {
		keys := l.store.Expired(l.tenant, l.node.watermark()-int64(l.expiredRetention()), maxExpiredTuples)
		var all []commitlog.Pending
		for _, c := range store.DeleteExpired(store.Command{Kind: store.KindWrite, Tenant: l.tenant, Incarnation: h.tenantIncarnation, Actor: actor}, keys) {
			p, err := l.Submit(ctx, c)
			if err != nil {
				return fmt.Errorf("delete expired tuples: %w", err)
			}
			all = append(all, p)
		}
		hasMore = false
		for _, p := range all {
			out, err := p.Wait(ctx)
			if err != nil {
				return fmt.Errorf("delete expired tuples: %w", err)
			}
			hasMore = hasMore || (out.Code == store.OK && len(keys) == maxExpiredTuples)
		}
	}
	return nil
}

// moveHorizon discards history older than the cutoff time, by raising the horizon (the oldest readable
// revision). It writes to the log only if there is history to discard, so that an idle log stays idle.
func (l *Log) moveHorizon(ctx context.Context, cutoff int64) error {
	oldest, exists := l.store.OldestChange()
	if !exists {
		return nil
	}
	var goal uint64
	err := l.node.db.query(ctx, l.node.db.other, scanEach(nil, &goal), `SELECT pemba_log.last_created_by($1, $2, $3, $4)`,
		l.tenant, oldest-1, l.store.Revision(), cutoff)
	// Advance the horizon in several steps, so that other writes can be applied in between.
	for horizon := oldest - 1; err == nil && horizon < goal; {
		horizon = l.store.HorizonStep(goal)
		var out store.Outcome
		out, err = l.Propose(ctx, store.Command{Kind: store.KindHorizon, Horizon: horizon, Actor: actor})
		if err == nil {
			err = out.Err()
		}
	}
	if err != nil {
		return fmt.Errorf("move the horizon: %w", err)
	}
	return nil
}
