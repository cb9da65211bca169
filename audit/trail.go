// Package audit keeps a node's audit trail, which records the changes that the cluster has made and the calls
// that the node has rejected. See DESIGN.md.
// This package is not part of the supported API and may change in any version.
package audit

import (
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pemba-authz/pemba/store"
)

// Options configures a Trail. Zero fields mean defaults.
type Options struct {
	// Node is the ID of the node.
	Node string
	// Keep is how long records are kept. The default is 90 days.
	Keep time.Duration
	// Size limits the total size of the files, in bytes. The oldest records are deleted first. The
	// default is 4 GiB.
	Size int64
	// ReadOnly opens the trail of a stopped node without changing any file.
	ReadOnly bool
	// OnCorruption is called when a reader finds a corrupt sealed file. It must not block. By default, the
	// corruption is logged.
	OnCorruption func(file string, cause error)
	Now          func() time.Time
	Log          *slog.Logger
}

const (
	defaultKeep = 90 * 24 * time.Hour
	defaultSize = 4 << 30
)

// Sizes divides o.Size between change records and call records, so that calls can never displace changes.
func (o Options) Sizes() (changes, calls int64) { return o.Size - o.Size/8, o.Size / 8 }

// WithDefaults returns a copy of o in which zero fields are set to their defaults.
func (o Options) WithDefaults() Options {
	if o.Keep <= 0 {
		o.Keep = defaultKeep
	}
	if o.Size <= 0 {
		o.Size = defaultSize
	}
	if o.Now == nil {
		o.Now = time.Now
	}
	if o.Log == nil {
		o.Log = slog.Default()
	}
	return o
}

// A Trail is the audit trail of one node. Changes come from the commands that the replicated state machine
// has accepted, so all nodes have the same change records. A rejected call is recorded only on the node that
// rejected it.
//
// A Trail is safe for concurrent use, except where a method says otherwise. Rejected, KeysChanged, Applied,
// Restored and Sync do nothing on a nil Trail.
type Trail struct {
	node     string
	changes  *log
	rejected *log
	calls    *CallRecorder
	// applied is the result of AppliedAtOpen.
	applied uint64

	// line is a buffer that Changed reuses.
	line []byte
	// now is the watermark in Unix nanoseconds, or 0 while that is unknown.
	now atomic.Int64
	// isFilling is set when a gap is found, and cleared once Fill gets a response from another member.
	isFilling atomic.Bool
	// gapFound is the channel that GapFound returns. Its capacity is 1.
	gapFound chan struct{}

	stop chan struct{}
	done sync.WaitGroup
}

// Open opens the trail in a directory. The caller closes it.
func Open(dir string, o Options) (*Trail, error) {
	o = o.WithDefaults()
	t := &Trail{node: o.Node, gapFound: make(chan struct{}, 1), stop: make(chan struct{})}

	changesOptions, rejectedOptions := o, o
	changesOptions.Size, rejectedOptions.Size = o.Sizes()
	var err error
	t.changes, err = openLog(filepath.Join(dir, "changes"), changesOptions)
	if err != nil {
		return nil, err
	}
	t.rejected, err = openLog(filepath.Join(dir, "refused"), rejectedOptions)
	if err != nil {
		return nil, err
	}

	t.applied = t.changes.last.at
	if !o.ReadOnly {
		if err := t.changes.dropIncomplete(); err != nil {
			return nil, fmt.Errorf("open the audit trail: %w", err)
		}
	}

	t.calls = NewCallRecorder(o, t.saveCall)
	t.calls.last = t.rejected.last.at
	// A crash may have lost the marker that completes the last record.
	t.rejected.markComplete(t.calls.last)

	if len(t.changes.gaps()) > 0 && !o.ReadOnly {
		t.reportGap()
	}
	if !o.ReadOnly {
		t.done.Go(func() { t.changes.run(t.stop, &t.now) })
		t.done.Go(func() { t.rejected.run(t.stop, &t.now) })
		t.done.Go(func() { t.calls.Run(t.stop) })
	}
	return t, nil
}

// Close writes all pending records to disk and closes the trail. No other method may be called afterward.
func (t *Trail) Close() error {
	close(t.stop)
	t.done.Wait()
	if t.changes.ReadOnly {
		return nil
	}
	if err := errors.Join(t.changes.close(), t.rejected.close()); err != nil {
		return fmt.Errorf("close the audit trail: %w", err)
	}
	return nil
}

// Changed records the effect of a command. It is the callback for store.Store.OnEffect. Calls must
// not be concurrent.
func (t *Trail) Changed(e *store.Effect) {
	t.line = AppendChange(t.line[:0], "", e)
	if len(t.line) > 0 {
		t.changes.append(position{e.Revision, e.Index}, time.Unix(0, e.Time), t.line)
	}
	if cap(t.line) > segmentBytes {
		t.line = nil
	}
}

// Applied tells the trail that all commands up to the given revision have been passed to Changed. The second
// argument is the time watermark, in Unix nanoseconds. Records expire by the watermark rather than by the
// local clock, so that a wrong clock cannot delete them.
func (t *Trail) Applied(revision uint64, now int64) {
	if t != nil {
		t.changes.markComplete(revision)
		t.now.Store(now)
	}
}

// AppliedAtOpen returns the newest revision that was in the trail's files when they were opened. After
// a crash, that can be about a second behind what the node had applied. It returns 0 for a nil Trail.
func (t *Trail) AppliedAtOpen() uint64 {
	if t == nil {
		return 0
	}
	return t.applied
}

// Restored tells the trail that the node's state was replaced with a Raft snapshot taken at revision.
// Any earlier changes that the trail has not seen become a gap.
func (t *Trail) Restored(revision uint64) {
	if t != nil && t.changes.skip(revision) {
		t.reportGap()
	}
}

// reportGap marks the trail as filling and signals GapFound.
func (t *Trail) reportGap() {
	t.isFilling.Store(true)
	notify(t.gapFound)
}

// Gaps returns the number of gaps in the change log. It returns 0 for a nil Trail.
func (t *Trail) Gaps() int {
	if t == nil {
		return 0
	}
	return len(t.changes.gaps()) + t.changes.countCorrupt()
}

// Waiting returns how long the current call of Changed or Restored has waited for the disk. It returns
// 0 if there is no such call, and for a nil Trail.
func (t *Trail) Waiting() time.Duration {
	if t == nil {
		return 0
	}
	since := t.changes.waitingSince.Load()
	if since == nil {
		return 0
	}
	return time.Since(*since)
}

// GapFound returns a channel that receives a value when a gap is found. The receiver should call Fill.
func (t *Trail) GapFound() <-chan struct{} { return t.gapFound }

// Sync makes all changes that were recorded before the call durable. It must be called before the
// Raft log is compacted, because unsynced changes are rebuilt from that log after a crash.
func (t *Trail) Sync() error {
	if t == nil {
		return nil
	}
	if err := t.changes.save(true); err != nil {
		return fmt.Errorf("sync the audit trail: %w", err)
	}
	return nil
}
