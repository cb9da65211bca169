package pglog

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/pemba-authz/pemba/audit"
	"github.com/pemba-authz/pemba/internal/wait"
	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/tuple"
)

const (
	// maxAuditWait is how long a reader waits for missing audit records. It is long enough for a sweep to
	// rebuild them.
	maxAuditWait = 4 * sweepInterval
	// writesBytes is the approximate amount of audit data, in bytes, that one call of AuditedWrites reads.
	writesBytes = 64 << 10
)

// await waits until the database has stored the audit records for backlog b, as well as this node's queued
// call records. It returns audit.ErrFilling if that takes longer than maxAuditWait.
func (t *trail) await(ctx context.Context, b backlog) error {
	deadline := monotonic() + int64(maxAuditWait)
	for err := t.node.withinShare(ctx, t.flush); ; {
		if err == nil {
			err = b.removeStored(ctx, t.node)
		}
		switch {
		case err != nil || len(b.tenants) == 0:
			return err
		case monotonic() > deadline:
			return audit.ErrFilling
		case !wait.Sleep(ctx, retryDelay):
			return context.Cause(ctx)
		}
	}
}

// awaitAcknowledged waits until the database has the audit records of all acknowledged writes to a tenant. An
// empty tenant name means all tenants.
func (t *trail) awaitAcknowledged(ctx context.Context, tenant string) error {
	defer work.Suspend(ctx).Resume(ctx)
	if tenant == "" {
		b, err := t.readBacklog(ctx)
		if err != nil {
			return err
		}
		return t.await(ctx, b)
	}
	h, err := t.node.awaitHead(ctx, auditedLog(tenant))
	if err != nil {
		return err
	}
	return t.await(ctx, backlog{tenants: []string{h.tenant}, revisions: []int64{int64(h.revision)}})
}

// awaitAudited waits until the database has the tenant's audit records up to the given revision.
func (l *Log) awaitAudited(ctx context.Context, revision uint64) error {
	defer work.Suspend(ctx).Resume(ctx)
	b := backlog{tenants: []string{l.tenant}, revisions: []int64{int64(revision)}}
	if err := b.removeStored(ctx, l.node); err != nil || len(b.tenants) == 0 {
		return err
	}
	return l.node.trail.await(ctx, b)
}

// A bookmark is the pagination state of an audit query. Page.Next is its encoded form.
type bookmark struct {
	IsNewestFirst bool `json:"n,omitempty"`
	// Position is the position of the next row to read. Lines is the number of lines in that row that have
	// already been read.
	Position int64 `json:"p"`
	Lines    int   `json:"l,omitempty"`
	// Expired records how far the change records had been pruned when the previous page was read.
	Expired int64 `json:"e,omitempty"`
}

// firstBookmark returns the starting point for query q.
func firstBookmark(q *audit.Query) (bookmark, error) {
	if q.From == "" && q.NewestFirst {
		return bookmark{IsNewestFirst: true, Position: math.MaxInt64}, nil
	}
	if q.From == "" {
		return bookmark{Position: 1, Expired: -1}, nil
	}
	var b bookmark
	if !audit.DecodeBookmark(q.From, &b) || b.Position <= 0 || b.Lines < 0 || b.IsNewestFirst != q.NewestFirst {
		return b, audit.ErrPosition
	}
	return b, nil
}

// A pageReader reads one page of the audit trail.
type pageReader struct {
	node  *Node
	query audit.Query
	page  *audit.PageBuilder
	at    bookmark
}

// Audit returns one page of the audit trail, which all nodes share. Records appear in the order in which they
// were stored. Audit does not load any tenant.
//
// A complete oldest-first query includes every change that was acknowledged before the request for its last
// page. For a newest-first query, the cutoff is the request for its first page.
//
// Audit returns audit.ErrFilling if some of these records are not stored yet, and audit.ErrPosition if q.From
// is invalid.
func (n *Node) Audit(ctx context.Context, q audit.Query) (*audit.Page, error) {
	at, err := firstBookmark(&q)
	if err != nil {
		return nil, err
	}

	r := &pageReader{node: n, query: q, page: audit.NewPageBuilder(q), at: at}
	if !q.NewestFirst || q.From != "" {
		err = r.read(ctx)
	}

	isAtNewestEnd := (q.NewestFirst && q.From == "") || (!q.NewestFirst && r.page.End)
	if err == nil && isAtNewestEnd {
		r.page.End = false
		err = n.trail.awaitAcknowledged(ctx, q.Tenant)
		if err == nil {
			err = r.read(ctx)
		}
	}

	// Return a partial page without the error. The request for the next page will report it.
	if err != nil && len(r.page.Records) == 0 {
		return nil, err
	}
	r.page.Next = audit.EncodeBookmark(r.at)
	return &r.page.Page, nil
}

// read adds records until the page is full or the trail ends.
func (r *pageReader) read(ctx context.Context) error {
	var newest, maxDelay int64
	if err := r.node.queryAsCaller(ctx, scanEach(nil, &newest, &maxDelay), `SELECT position, max_delay FROM pemba_log.audit_end`); err != nil {
		return err
	}

	low, high := int64(0), newest
	if since := r.query.Since; !since.IsZero() {
		low = since.UnixNano()
	}
	// A row is timestamped with its last record. Extend the range by a minute, because the row's earlier
	// records may still match.
	if until, delay := r.query.Until, maxDelay+int64(time.Minute); !until.IsZero() && until.UnixNano() < high-delay {
		high = until.UnixNano() + delay
	}

	for {
		rows, err := r.nextRows(ctx, low, high)
		if err != nil {
			return err
		}
		if !r.query.NewestFirst {
			if err := r.reportExpired(ctx, low); err != nil {
				return err
			}
		}

		for i := 0; i < len(rows) && !r.page.IsFull(); i++ {
			if err := r.addRow(ctx, &rows[i]); err != nil {
				return err
			}
		}
		if r.page.IsFull() {
			return nil
		}

		if len(rows) == 0 {
			if !r.query.NewestFirst && r.at.Position <= high {
				r.at.Position, r.at.Lines = high+1, 0
			}
			r.page.End = true
			return nil
		}
	}
}

// nextRows returns the next unread rows whose positions are in [low, high].
func (r *pageReader) nextRows(ctx context.Context, low, high int64) ([]auditRow, error) {
	order := `position`
	if r.query.NewestFirst {
		order = `position DESC`
		high = min(high, r.at.Position)
	} else {
		low = max(low, r.at.Position)
	}
	if len(r.query.Organizations) > 0 {
		return r.node.readAudit(ctx, `position = ANY (ARRAY(SELECT position FROM unnest($3::text[]) AS name, LATERAL (
			SELECT position FROM pemba_log.audit_organizations WHERE organization = name AND position BETWEEN $1 AND $2 ORDER BY `+order+` LIMIT 1000
		) AS o))`, order, maxBatchBytes, low, high, append([]string{gapsOf(r.query.Tenant)}, r.query.Organizations...))
	}
	if r.query.Tenant == "" {
		return r.node.readAudit(ctx, `position BETWEEN $1 AND $2`, order, maxBatchBytes, low, high)
	}
	return r.node.readAudit(ctx, `position BETWEEN $1 AND $2 AND tenant = $3`, order, maxBatchBytes, low, high, auditedLog(r.query.Tenant))
}

// reportExpired adds a gap record to the page if pruning has removed changes that the reader still needed,
// from the given position on. It must be called after nextRows, so that it also detects pruning during that
// call.
func (r *pageReader) reportExpired(ctx context.Context, low int64) error {
	var expired, at int64
	if err := r.node.queryAsCaller(ctx, scanEach(nil, &expired, &at),
		`SELECT expired_position, expired_time FROM pemba_log.audit_logs WHERE NOT is_call`); err != nil {
		return err
	}
	if r.at.Expired >= 0 && expired > r.at.Expired && expired >= max(low, r.at.Position) {
		r.page.Records = append(r.page.Records, audit.Record{ID: fmt.Sprintf("gap-%d-0", expired), Kind: audit.Gap, Time: time.Unix(0, at).UTC()})
	}
	r.at.Expired = expired
	return nil
}

// addRow examines the unread records of a row until the page is full, and moves the bookmark past them.
func (r *pageReader) addRow(ctx context.Context, row *auditRow) error {
	if row.position != r.at.Position {
		r.at.Position, r.at.Lines = row.position, 0
	}
	lines := slices.Collect(bytes.Lines(row.lines))
	step := int64(1)
	if r.query.NewestFirst {
		slices.Reverse(lines)
		step = -1
	}
	for ; r.at.Lines < len(lines); r.at.Lines++ {
		if r.page.IsFull() {
			return nil
		}
		if err := work.Of(ctx).Pause(ctx); err != nil {
			return err
		}
		if err := r.page.Add(lines[r.at.Lines]); err != nil {
			return err
		}
	}
	r.at.Position, r.at.Lines = row.position+step, 0
	return nil
}

// Written returns, for each tuple, the audit record of the change that wrote it; see audit.Trail.Written.
func (l *Log) Written(
	ctx context.Context, tenant string, incarnation, revision uint64, tuples []tuple.Tuple, yield func() error,
) ([]*audit.Record, time.Time, error) {
	if err := l.awaitAudited(ctx, revision); err != nil {
		return nil, time.Time{}, err
	}
	search := audit.NewWriteSearch(tenant, incarnation, tuples, yield)
	for until := revision; until > 0 && !search.IsOver() && yield() == nil; {
		// A gap row covers several revisions, and may straddle the upper bound. Start at the first row that
		// ends at or after that bound.
		rows, err := l.node.readAudit(ctx, `tenant = $1 AND revision > 0 AND after < $2 AND revision <= coalesce(
			(SELECT min(revision) FROM pemba_log.audit_records WHERE tenant = $1 AND revision > 0 AND revision >= $2), $2)`,
			`revision DESC`, maxBatchBytes, l.tenant, until)
		if err != nil {
			return nil, time.Time{}, err
		}
		until = 0
		for i := 0; i < len(rows) && !search.IsOver(); i++ {
			if rows[i].isGap() {
				return search.Found, search.Since, nil
			}
			if err := search.Add(rows[i].lines); err != nil {
				return nil, time.Time{}, err
			}
			until = rows[i].after
		}
	}
	return search.Found, search.Since, nil
}

// AuditedWrites reads the tenant's writes from the audit trail; see audit.Trail.Writes. It ignores
// q.ClusterIncarnation, because a database that loses entries also loses their audit records.
func (l *Log) AuditedWrites(ctx context.Context, q audit.WritesQuery) (records []audit.Record, next uint64, err error) {
	if err := l.awaitAudited(ctx, q.Until); err != nil {
		return nil, 0, err
	}
	rows, err := l.node.readAudit(ctx, `tenant = $1 AND revision > 0 AND revision > $2`, `revision`, writesBytes, l.tenant, q.After)
	if err != nil {
		return nil, 0, err
	}

	// Read the audit progress only now, to detect rows that were pruned or lost in a failover during the
	// query above.
	var audited, expired uint64
	err = l.node.queryAsCaller(ctx, scanEach(nil, &audited, &expired),
		`SELECT revision, expired_revision FROM pemba_log.audit_progress WHERE tenant = $1`, l.tenant)
	switch {
	case err != nil:
		return nil, 0, err
	case audited < q.Until:
		return nil, 0, audit.ErrFilling
	case expired > q.After:
		return nil, 0, audit.ErrGap
	}

	next = q.Until
	for _, row := range rows {
		if row.after >= q.Until || (row.isGap() && row.after > q.After) {
			return records, min(row.after, q.Until), nil
		}

		for line := range bytes.Lines(row.lines) {
			if err := work.Of(ctx).Pause(ctx); err != nil {
				return nil, 0, err
			}
			var r audit.Record
			switch err := json.Unmarshal(line, &r); {
			case err != nil:
				return nil, 0, fmt.Errorf("read the audit trail: %w", err)
			case r.Kind == audit.Gap:
				return nil, 0, audit.ErrGap
			case r.Kind == audit.Write && r.Tenant == q.Tenant:
				records = append(records, r)
			}
		}
		next = row.revision
	}
	return records, next, nil
}

// AuditedRevisionBefore uses the audit trail to find the tenant's last revision before the given time; see
// audit.Trail.RevisionBefore.
func (l *Log) AuditedRevisionBefore(ctx context.Context, at time.Time) (revision uint64, err error) {
	if err := l.awaitAudited(ctx, l.store.Revision()); err != nil {
		return 0, err
	}
	// Clamp the time, so that it cannot overflow as Unix nanoseconds.
	nanoseconds := min(max(at.Sub(time.Unix(0, 0)), 0), math.MaxInt64/2).Nanoseconds()
	err = l.node.queryAsCaller(ctx, scanEach(nil, &revision), `SELECT coalesce(
		(SELECT revision FROM pemba_log.audit_records WHERE tenant = $1 AND position <= $2 + (SELECT max_delay FROM pemba_log.audit_end)
			AND time < $2 AND revision > 0 AND id <> 0 ORDER BY position DESC LIMIT 1),
		(SELECT expired_revision FROM pemba_log.audit_progress WHERE tenant = $1 AND expired_time < $2), 0)`, l.tenant, nanoseconds)
	return revision, err
}
