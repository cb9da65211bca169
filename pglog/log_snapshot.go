package pglog

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/store"
)

const (
	// partBytes is the size of one snapshot part. Each part is stored in its own row.
	partBytes = 1 << 20
	// bytesPerYield is how many bytes of a snapshot are restored before the load yields to other work.
	bytesPerYield = 32 << 10
	// minSnapshotLog is the minimum log growth, in bytes, before a write triggers a snapshot.
	minSnapshotLog = 256 << 10
	// minMaintainedLog is the minimum log growth, in bytes, before maintenance saves a snapshot. A log that
	// is smaller than this never has a snapshot.
	minMaintainedLog = 64 << 10
	// maxSavers limits the snapshots that a node saves at the same time.
	maxSavers = 2
)

// A snapshot describes a completely saved snapshot of a tenant. It corresponds to a row in the snapshots
// table.
type snapshot struct {
	// id is 0 if there is no snapshot.
	id int64
	// at is the position of the snapshot's last entry.
	at    position
	parts int
	size  int64
}

// findSnapshot returns the newest snapshot at or before h. If there is none, it returns a placeholder with ID
// 0, positioned just before the tenant's first entry.
func (n *Node) findSnapshot(h *head) (*snapshot, error) {
	s := &snapshot{at: position{revision: h.firstRevision - 1}}
	if h.logBytes < minMaintainedLog {
		return s, nil
	}
	// The join ensures that the snapshot's entry is still in this server's log. applyNext later checks that
	// the entries up to h follow it.
	err := n.db.query(n.running, n.db.other, scanEach(nil, &s.id, &s.parts, &s.size, &s.at.revision, &s.at.id), `
		SELECT s.id, s.parts, s.size, e.revision, e.id
		FROM pemba_log.snapshots AS s JOIN pemba_log.entries AS e ON e.tenant = s.tenant AND e.revision = s.revision AND e.id = s.entry_id
		WHERE s.tenant = $1 AND s.revision BETWEEN $2 AND $3 AND s.parts IS NOT NULL
			AND EXISTS (SELECT FROM pemba_log.entries WHERE tenant = $1 AND revision = $3 AND id = $4)
		ORDER BY s.revision DESC LIMIT 1`, h.tenant, h.firstRevision, h.revision, h.id)
	return s, err
}

// restore loads a snapshot into s, which must be empty. The snapshot must be the result of findSnapshot(h).
// The work is charged to the task in ctx.
func (n *Node) restore(ctx context.Context, s *store.Store, h *head, from *snapshot) error {
	if from.id == 0 {
		return nil
	}
	r := &snapshotReader{ctx: ctx, node: n, id: from.id, parts: from.parts}
	err := s.Restore(r)
	clusterID, _ := s.Cluster()
	switch {
	case r.err != nil:
		return r.err
	case errors.Is(err, store.ErrTooLarge):
		return errTooLarge
	case err != nil:
		return fmt.Errorf("%w: the snapshot at revision %d: %w", commitlog.ErrCorrupt, from.at.revision, err)
	case s.Revision() != from.at.revision || clusterID != h.identity.clusterID():
		return fmt.Errorf("%w: the snapshot at revision %d has other content", commitlog.ErrCorrupt, from.at.revision)
	}
	return nil
}

// A snapshotReader streams a snapshot from the database, with one query per part.
type snapshotReader struct {
	ctx  context.Context
	node *Node
	id   int64
	// parts is the total number of parts, and next is the index of the next part to fetch.
	parts, next int
	unread      []byte
	// err is the error that stopped the reader, if any.
	err error
}

func (r *snapshotReader) Read(p []byte) (int, error) {
	for len(r.unread) == 0 && r.err == nil {
		if r.next == r.parts {
			// The store now builds its indexes without yielding. Release the scheduler slot, so that this
			// does not delay other loads. The CPU time is still charged.
			work.Of(r.ctx).ReleaseSlot()
			return 0, io.EOF
		}
		work.Suspend(r.ctx)
		n := r.node
		r.err = n.db.query(r.ctx, n.db.other, scanEach(nil, &r.unread),
			`SELECT data FROM pemba_log.snapshot_parts WHERE snapshot_id = $1 AND part = $2`, r.id, r.next)
		if r.err == nil && len(r.unread) == 0 {
			r.err = errTrimmed
		}
		r.next++
	}
	if r.err == nil {
		// The store decodes data as it reads it, so yielding here throttles the whole load.
		r.err = work.Of(r.ctx).Yield(r.ctx)
	}
	if r.err != nil {
		return 0, r.err
	}
	n := copy(p[:min(len(p), bytesPerYield)], r.unread)
	r.unread = r.unread[n:]
	return n, nil
}

// A capture is a frozen view of a tenant's data at a head, from which a snapshot can be saved.
type capture struct {
	*store.Capture
	head head
	// size estimates how many bytes of memory the captured data would use after a compaction.
	size int64
}

// capture captures the tenant's data at the log's head. It returns nil if the tenant does not exist or is not
// fully loaded. Only the worker may call it.
func (l *Log) capture() *capture {
	if !l.Ready() || !l.head.exists() || l.copy.store != l.store || l.copy.applied != l.head.position {
		return nil
	}
	return &capture{Capture: l.store.Capture(), head: l.head, size: l.liveSize()}
}

// saveSnapshotSoon saves a snapshot in the background, unless the node is already saving maxSavers snapshots.
// See saveSnapshot for the argument. Only the worker may call it.
func (l *Log) saveSnapshotSoon(due int64) {
	n := l.node
	select {
	case n.savers <- struct{}{}:
	default:
		// The next write or maintenance run will try again.
		return
	}
	c := l.capture()
	n.start(func() {
		defer func() { <-n.savers }()
		if _, err := l.saveSnapshot(n.running, c, due); err != nil && n.running.Err() == nil {
			n.log.Warn("failed to save a snapshot", "tenant", l.tenant, "err", err)
		}
	})
}

// A snapshotState summarizes a tenant's snapshots in the database.
type snapshotState struct {
	// due is the log size, in bytes, at which the next snapshot is due (the column heads.snapshot_due).
	due int64
	// logBytes and size describe the newest complete snapshot, and are 0 if there is none.
	logBytes, size int64
	// isSaving is true if some node appears to be saving a snapshot of the tenant right now.
	isSaving bool
}

func (n *Node) readSnapshotState(ctx context.Context, tenant string) (s snapshotState, err error) {
	err = n.db.query(ctx, n.db.other, scanEach(nil, &s.due, &s.logBytes, &s.size, &s.isSaving), `
		SELECT h.snapshot_due, coalesce(newest.log_bytes, 0), coalesce(newest.size, 0), EXISTS (
			SELECT FROM pemba_log.snapshots WHERE tenant = $1 AND parts IS NULL AND written BETWEEN now() - interval '1 minute' AND now() + interval '1 minute')
		FROM pemba_log.heads AS h LEFT JOIN LATERAL (
			SELECT s.log_bytes, s.size
			FROM pemba_log.snapshots AS s JOIN pemba_log.entries AS e ON e.tenant = s.tenant AND e.revision = s.revision AND e.id = s.entry_id
			WHERE s.tenant = $1 AND s.revision >= h.first_revision AND s.parts IS NOT NULL ORDER BY s.revision DESC LIMIT 1
		) AS newest ON true
		WHERE h.tenant = $1`, tenant)
	return s, err
}

// saveSnapshotIfWorthwhile saves a snapshot if that would make loads significantly faster or smaller. It
// returns false if another snapshot is in progress, in which case the caller should try again later.
func (l *Log) saveSnapshotIfWorthwhile(ctx context.Context) (isSettled bool, err error) {
	h := l.currentHead()
	size := l.liveSize()
	if h.logBytes < minMaintainedLog {
		return true, nil
	}
	state, err := l.node.readSnapshotState(ctx, l.tenant)
	if err != nil {
		return false, err
	}
	// Save a snapshot once the new entries total 1/16 of the tenant's size. At that point, replaying them
	// takes about half as long as restoring a snapshot.
	hasGrown := h.logBytes-state.logBytes >= max(minMaintainedLog, size/16)
	hasShrunk := state.size-size >= max(minMaintainedLog, state.size/4)
	switch {
	case !hasGrown && !hasShrunk:
		return true, nil
	case state.isSaving:
		return false, nil
	}
	return l.saveSnapshotNow(ctx, state.due)
}

// saveSnapshotNow captures the log's current state and saves it with saveSnapshot.
func (l *Log) saveSnapshotNow(ctx context.Context, due int64) (isSaved bool, err error) {
	select {
	case l.node.savers <- struct{}{}:
	case <-ctx.Done():
		return false, context.Cause(ctx)
	}
	defer func() { <-l.node.savers }()
	var c *capture
	if err := l.await(ctx, l.requestSync(func() { c = l.capture() })); err != nil {
		return false, err
	}
	return l.saveSnapshot(ctx, c, due)
}

// saveSnapshot saves c as a snapshot. It returns false if c is nil or another node has already claimed the
// snapshot.
//
// To claim the snapshot, it performs a compare-and-swap on the heads.snapshot_due column. The last argument
// is the column's expected value.
func (l *Log) saveSnapshot(ctx context.Context, c *capture, due int64) (isSaved bool, err error) {
	if c == nil {
		return false, nil
	}

	n := l.node
	h := &c.head
	l.usage.captures.Add(1)
	defer l.usage.captures.Add(-1)

	// Account for the encoder's table of objects and for the write buffers.
	buffers := &charge{kind: forCopy}
	n.memory.resize(buffers, c.size/16+min(c.size, 4*partBytes))
	defer n.memory.release(buffers)

	w := &snapshotWriter{ctx: ctx, node: n}
	err = n.db.query(ctx, n.db.other, scanEach(nil, &w.id), `
		WITH claim AS (UPDATE pemba_log.heads SET snapshot_due = $3 WHERE tenant = $1 AND snapshot_due = $2 RETURNING tenant)
		INSERT INTO pemba_log.snapshots (id, tenant, revision, entry_id, log_bytes, size) SELECT $4, tenant, $5, $6, $7, $8 FROM claim RETURNING id`,
		h.tenant, due, h.logBytes+max(minSnapshotLog, c.size/2), newID(), h.revision, h.id, h.logBytes, c.size)
	if err != nil || w.id == 0 {
		return false, err
	}

	buffer := bufio.NewWriterSize(w, partBytes)
	_, err = c.WriteTo(buffer)
	if err := errors.Join(err, buffer.Flush()); err != nil {
		return false, err
	}

	// Mark the snapshot as complete only if all parts exist. A failover may have lost some, which would later
	// look like corruption.
	err = n.db.query(ctx, n.db.other, scanEach(nil, &isSaved), `
		WITH complete AS (
			UPDATE pemba_log.snapshots SET parts = $2
			WHERE id = $1 AND written > '-infinity' AND (SELECT count(*) FROM pemba_log.snapshot_parts WHERE snapshot_id = $1) = $2::integer
			RETURNING tenant, revision, entry_id
		), trim AS (INSERT INTO pemba_log.trims SELECT *, $3::bigint FROM complete ON CONFLICT DO NOTHING)
		SELECT true FROM complete`, w.id, w.parts, n.watermark())
	return isSaved, err
}

// A snapshotWriter streams a snapshot to the database, with one statement per part.
type snapshotWriter struct {
	ctx   context.Context
	node  *Node
	id    int64
	parts int
}

func (w *snapshotWriter) Write(p []byte) (written int, err error) {
	for written < len(p) {
		part := p[written:min(written+partBytes, len(p))]
		err := w.node.db.query(w.ctx, w.node.db.other, nil, `
			WITH s AS (UPDATE pemba_log.snapshots SET written = now() WHERE id = $1 AND written > '-infinity' RETURNING id)
			INSERT INTO pemba_log.snapshot_parts SELECT id, $2, $3 FROM s`, w.id, w.parts, part)
		if err != nil {
			return written, err
		}
		w.parts++
		written += len(part)
	}
	return written, nil
}
