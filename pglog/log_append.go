package pglog

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/commitlog/queue"
	"github.com/pemba-authz/pemba/internal/pgconnect"
	"github.com/pemba-authz/pemba/internal/wait"
	"github.com/pemba-authz/pemba/store"
)

// maxSharedAttempts limits how often an append is tried in a statement shared with other tenants. Shared
// statements skip a tenant whose row is locked, so that it cannot delay the others. After this many attempts,
// the append gets its own connection and waits for the lock.
const maxSharedAttempts = 2

// These are the outcomes that the SQL function append returns. See schema.sql.
const (
	appended       = "appended"
	headIsLocked   = "locked"
	copyIsOutdated = "outdated"
	termHasEnded   = "ended"
)

// A commandBatch is a set of commands that are committed together as one log entry.
type commandBatch struct {
	proposals []*proposal
	entry     entry
	// growth estimates the bytes that the commands add to the tenant.
	growth int64
	// outcomes is set once the entry has been applied.
	outcomes []store.Outcome
}

// An appendRequest asks the database to append an entry to a tenant's log. It carries the last head that the
// node has seen. The append fails if that head's entry is no longer in the log.
type appendRequest struct {
	after *head
	// entry is the entry to append. A successful append sets its revision.
	entry *entry
	// size estimates the tenant's memory use, in bytes, once the entry has been applied.
	size int64

	// The remaining fields hold the result. previousID, logBytes and snapshotDue are valid only if outcome is
	// "appended".
	outcome string
	// began is the monotonic time just before the transaction started.
	began       int64
	previousID  int64
	logBytes    int64
	snapshotDue int64
}

// appendBatch takes the next batch of commands from the queue, tries to append it as one entry, and delivers
// the results to the callers. If the tenant's head is locked or has changed, it puts the commands back into
// the queue.
//
// If needsSync is true and appendBatch returns nil, the log is up to date afterward.
func (l *Log) appendBatch(needsSync bool) error {
	batch := l.takeBatch()
	if batch == nil {
		return l.sync()
	}
	defer l.settle(batch)
	l.copy.sent = batch
	defer func() { l.copy.sent = nil }()

	r := &appendRequest{after: &l.head, entry: &batch.entry, size: l.usage.size.Load() + batch.growth}
	err := l.sendAppend(r)
	switch {
	case errors.Is(err, errNotCommitted):
		l.putBack(batch)
		return err
	case err != nil:
		// The outcome is unknown: the entry may have been committed, or may be committed later. Sync the log,
		// and report success only if the sync finds the entry.
		syncErr := l.sync()
		batch.finish(err, syncErr == nil)
		return syncErr
	case r.outcome == appended:
		l.node.counters.appends.Add(1)
		err := l.applyAppended(r)
		batch.finish(err, err == nil)
		return err
	}

	l.putBack(batch)
	switch {
	case r.outcome == copyIsOutdated:
		return l.syncOutdated()
	case r.outcome == termHasEnded:
		if err := l.renewTerm(); err != nil {
			return fmt.Errorf("begin a term: %w", err)
		}
		return l.syncOutdated()
	case needsSync:
		return l.sync()
	}
	return nil
}

// takeBatch removes the next batch of commands from the queue. It returns nil if no command is left, because
// all callers have stopped waiting or were rejected.
func (l *Log) takeBatch() *commandBatch {
	l.mu.Lock()
	proposals := l.queue.TakeBatch()
	l.mu.Unlock()
	proposals, growth := l.admit(proposals)
	if len(proposals) == 0 {
		return nil
	}
	return &commandBatch{proposals: proposals, entry: newEntry(queue.Entry(proposals)), growth: growth}
}

// putBack returns the commands of batch to the queue after an append that had no effect.
func (l *Log) putBack(batch *commandBatch) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.queue.PutBack(batch.proposals)
}

// finish delivers a result to each command in the batch. If isPublished is true and the entry was applied,
// each command gets its outcome. Otherwise each command fails with ErrUnknownOutcome, wrapping err.
func (batch *commandBatch) finish(err error, isPublished bool) {
	for i, p := range batch.proposals {
		if batch.outcomes != nil && isPublished {
			p.Finish(batch.outcomes[i], nil)
		} else {
			// err can be nil here: the node may have loaded a later snapshot instead of applying the entry.
			p.Finish(store.Outcome{}, commitlog.UnknownOutcome(cmp.Or(err, errTrimmed)))
		}
	}
}

// syncOutdated brings the log up to date after the database has rejected an append as outdated. It fails if
// the head is still the same afterward, because retrying the append would then loop forever.
func (l *Log) syncOutdated() error {
	before := l.head
	if err := l.sync(); err != nil {
		return err
	}
	if l.head == before {
		return unavailable(errHeadMissing)
	}
	return nil
}

// sendAppend sends r to the database, normally in one statement with the appends of other tenants. It sends r
// by itself if the entry is large or the tenant's head was repeatedly locked.
func (l *Log) sendAppend(r *appendRequest) error {
	n := l.node
	c := &l.copy
	var err error
	switch {
	case len(r.entry.data) > maxSharedBytes:
		err = l.sendLargeAppend(r)
	case c.lockedAttempts >= maxSharedAttempts:
		err = n.sendAppends(n.running, n.db.other, []*appendRequest{r})
	default:
		err = n.appends.do(r, max(len(r.entry.data), minRequestBytes))
	}
	switch {
	case errors.Is(err, errLocked):
		// Back off, so that other tenants can use the connection.
		wait.Sleep(n.running, retryDelay)
		r.outcome = headIsLocked
		return nil
	case err != nil:
		return err
	case r.outcome == headIsLocked:
		c.lockedAttempts++
	case r.previousID == r.after.id || c.lockedAttempts < maxSharedAttempts:
		// Go back to shared statements once the lock is no longer contended. Contention shows up as entries
		// from other nodes between this node's entries.
		c.lockedAttempts = 0
	}
	return nil
}

// sendLargeAppend sends r in its own statement. The statement counts against the connection limit of the
// caller that loaded the log. Otherwise one caller could occupy the whole pool by sending large writes to
// many tenants.
func (l *Log) sendLargeAppend(r *appendRequest) error {
	n := l.node
	limited, cancel := context.WithTimeout(n.running, statementTimeout)
	defer cancel()
	leave, err := n.callerConnections.Acquire(limited, l.usage.caller)
	if err != nil {
		return errBacklog
	}
	defer leave()
	return n.sendAppends(n.running, n.db.other, []*appendRequest{r})
}

// sendAppends appends the entries of all requests in one transaction. In the shared lane, it skips tenants
// whose heads are locked. In any other lane, it waits for the lock.
func (n *Node) sendAppends(ctx context.Context, pool *pgconnect.Lane, requests []*appendRequest) error {
	var tenants []string
	var versions, lastRevisions, lastIDs, ids, sizes []int64
	var entries [][]byte
	for _, r := range requests {
		tenants = append(tenants, r.after.tenant)
		versions = append(versions, r.after.version)
		lastRevisions = append(lastRevisions, int64(r.after.revision))
		lastIDs = append(lastIDs, r.after.id)
		ids = append(ids, r.entry.id)
		entries = append(entries, r.entry.data)
		sizes = append(sizes, r.size)
	}

	var item int
	var row appendRequest
	var revision uint64
	read := scanEach(func() {
		r := requests[item-1]
		r.outcome = row.outcome
		r.previousID = row.previousID
		r.logBytes = row.logBytes
		r.snapshotDue = row.snapshotDue
		r.entry.revision = revision
	}, &item, &row.outcome, &revision, &row.logBytes, &row.previousID, &row.snapshotDue)

	now := n.watermark()
	began, err := n.db.commit(ctx, pool, read, `SELECT * FROM pemba_log.append($1, $2, $3, $4, $5, $6, $7, $8, $9, $10)`,
		tenants, versions, lastRevisions, lastIDs, ids, entries, sizes, now, now+int64(n.config.step()), pool != n.db.shared)
	if err != nil {
		return fmt.Errorf("append: %w", err)
	}

	for _, r := range requests {
		r.began = began
	}
	return nil
}

// applyAppended applies the entry of r, which the database has just committed. If other nodes appended
// entries before it, applyAppended fetches and applies those entries first.
func (l *Log) applyAppended(r *appendRequest) error {
	c := &l.copy
	h := l.head
	h.position = r.entry.position
	h.logBytes = r.logBytes
	h.size = r.size
	if c.store == l.store && r.previousID == c.applied.id {
		if err := l.apply(r.entry); err != nil {
			return l.closeCorrupt(err)
		}
		c.base = h
	}

	err := l.advance(&h, r.began)
	if isRetryable(err) {
		err = l.sync()
	}
	if err != nil {
		return err
	}
	if r.logBytes >= r.snapshotDue {
		l.saveSnapshotSoon(r.snapshotDue)
	}
	return nil
}
