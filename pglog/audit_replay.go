package pglog

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/pemba-authz/pemba/audit"
	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/store"
)

const (
	// sweepInterval is how often a node looks for missing audit records. A writer has at least this long to
	// store its records before another node rebuilds them.
	sweepInterval = 1500 * time.Millisecond
	// sweepsPerScan is the number of sweeps between full scans. A full scan checks every tenant, instead of
	// relying on transaction IDs to find the changed ones.
	sweepsPerScan = 40
	// maxReplayDelay is how long an entry may wait for a node with enough memory to replay it. After that,
	// the audit trail gets a gap.
	maxReplayDelay = 10 * time.Minute
)

// errNoMemoryForReplay means that no node had enough memory to replay an entry within maxReplayDelay.
var errNoMemoryForReplay = errors.New("no node has had the memory to replay the entry")

// A backlog lists the tenants whose audit records were incomplete at some point in time, along with each
// tenant's newest revision.
type backlog struct {
	tenants   []string
	revisions []int64
	// until is the changed_tenants cursor at which the backlog was read. Once the backlog is empty, it may be
	// stored in trail.checked.
	until string
}

// readBacklog returns a backlog that covers every entry that was acknowledged before the call.
func (t *trail) readBacklog(ctx context.Context) (backlog, error) {
	var b backlog
	err := t.node.commitAsCaller(ctx, scanEach(nil, &b.until, &b.tenants, &b.revisions), `SELECT * FROM pemba_log.unaudited($1)`, *t.checked.Load())
	return b, err
}

// removeStored removes from b the tenants whose audit records are now all stored.
func (b *backlog) removeStored(ctx context.Context, n *Node) error {
	if len(b.tenants) == 0 {
		return nil
	}
	rest := backlog{until: b.until}
	err := n.queryAsCaller(ctx, scanEach(nil, &rest.tenants, &rest.revisions), `SELECT array_agg(tenant), array_agg(revision)
		FROM unnest($1::text[], $2::bigint[]) AS b (tenant, revision) WHERE revision > pemba_log.audited_revision(tenant)`, b.tenants, b.revisions)
	if err != nil {
		return err
	}
	*b = rest
	return nil
}

// A sweeper rebuilds audit records that the writing node failed to store, for example because it crashed.
// Every node runs a sweeper.
type sweeper struct {
	trail *trail
	// due is the backlog at the end of the previous sweep.
	due    backlog
	sweeps int
}

func (s *sweeper) sweep(ctx context.Context) error {
	t := s.trail
	s.sweeps++
	isScan := s.sweeps%sweepsPerScan == 0
	if !t.hasNewEntries.Swap(false) && len(s.due.tenants) == 0 && !isScan {
		return nil
	}

	if err := errors.Join(t.flush(ctx), s.due.removeStored(ctx, t.node)); err != nil {
		return err
	}

	var failure error
	// Use a random order, so that nodes tend to work on different tenants.
	for _, i := range rand.Perm(len(s.due.tenants)) {
		err := t.node.fillAudit(ctx, s.due.tenants[i], uint64(s.due.revisions[i]))
		if err != nil {
			failure = fmt.Errorf("tenant %s: %w", s.due.tenants[i], err)
		}
		if ctx.Err() != nil || t.node.db.isFailing.Load() {
			return failure
		}
	}

	if failure != nil || isScan {
		s.due.until = ""
	}
	t.checked.Store(new(s.due.until))

	next, err := t.readBacklog(ctx)
	if err == nil {
		s.due = next
	}
	return errors.Join(failure, err)
}

// fillAudit rebuilds and stores a tenant's missing audit records, up to the given revision. It records a gap
// for any entries that it cannot replay.
func (n *Node) fillAudit(ctx context.Context, tenant string, target uint64) error {
	var previous uint64
	var failure error
	for attempts := 0; ; attempts++ {
		// If the replay fails, the audit trail gets a gap up to gapEnd. That is the next revision from which
		// a replay can start, or for which audit_waiting has records.
		var done, gapEnd uint64
		err := n.queryAsCaller(ctx, scanEach(nil, &done, &gapEnd), `SELECT done, least($2, (SELECT revision FROM pemba_log.logs WHERE tenant = $1),
				(SELECT min(after) FROM pemba_log.audit_waiting WHERE tenant = $1 AND revision > done),
				(SELECT min(revision) FROM pemba_log.snapshots WHERE tenant = $1 AND revision > done AND parts IS NOT NULL),
				(SELECT min(revision) - 1 FROM pemba_log.entries WHERE tenant = $1 AND revision > done + 1 AND revision <= $2 AND changes_head))
			FROM pemba_log.audited_revision($1) AS done`, tenant, target)
		if err != nil || done >= target {
			return err
		}

		if done != previous {
			previous = done
			attempts = 0
			failure = nil
		}

		switch {
		case attempts > 2:
			return fmt.Errorf("the records after revision %d were not accepted", done)
		case gapEnd <= done:
			// The next rows are already in audit_waiting. Storing an empty row makes the database move them
			// into the trail.
			err = n.storeAudit(ctx, []*auditRow{{tenant: tenant, after: done, revision: done}})
		case attempts == 2 && failure != nil:
			// Record a gap only after two failures, because the first may be due to a snapshot that was being
			// replaced.
			err = n.storeGap(ctx, tenant, done, gapEnd, failure)
		default:
			err = n.replay(ctx, tenant, done, target)
			if errors.Is(err, errTrimmed) || errors.Is(err, commitlog.ErrCorrupt) || errors.Is(err, errNoMemoryForReplay) {
				failure, err = err, nil
			}
		}
		if err != nil {
			return err
		}
	}
}

// storeGap adds a gap to a tenant's audit trail for the revision range (after, until], which cannot be
// replayed.
func (n *Node) storeGap(ctx context.Context, tenant string, after, until uint64, why error) error {
	n.log.Error("the audit trail has a gap, because entries cannot be replayed", "tenant", tenant, "after", after, "until", until, "err", why)
	gap := audit.Record{ID: fmt.Sprintf("gap-%s-%d-0", tenant, until), Kind: audit.Gap, Time: n.Now().UTC(), Tenant: tenant, After: after, Revision: until}
	return n.storeAudit(ctx, []*auditRow{{tenant: tenant, after: after, revision: until, time: gap.Time.UnixNano(), lines: audit.AppendLine(nil, &gap)}})
}

// A replay rebuilds the audit records of consecutive entries by applying them to a private copy of their
// tenant.
type replay struct {
	node *Node
	head head
	// copy holds the tenant's state before the next entry. It is nil until an entry needs that state.
	copy *Log
	// rows holds the rows that have not been stored yet.
	rows []*auditRow
}

// replay rebuilds and stores a tenant's audit records for the revisions (done, target]. If it fails partway,
// it still stores the records that it has built.
func (n *Node) replay(ctx context.Context, tenant string, done, target uint64) error {
	h, err := n.awaitHead(ctx, tenant)
	if err != nil {
		return err
	}
	r := &replay{node: n, head: h}
	defer r.dropCopy()
	for err == nil && done < target {
		done, err = r.addNext(ctx, done, target)
	}
	if storeErr := r.store(ctx); storeErr != nil {
		return storeErr
	}
	return err
}

// addNext builds the audit rows for the next batch of entries in (done, target], and returns the revision of
// the last entry.
func (r *replay) addNext(ctx context.Context, done, target uint64) (uint64, error) {
	entries, err := r.node.readEntries(&r.head, done, math.MaxInt64)
	switch {
	case err != nil:
		return 0, err
	case len(entries) == 0 || r.head.revision < target:
		return 0, errHeadMissing
	case entries[0].revision == done:
		entries = entries[1:]
	}
	for i := 0; i == 0 || (i < len(entries) && done < target); i++ {
		if len(entries) == 0 || entries[i].revision != done+1 {
			return 0, errTrimmed
		}
		row, err := r.rowOf(ctx, &entries[i])
		if err != nil {
			return 0, err
		}
		r.rows = append(r.rows, row)
		done++
		if countBatch(r.rows) < len(r.rows) {
			if err := r.store(ctx); err != nil {
				return 0, err
			}
		}
	}
	return done, nil
}

func (r *replay) store(ctx context.Context) error {
	rows := r.rows
	r.rows = nil
	if len(rows) == 0 {
		return nil
	}
	return r.node.storeAudit(ctx, rows)
}

// rowOf returns the audit row for e, which must be the next entry. It loads the tenant only if e may change
// tenant data.
func (r *replay) rowOf(ctx context.Context, e *entry) (*auditRow, error) {
	data, err := e.commands()
	if err != nil {
		return nil, err
	}
	decoded, err := store.DecodeEntry(data)
	if err != nil {
		return nil, fmt.Errorf("%w: entry %d: %w", commitlog.ErrCorrupt, e.revision, err)
	}
	if isHeadChange(decoded.Commands) {
		r.dropCopy()
		return headChangeRow(&r.head, e.position, decoded.Commands), nil
	}
	if r.copy == nil {
		err := r.load(ctx, e.revision-1)
		isOld := func(c store.Command) bool { return c.Time > 0 && c.Time < r.node.watermark()-int64(maxReplayDelay) }
		if errors.Is(err, commitlog.ErrStoreFull) && slices.ContainsFunc(decoded.Commands, isOld) {
			return nil, fmt.Errorf("%w: %w", errNoMemoryForReplay, err)
		}
		if err != nil {
			return nil, err
		}
	}
	row := newChangeRow(r.head.tenant, e.position)
	if _, err := row.apply(e, r.copy.copy.store); err != nil {
		return nil, err
	}
	return row, r.copy.noteApplied(len(e.data))
}

// dropCopy frees the private copy of the tenant and releases its memory reservation.
func (r *replay) dropCopy() {
	if r.copy != nil {
		r.copy.endLoad()
		r.copy = nil
	}
}

// load sets r.copy to the tenant's state at the given revision. That revision may belong to a deleted tenant
// that had the same name.
func (r *replay) load(ctx context.Context, revision uint64) error {
	h := r.head
	h.name = h.tenant
	h.position = position{revision: revision}
	err := r.node.queryAsCaller(ctx, scanEach(nil, &h.id, &h.firstRevision), `SELECT id, CASE WHEN $3 <= revision THEN $3
			ELSE (SELECT coalesce(max(revision), 1) FROM pemba_log.entries WHERE tenant = $1 AND revision <= $2 AND creates_tenant) END
		FROM pemba_log.entries WHERE tenant = $1 AND revision = $2`, h.tenant, revision, h.firstRevision)
	switch {
	case err != nil:
		return err
	case h.id == 0:
		return errTrimmed
	}
	r.copy = r.node.newLog(ctx, h.tenant)
	return r.copy.reach(&h)
}
