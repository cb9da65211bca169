package cluster

import (
	"errors"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"
)

// verifiedLog is a log that returns only intact entries, and reports damage. It is safe for concurrent use
// after open.
type verifiedLog struct {
	inner  raft.LogStore
	disk   *disk
	damage *damageReports
	fail   func(error)
	// raft is nil until Raft has started. Until then, damage is only returned as an error.
	raft atomic.Pointer[raft.Raft]

	// writing is held while entries are stored or deleted.
	writing sync.Mutex

	// mu guards the fields below. It is never held while the disk is used.
	mu sync.Mutex
	// span lists the entries that the file must contain. A damaged file could not tell.
	span logSpan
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

// GetLog reads an intact entry. If the entry is damaged but the snapshot covers it, GetLog returns
// raft.ErrLogNotFound, so that Raft sends the snapshot. Otherwise the error is a *CorruptError.
func (l *verifiedLog) GetLog(index uint64, e *raft.Log) error {
	if !l.currentSpan().contains(index) {
		return raft.ErrLogNotFound
	}
	damage := l.readStable(index, e)
	r := l.raft.Load()
	switch {
	case damage == nil && e.Index != index:
		return raft.ErrLogNotFound
	case damage == nil:
		return nil
	case r == nil:
		return damage
	}

	l.damage.report(damage)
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

// readStable is like read, but tolerates that the entry is being deleted. It then returns nil, and leaves e zero.
func (l *verifiedLog) readStable(index uint64, e *raft.Log) *CorruptError {
	if l.read(index, e) == nil {
		return nil
	}
	l.writing.Lock()
	defer l.writing.Unlock()
	if !l.currentSpan().contains(index) {
		*e = raft.Log{}
		return nil
	}
	return l.read(index, e)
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
	return &CorruptError{l.disk.logName(), err}
}

func (l *verifiedLog) StoreLog(e *raft.Log) error { return l.StoreLogs([]*raft.Log{e}) }

// StoreLogs stores entries that have their checksums.
func (l *verifiedLog) StoreLogs(logs []*raft.Log) error {
	l.writing.Lock()
	defer l.writing.Unlock()
	err := l.inner.StoreLogs(logs)
	if errors.Is(err, errBadPage) {
		return l.corrupt(err)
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
	}
	return nil
}

// DeleteRange deletes a prefix or a suffix of the log.
func (l *verifiedLog) DeleteRange(lo, hi uint64) error {
	l.writing.Lock()
	defer l.writing.Unlock()
	err := l.inner.DeleteRange(lo, hi)
	if errors.Is(err, errBadPage) {
		l.damage.report(l.corrupt(err))
	}
	if err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.span = l.span.without(lo, hi)
	return nil
}
