// Package audit keeps the audit trail of a node: what the cluster has changed, and which
// calls the node has refused. See DESIGN.md.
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
	Node     string        // its ID
	Keep     time.Duration // how long records are kept; 90 days
	Size     int64         // bytes of all files; the oldest records are deleted first; 4 GiB
	ReadOnly bool          // the node is not running
	Now      func() time.Time
	Log      *slog.Logger
}

const (
	defaultKeep = 90 * 24 * time.Hour
	defaultSize = 4 << 30
)

func (o Options) withDefaults() Options {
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

// Trail is the audit trail of one node. Changes come from the commands that the state
// machine has accepted, so all nodes have the same. Refused calls are only on the node that
// refused them. All methods may be called from any goroutine. A nil Trail records nothing.
type Trail struct {
	node     string
	changes  *log
	refused  *log
	refusals refusals
	applied  uint64 // see AppliedAtOpen

	line     []byte        // used by Changed only
	now      atomic.Int64  // the cluster's time, Unix nanoseconds; 0 = not known yet
	missing  atomic.Bool   // changes are missing that other members may have
	gapFound chan struct{} // capacity 1; see Lacking

	stop chan struct{}
	done sync.WaitGroup
}

// Open opens the trail in a directory. The caller closes it.
func Open(dir string, o Options) (*Trail, error) {
	o = o.withDefaults()
	t := &Trail{node: o.Node, gapFound: make(chan struct{}, 1), stop: make(chan struct{})}
	// Refused calls must not displace changes, no matter how many there are.
	ofChanges, ofRefused := o, o
	ofRefused.Size = o.Size / 8
	ofChanges.Size -= ofRefused.Size
	var err error
	if t.changes, err = openLog(filepath.Join(dir, "changes"), ofChanges); err != nil {
		return nil, err
	}
	if t.refused, err = openLog(filepath.Join(dir, "refused"), ofRefused); err != nil {
		return nil, err
	}
	t.applied = t.changes.last.at
	if !o.ReadOnly {
		if err := t.changes.dropIncomplete(); err != nil {
			return nil, fmt.Errorf("open the audit trail: %w", err)
		}
	}
	t.refusals = refusals{node: o.Node, log: t.refused, last: t.refused.last.at, since: map[refusalKey]*Record{}, of: map[sender]int{}}
	t.refused.complete(t.refusals.last) // a crash may have come before the log said so
	if len(t.changes.gaps()) > 0 && !o.ReadOnly {
		t.reportGap()
	}
	if !o.ReadOnly {
		t.done.Go(func() { t.changes.run(t.stop, &t.now) })
		t.done.Go(func() { t.refused.run(t.stop, &t.now) })
		t.done.Go(func() { t.refusals.run(t.stop) })
	}
	return t, nil
}

// Close saves everything. No other method may be called afterwards.
func (t *Trail) Close() error {
	close(t.stop)
	t.done.Wait()
	if t.changes.ReadOnly {
		return nil
	}
	if err := errors.Join(t.changes.close(), t.refused.close()); err != nil {
		return fmt.Errorf("close the audit trail: %w", err)
	}
	return nil
}

// Changed records what a command has changed. It is for store.Store.OnEffect: only one goroutine
// may call it at a time.
func (t *Trail) Changed(e *store.Effect) {
	t.line = appendChange(t.line[:0], e)
	if len(t.line) > 0 {
		t.changes.append(position{e.Revision, e.Index}, time.Unix(0, e.Time), t.line)
	}
	if cap(t.line) > segmentBytes {
		t.line = nil
	}
}

// Applied says that all commands up to a revision have been passed to Changed, and what the
// cluster's time is, in Unix nanoseconds. It decides which records are too old: the node's clock
// may be wrong, and must not delete the trail.
func (t *Trail) Applied(revision uint64, now int64) {
	if t != nil {
		t.changes.complete(revision)
		t.now.Store(now)
	}
}

// AppliedAtOpen returns the newest revision that the files showed to be applied when the trail was
// opened. After a crash, the revisions of the last second may be missing. It is 0 for a nil Trail.
func (t *Trail) AppliedAtOpen() uint64 {
	if t == nil {
		return 0
	}
	return t.applied
}

// Restored says that the state was replaced by a snapshot at a revision. The changes up to
// there are missing unless the trail has them.
func (t *Trail) Restored(revision uint64) {
	if t != nil && t.changes.skip(revision) {
		t.reportGap()
	}
}

func (t *Trail) reportGap() {
	t.missing.Store(true)
	notify(t.gapFound)
}

// Gaps returns the number of places where changes are missing. Fill closes those that another
// member can fill. A nil Trail has none.
func (t *Trail) Gaps() int {
	if t == nil {
		return 0
	}
	return len(t.changes.gaps())
}

// GapFound receives a value whenever Fill should be called.
func (t *Trail) GapFound() <-chan struct{} { return t.gapFound }

// Sync makes all changes durable that were recorded before the call. Raft's log must not be
// compacted before, since it is what missing changes are recorded from after a crash.
func (t *Trail) Sync() error {
	if t == nil {
		return nil
	}
	if err := t.changes.save(true); err != nil {
		return fmt.Errorf("sync the audit trail: %w", err)
	}
	return nil
}
