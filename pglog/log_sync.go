package pglog

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/store"
)

const (
	// maxSyncAttempts limits the number of attempts in Log.sync. Recovering from lost commits takes three.
	maxSyncAttempts = 6
	// corruptRetryDelay is the minimum interval between attempts to load a corrupt tenant.
	corruptRetryDelay = 10 * time.Second
)

// After these errors, Log.sync reads the head again and retries.
var (
	// errTrimmed means that the database has already deleted entries or a snapshot that the node needs.
	errTrimmed = errors.New("entries or parts of a snapshot are missing")
	// errLost means that the last entry that the node applied is no longer part of the database's log.
	errLost = errors.New("the database has lost an entry that this node has applied")
	// errHeadMissing means that the server does not have the head's entry. Either the connection leads to a
	// different server, or the head is outdated.
	errHeadMissing = errors.New("the database does not have the newest entry of the tenant")
	// errRecovering means that the tenant cannot be read until a new term begins.
	errRecovering = errors.New("the tenant is being recovered")
)

// A workingCopy is the state to which a log's worker applies entries.
type workingCopy struct {
	// store is the log's own store, or a new one that is being loaded. It is nil if the tenant must be loaded.
	store *store.Store
	// load is nil unless a new store is being loaded.
	load *load
	// isClosed is true once the node has evicted the log and dropped its data.
	isClosed bool
	// base is the worker's most recent target head. The worker may not have reached it yet.
	base head
	// applied is the position of the last entry applied to the working copy.
	applied position
	// sent is the batch that the worker is currently appending, or nil.
	sent *commandBatch
	// lockedAttempts counts the recent appends that have found the head locked.
	lockedAttempts int
	// unmeasured is the total size of the entries applied since the store's memory was last measured, in
	// bytes.
	unmeasured int64

	// corruption is the error from the last attempt to load the base head, if any. corruptAt is the monotonic
	// time of that failure.
	corruption error
	corruptAt  int64
}

// sync brings the log up to date. On success, the log has every entry that was acknowledged before the call.
func (l *Log) sync() (err error) {
	for range maxSyncAttempts {
		var h head
		var began int64
		h, began, err = l.node.readHead(l.head)
		if err != nil {
			break
		}
		err = l.advance(&h, began)
		if !isRetryable(err) {
			break
		}
	}
	switch {
	case errors.Is(err, errTrimmed):
		// The entries were missing on every attempt, which trimming cannot explain. Report corruption. Do not
		// wrap err, or callers would retry.
		err = l.closeCorrupt(fmt.Errorf("%w: %s", commitlog.ErrCorrupt, err.Error()))
	case isRetryable(err):
		err = unavailable(err)
	}
	// Evict the log only if it never loaded. A loaded log may hold the only evidence that the database has
	// lost commits.
	if err != nil && !l.Ready() && l.copy.corruption == nil && !l.head.exists() {
		l.node.evict(l)
	}
	return err
}

func isRetryable(err error) bool {
	return errors.Is(err, errTrimmed) || errors.Is(err, errLost) || errors.Is(err, errHeadMissing) || errors.Is(err, errRecovering)
}

// advance applies the entries up to h and makes them visible to readers. It takes the monotonic start time of
// the transaction that confirmed h. After a retryable error, the caller can try again with a fresh head.
func (l *Log) advance(h *head, began int64) error {
	c := &l.copy
	if c.corruption != nil && h.version == c.base.version && time.Duration(monotonic()-c.corruptAt) < corruptRetryDelay {
		return c.corruption
	}
	c.corruption = nil
	if h.isRecovering && h.safeRevision == 0 {
		// Stop serving reads. Until the new term begins, the store would accept the consistency tokens of
		// lost writes.
		l.isReady.Store(false)
	}
	err := l.reach(h)
	switch {
	case errors.Is(err, errLost):
		return l.reportLoss()
	case errors.Is(err, errTrimmed):
		c.store = nil
		return err
	case errors.Is(err, commitlog.ErrCorrupt), errors.Is(err, commitlog.ErrStoreFull):
		return l.closeCorrupt(err)
	case err != nil:
		return err
	case h.isRecovering && h.exists():
		return cmp.Or(l.renewTerm(), errRecovering)
	}
	l.publish(h, began)
	return nil
}

// reach brings the working copy to the state at h, loading the tenant if necessary.
func (l *Log) reach(h *head) error {
	c := &l.copy
	if c.applied.id != 0 && (h.identity != c.base.identity || (h.revision <= c.applied.revision && h.id != c.applied.id)) {
		return errLost
	}
	if h.exists() && h.revision < h.firstRevision {
		c.base = *h
		return fmt.Errorf("%w: the log has no entries", commitlog.ErrCorrupt)
	}

	gap := h.logBytes - c.base.logBytes
	if c.base.id != c.applied.id {
		// An earlier attempt stopped partway, so the size of the missing entries is unknown.
		gap = math.MaxInt64
	}

	isOtherTenant := h.firstRevision != c.base.firstRevision || h.exists() != c.base.exists()
	if isOtherTenant || (!h.exists() && h.version != c.base.version) {
		c.store = nil
	}
	c.base = *h

	if c.store == nil {
		if h.exists() {
			l.node.counters.countLoad(&l.head)
		}
		if err := l.beginLoad(h); err != nil {
			return err
		}
		gap = h.logBytes
	}

	for c.applied.revision < h.revision {
		entries, err := l.node.readEntries(h, c.applied.revision, gap)
		if err != nil {
			return err
		}
		if err := l.applyNext(entries); err != nil {
			return err
		}
	}

	if c.applied.id != h.id {
		return fmt.Errorf("%w: entry %d is not the one that the head names", commitlog.ErrCorrupt, h.revision)
	}
	return nil
}

// applyNext applies the entries that readEntries returned.
//
// It first verifies that the database still has the last applied entry. It compares entry IDs, because a
// database that has lost commits reuses their revisions for different entries.
func (l *Log) applyNext(entries []entry) error {
	c := &l.copy
	if len(entries) == 0 {
		return errHeadMissing
	}

	hasLast := entries[0].revision == c.applied.revision
	switch {
	case c.applied.id == 0:
		// The store is empty, so there is no previous entry to compare.
	case !hasLast:
		return errTrimmed
	case entries[0].id != c.applied.id:
		return errLost
	}

	if hasLast {
		entries = entries[1:]
	}
	if len(entries) == 0 {
		return errTrimmed
	}

	defer c.load.suspend()
	for i := range entries {
		if entries[i].revision != c.applied.revision+1 {
			return errTrimmed
		}
		if err := c.load.yield(); err != nil {
			return err
		}
		if err := l.apply(&entries[i]); err != nil {
			return err
		}
	}
	return nil
}

// apply applies the next entry to the working copy. The entry must be confirmed as committed.
func (l *Log) apply(e *entry) error {
	c := &l.copy
	if c.sent != nil && c.sent.entry.id == e.id {
		// This node wrote the entry, so it is responsible for the audit records.
		row := newChangeRow(l.tenant, e.position)
		outcomes, err := row.apply(e, c.store)
		if err != nil {
			return err
		}
		c.sent.outcomes = outcomes
		l.node.trail.add(row)
	} else if _, err := e.applyTo(c.store.Apply); err != nil {
		return err
	}
	c.applied = e.position
	return l.noteApplied(len(e.data))
}

// closeCorrupt stops the log from serving reads, because its data is corrupt or does not fit in memory. It
// returns err.
func (l *Log) closeCorrupt(err error) error {
	l.isReady.Store(false)
	l.store.Drop(store.SystemTenant)
	l.drop()
	l.copy.corruption = err
	l.copy.corruptAt = monotonic()
	if errors.Is(err, commitlog.ErrCorrupt) {
		l.node.corrupt.add(l.copy.base)
	}
	l.node.log.Error("a tenant is closed, because it cannot be loaded", "tenant", l.tenant, "err", err)
	return err
}
