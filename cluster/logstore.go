package cluster

import (
	"fmt"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// entryOverhead is the approximate disk space that an entry takes in addition
// to its data.
const entryOverhead = 64

// deleteBatchSize is how many entries are deleted in one transaction. bbolt has a
// single writer, so long transactions would delay commits.
const deleteBatchSize = 4096

// logStore is Raft's log. It also tracks which entries are commands and how
// much was written since the last snapshot, and fails the node if the disk does
// not respond.
type logStore struct {
	raft.LogStore
	// verified is the same log as LogStore.
	verified *verifiedLog
	commands commandIndex
	trailing trailingLog
	watchdog diskWatchdog
	// onFull receives a signal when snapshotBytes bytes have been written since the last snapshot. Its
	// capacity is 1.
	onFull        chan struct{}
	snapshotBytes int64
	// bytes is the total size of the entries that were found at the start or written since. Deleting
	// entries does not reduce it.
	bytes atomic.Int64
	// base is the value that bytes had when the last snapshot was captured.
	base atomic.Int64
	// firstNeeded is the first index that followers still need, so it must not be deleted even if a
	// snapshot covers it. It is 0 if there is no such index.
	firstNeeded atomic.Uint64
}

// snapshotted records that a snapshot has become durable. bytes is the value that l.bytes had when
// the snapshot was captured.
func (l *logStore) snapshotted(bytes int64) { l.base.Store(bytes) }

// bytesSinceSnapshot returns how many bytes were written since the last snapshot.
func (l *logStore) bytesSinceSnapshot() int64 { return l.bytes.Load() - l.base.Load() }

// isFull reports whether the log has grown enough for another snapshot.
func (l *logStore) isFull() bool { return l.bytesSinceSnapshot() >= l.snapshotBytes }

// count updates the statistics for an entry in the log.
func (l *logStore) count(e *raft.Log) {
	size := int64(len(e.Data)) + entryOverhead
	l.trailing.note(e.Index, l.bytes.Add(size)-size)
	if e.Type != raft.LogCommand {
		l.commands.addNonCommands(e.Index, e.Index)
	}
}

func (l *logStore) StoreLog(e *raft.Log) error { return l.StoreLogs([]*raft.Log{e}) }

// StoreLogs writes and syncs entries. If that fails or exceeds the deadline,
// the node fails, because it is unknown what is on disk.
func (l *logStore) StoreLogs(logs []*raft.Log) error {
	done := l.watchdog.begin("write the log")
	err := l.LogStore.StoreLogs(withChecksums(logs))
	if done(err) != nil {
		return err
	}
	for _, e := range logs {
		l.count(e)
	}
	if l.isFull() {
		select {
		case l.onFull <- struct{}{}:
		default:
		}
	}
	return nil
}

// DeleteRange deletes the entries lo to hi. A suffix of the log, which conflicts with a new leader,
// is deleted in one transaction. A prefix, which a snapshot covers, is deleted in batches, and only
// up to the first entry that a follower still needs.
func (l *logStore) DeleteRange(lo, hi uint64) error {
	last, err := l.LastIndex()
	if err != nil {
		return err
	}
	if hi >= last {
		if err := l.LogStore.DeleteRange(lo, hi); err != nil {
			return err
		}
		l.commands.truncate(lo)
		l.trailing.truncate(lo)
		return nil
	}
	if needed := l.firstNeeded.Load(); needed > 0 {
		hi = min(hi, needed-1)
	}
	l.commands.forgetBefore(hi)
	for ; lo <= hi; lo += deleteBatchSize {
		if err := l.LogStore.DeleteRange(lo, min(lo+deleteBatchSize-1, hi)); err != nil {
			return err
		}
	}
	return nil
}

// IsMonotonic tells Raft to empty the log when it installs a snapshot that is
// newer, rather than to leave a gap of indexes.
func (l *logStore) IsMonotonic() bool { return true }

// stableStore stores Raft's term and vote. It fails the node if a write fails or hangs.
type stableStore struct {
	raft.StableStore
	watchdog diskWatchdog
}

func (s stableStore) Set(key, val []byte) error {
	done := s.watchdog.begin("write the vote")
	return done(s.StableStore.Set(key, val))
}

func (s stableStore) SetUint64(key []byte, val uint64) error {
	done := s.watchdog.begin("write the term")
	return done(s.StableStore.SetUint64(key, val))
}

// watchdogSteps is the number of steps in which a diskWatchdog waits for its deadline.
const watchdogSteps = 30

// diskWatchdog fails the node when a disk operation fails or takes too long.
type diskWatchdog struct {
	deadline time.Duration
	fail     func(error)         // may be called from any goroutine and more than once
	observe  func(time.Duration) // receives the duration of each operation; may be nil
	meter    *diskMeter
}

// begin starts to watch the operation described by what. The caller must call the returned function
// with the operation's error. That function fails the node if the error is not nil, and returns it.
func (w diskWatchdog) begin(what string) func(error) error {
	began := w.meter.begin()
	var isDone atomic.Bool
	timer := time.AfterFunc(w.deadline/watchdogSteps, func() {
		// Count steps instead of measuring the time, which also passes while the process is frozen.
		for range watchdogSteps - 1 {
			<-time.After(w.deadline / watchdogSteps)
			if isDone.Load() {
				return
			}
		}
		w.fail(fmt.Errorf("%s: the disk has not responded for %v", what, w.deadline))
	})
	return func(err error) error {
		isDone.Store(true)
		timer.Stop()
		took := w.meter.end(began)
		if w.observe != nil {
			w.observe(took)
		}
		if err != nil {
			w.fail(fmt.Errorf("%s: %w", what, err))
		}
		return err
	}
}
