package cluster

import (
	"errors"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"
)

// verifiedLog is a log that returns only intact entries. It reports damage, works around it where
// it can, and can rewrite its file without the damage. See DAMAGE.md. It is safe for concurrent use
// after open.
type verifiedLog struct {
	inner  raft.LogStore
	disk   *disk
	damage *damageReports
	fail   func(error)
	// raft is nil until Raft has started. Until then, damage is only returned as an error.
	raft atomic.Pointer[raft.Raft]

	// writing is held while entries are stored, deleted or rewritten.
	writing sync.Mutex

	// mu guards the fields below. It is never held while the disk is used.
	mu sync.Mutex
	// span lists the entries that the file must contain. A damaged file could not tell.
	span   logSpan
	recent recentEntries
}

// logSpan is the first and the last index of a log. Both are 0 if the log is empty.
type logSpan struct{ first, last uint64 }

func (s logSpan) contains(index uint64) bool {
	return s.last > 0 && s.first <= index && index <= s.last
}

// without returns what remains after the entries lo to hi, which are a prefix or a suffix, are deleted.
func (s logSpan) without(lo, hi uint64) logSpan {
	switch {
	case lo <= s.first && hi >= s.last:
		return logSpan{}
	case hi >= s.last:
		return logSpan{s.first, min(s.last, lo-1)}
	}
	return logSpan{max(s.first, hi+1), s.last}
}

// open finds out which entries the log has.
func (l *verifiedLog) open() error {
	first, firstErr := l.inner.FirstIndex()
	last, lastErr := l.inner.LastIndex()
	l.setSpan(logSpan{first, last})
	return errors.Join(firstErr, lastErr)
}

func (l *verifiedLog) currentSpan() logSpan {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.span
}

func (l *verifiedLog) setSpan(s logSpan) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.span = s
}

func (l *verifiedLog) FirstIndex() (uint64, error) { return l.currentSpan().first, nil }
func (l *verifiedLog) LastIndex() (uint64, error)  { return l.currentSpan().last, nil }

// GetLog reads an intact entry. If the file's copy is damaged, it takes the one in memory. If there
// is none but the snapshot covers the entry, it returns raft.ErrLogNotFound, so that Raft sends the
// snapshot. Otherwise the error is a *CorruptError.
func (l *verifiedLog) GetLog(index uint64, e *raft.Log) error {
	if !l.currentSpan().contains(index) {
		return raft.ErrLogNotFound
	}
	if l.read(index, e) == nil {
		return nil
	}
	// Read again without a concurrent writer, which may have deleted the entry.
	l.writing.Lock()
	damage := l.read(index, e)
	isDeleted := !l.currentSpan().contains(index)
	l.writing.Unlock()
	r := l.raft.Load()
	switch {
	case isDeleted:
		return raft.ErrLogNotFound
	case damage == nil:
		return nil
	case r == nil:
		return damage
	}
	l.damage.report(damagedLog, damage)
	if l.recall(index, e) {
		return nil
	}
	if covered, err := l.disk.snaps.newest(); err == nil && index <= covered {
		return raft.ErrLogNotFound
	}
	if index > r.AppliedIndex() {
		// Nothing on this node can replace the entry.
		l.fail(damage)
		if index <= r.CommitIndex() {
			// Raft may be about to apply the entry, and would answer any error with a panic.
			runtime.Goexit()
		}
	}
	return damage
}

// read reads and verifies an entry that the file must contain. It returns nil if the entry is intact.
func (l *verifiedLog) read(index uint64, e *raft.Log) *CorruptError {
	// Decoding leaves the fields unchanged whose names are damaged.
	*e = raft.Log{}
	err := l.inner.GetLog(index, e)
	if err != nil {
		// Not %w, because callers must not mistake a missing entry for one that was deleted.
		return l.corrupt(fmt.Errorf("entry %d cannot be read: %s", index, err.Error()))
	}
	if err := verifyEntry(e, index); err != nil {
		return l.corrupt(err)
	}
	return nil
}

func (l *verifiedLog) corrupt(err error) *CorruptError {
	return &CorruptError{l.disk.logName(), err, corruptFix}
}

// remember keeps e in memory as the second copy of the newest entry. e must not change afterwards.
func (l *verifiedLog) remember(e *raft.Log) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.recent.add(e)
}

// recall copies the entry at index from memory to e. It returns false if there is no intact copy.
func (l *verifiedLog) recall(index uint64, e *raft.Log) bool {
	l.mu.Lock()
	recent := l.recent.get(index)
	l.mu.Unlock()
	if recent == nil || verifyEntry(recent, index) != nil {
		return false
	}
	*e = *recent
	return true
}

func (l *verifiedLog) StoreLog(e *raft.Log) error { return l.StoreLogs([]*raft.Log{e}) }

// StoreLogs stores entries that have their checksums. If it meets a damaged page, it rewrites the file first.
func (l *verifiedLog) StoreLogs(logs []*raft.Log) error {
	l.writing.Lock()
	defer l.writing.Unlock()
	err := l.inner.StoreLogs(logs)
	if errors.Is(err, errBadPage) {
		damage := l.corrupt(err)
		l.damage.report(damagedLog, damage)
		if err := l.rewriteLocked(); err != nil {
			return errors.Join(damage, err)
		}
		err = l.inner.StoreLogs(logs)
	}
	if err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, e := range logs {
		if l.span.last == 0 {
			l.span.first = e.Index
		}
		l.span.last = e.Index
		l.recent.add(e)
	}
	return nil
}

// DeleteRange deletes a prefix or a suffix of the log.
func (l *verifiedLog) DeleteRange(lo, hi uint64) error {
	l.writing.Lock()
	defer l.writing.Unlock()
	err := l.inner.DeleteRange(lo, hi)
	if errors.Is(err, errBadPage) {
		l.damage.report(damagedLog, l.corrupt(err))
	}
	if err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if hi >= l.span.last {
		l.recent.truncate(lo)
	}
	l.span = l.span.without(lo, hi)
	return nil
}

// rewrite replaces the file by one with intact copies of all entries after the snapshot, and of a
// few before it. No entries are stored in that time. The error is a *CorruptError if an entry after
// the snapshot has no intact copy.
func (l *verifiedLog) rewrite() error {
	l.writing.Lock()
	defer l.writing.Unlock()
	return l.rewriteLocked()
}

func (l *verifiedLog) rewriteLocked() error {
	covered, err := l.disk.snaps.newest()
	if err != nil {
		return err
	}
	if r := l.raft.Load(); r != nil && covered > r.AppliedIndex() {
		// The snapshot is discarded if it cannot be loaded, so it must not replace any entries yet.
		return errors.New("the node is still loading a snapshot")
	}
	span := l.currentSpan()
	lastDropped := covered - min(covered, minTrailingLogs)
	for i := lastDropped + 1; i <= covered; i++ {
		if e := new(raft.Log); !span.contains(i) || l.read(i, e) != nil && !l.recall(i, e) {
			lastDropped = i
		}
	}
	kept := span.without(0, lastDropped)
	fill := func(to raft.LogStore) error { return l.copyEntries(to, kept) }
	if l.disk.bolt != nil {
		err = l.disk.bolt.replace(fill)
	} else {
		// Config.Disk has no file that could be replaced.
		err = fill(l.inner)
		if err == nil && span.contains(lastDropped) {
			err = l.inner.DeleteRange(span.first, lastDropped)
		}
	}
	if err != nil {
		return err
	}
	l.setSpan(kept)
	return nil
}

// copyEntries stores intact copies of the entries of span in to.
func (l *verifiedLog) copyEntries(to raft.LogStore, span logSpan) error {
	var batch []*raft.Log
	size := 0
	for i := span.first; span.contains(i); i++ {
		e := new(raft.Log)
		if damage := l.read(i, e); damage != nil && !l.recall(i, e) {
			return damage
		}
		batch = append(batch, e)
		size += recentSize(e)
		if size < maxAppendBytes && i < span.last {
			continue
		}
		if err := to.StoreLogs(batch); err != nil {
			return err
		}
		batch, size = nil, 0
	}
	return nil
}

// skipApplied removes the entries that this node has applied from a leader's request. Raft would
// compare them with its log, and refuse the request for good if they are damaged or deleted there.
// The comparison is not needed: applied entries are committed, so every current leader has the same.
func (n *Node) skipApplied(rpc raft.RPC) raft.RPC {
	r, ok := rpc.Command.(*raft.AppendEntriesRequest)
	if !ok || isHeartbeat(r) {
		return rpc
	}
	applied := n.raft.AppliedIndex()
	if r.PrevLogEntry > applied || r.PrevLogEntry == n.raft.LastIndex() {
		return rpc
	}
	c := *r // an in-memory transport shares the request with its sender
	c.Entries = r.Entries[min(applied-r.PrevLogEntry, uint64(len(r.Entries))):]
	c.PrevLogEntry, c.PrevLogTerm = 0, 0
	rpc.Command = &c
	return rpc
}
