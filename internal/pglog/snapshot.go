package pglog

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/pemba-authz/pemba/cluster/member"
	"github.com/pemba-authz/pemba/store"
)

const (
	// partBytes is the size of a part of a snapshot.
	partBytes = 1 << 20
	// minSnapshotLog is how much a log grows at least between two snapshots, in bytes.
	minSnapshotLog = 256 << 10
	// maxSavers limits the snapshots that a node saves at the same time.
	maxSavers = 2
)

// loadSnapshot restores the newest snapshot at or before h into s, and returns its position. If there is none,
// it returns the revision before the tenant's first entry, with the ID 0.
func (n *Node) loadSnapshot(s *store.Store, h *head) (position, error) {
	at := position{revision: h.firstRevision - 1}
	if h.logBytes < minSnapshotLog {
		return at, nil
	}
	r := &snapshotReader{node: n}
	// The join makes sure that the snapshot belongs to the history of this server, and applyNext that h does.
	err := n.db.query(n.running, n.db.other, scanEach(nil, &r.id, &r.parts, &at.revision, &at.id, &at.timeline), `
		SELECT s.id, s.parts, e.revision, e.id, e.timeline
		FROM pemba.snapshots AS s JOIN pemba.entries AS e ON e.tenant = s.tenant AND e.revision = s.revision AND e.id = s.entry_id
		WHERE s.tenant = $1 AND s.revision BETWEEN $2 AND $3 AND s.parts IS NOT NULL
			AND EXISTS (SELECT FROM pemba.entries WHERE tenant = $1 AND revision = $3 AND id = $4)
		ORDER BY s.revision DESC LIMIT 1`, h.tenant, h.firstRevision, h.revision, h.id)
	if err != nil || r.id == 0 {
		return at, err
	}
	err = s.Restore(r)
	clusterID, _ := s.Cluster()
	switch {
	case r.err != nil:
		return at, r.err
	case err != nil:
		return at, fmt.Errorf("%w: the snapshot at revision %d: %w", member.ErrDamaged, at.revision, err)
	case s.Revision() != at.revision || clusterID != h.identity.clusterID():
		return at, fmt.Errorf("%w: the snapshot at revision %d has other content", member.ErrDamaged, at.revision)
	}
	return at, nil
}

// A snapshotReader reads the parts of a snapshot, each with a statement of its own.
type snapshotReader struct {
	node *Node
	id   int64
	// parts is the number of all parts, and next that of the first unread one.
	parts, next int
	unread      []byte
	// err says why a part could not be fetched.
	err error
}

func (r *snapshotReader) Read(p []byte) (int, error) {
	for len(r.unread) == 0 && r.err == nil {
		if r.next == r.parts {
			return 0, io.EOF
		}
		n := r.node
		r.err = n.db.query(n.running, n.db.other, scanEach(nil, &r.unread),
			`SELECT data FROM pemba.snapshot_parts WHERE snapshot_id = $1 AND part = $2`, r.id, r.next)
		if r.err == nil && len(r.unread) == 0 {
			r.err = errTrimmed
		}
		r.next++
	}
	if r.err != nil {
		return 0, r.err
	}
	n := copy(p, r.unread)
	r.unread = r.unread[n:]
	return n, nil
}

// saveSnapshotSoon saves a snapshot of l in the background, unless the node is busy with others. due is the
// head's snapshot_due, which the log has reached. Only the worker of l may call it.
func (n *Node) saveSnapshotSoon(l *Log, due int64) {
	select {
	case n.savers <- struct{}{}:
	default:
		// The next write tries again.
		return
	}
	capture, h := l.store.Capture(), l.head
	n.start(func() {
		defer func() { <-n.savers }()
		err := n.saveSnapshot(n.running, capture, &h, due, l.store.Size())
		if err != nil && n.running.Err() == nil {
			n.log.Warn("save a snapshot", "tenant", h.tenant, "err", err)
		}
	})
}

// saveSnapshot saves a capture of the state at h, unless another writer has claimed the snapshot that is due.
// size is the memory of the state in bytes.
func (n *Node) saveSnapshot(ctx context.Context, capture *store.Capture, h *head, due, size int64) error {
	w := &snapshotWriter{ctx: ctx, node: n}
	// The claim postpones the next snapshot, so if this node fails, another tries when the log has grown as much again.
	err := n.db.query(ctx, n.db.other, scanEach(nil, &w.id), `
		WITH claim AS (UPDATE pemba.heads SET snapshot_due = $3, size = $4 WHERE tenant = $1 AND snapshot_due = $2 RETURNING tenant)
		INSERT INTO pemba.snapshots (id, tenant, revision, entry_id) SELECT $5, tenant, $6, $7 FROM claim RETURNING id`,
		h.tenant, due, h.logBytes+max(minSnapshotLog, size/2), size, newID(), h.revision, h.id)
	if err != nil || w.id == 0 {
		return err
	}
	buffer := bufio.NewWriterSize(w, partBytes)
	_, err = capture.WriteTo(buffer)
	if err := errors.Join(err, buffer.Flush()); err != nil {
		return err
	}
	// A failover may have lost parts, which must not look like damage later.
	return n.db.query(ctx, n.db.other, nil,
		`UPDATE pemba.snapshots SET parts = $2 WHERE id = $1 AND (SELECT count(*) FROM pemba.snapshot_parts WHERE snapshot_id = $1) = $2::integer`, w.id, w.parts)
}

// A snapshotWriter saves the parts of a snapshot, each with a statement of its own.
type snapshotWriter struct {
	ctx   context.Context
	node  *Node
	id    int64
	parts int
}

func (w *snapshotWriter) Write(p []byte) (written int, err error) {
	for written < len(p) {
		part := p[written:min(written+partBytes, len(p))]
		err := w.node.db.query(w.ctx, w.node.db.other, nil, `INSERT INTO pemba.snapshot_parts VALUES ($1, $2, $3)`, w.id, w.parts, part)
		if err != nil {
			return written, err
		}
		w.parts++
		written += len(part)
	}
	return written, nil
}
