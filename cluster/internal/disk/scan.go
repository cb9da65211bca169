package disk

import (
	"errors"
	"fmt"

	"github.com/hashicorp/raft"
)

// Scanned is the result of Scan.
type Scanned struct {
	// Members is the latest Raft configuration.
	Members raft.Configuration
	// IsEmpty is true if there is neither a log nor a snapshot.
	IsEmpty bool
	// term is the highest term in the log and the snapshot.
	term uint64
	// lastCorrupt is the index of the last corrupt entry, or 0 if there is none. Only entries that the
	// snapshot covers are counted.
	lastCorrupt uint64
}

// Scan verifies the whole log before Raft starts. It checks that there is no gap between the newest snapshot
// and the log, and that all entries are intact. Otherwise Raft would panic, skip data or wait forever. Scan
// deletes corrupt entries that the snapshot covers, and a log that the snapshot has replaced. It calls visit for
// each remaining command after the snapshot. Every failure, including a panic, is returned as a *CorruptError.
func (d *Disk) Scan(visit func(command []byte)) (scanned Scanned, err error) {
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("%v", r)
		}
		if err != nil && !errors.As(err, new(*CorruptError)) {
			err = d.Log.corrupt(err)
		}
	}()

	snap, snapErr := d.Snapshots.Newest()
	first, firstErr := d.Log.inner.FirstIndex()
	last, lastErr := d.Log.inner.LastIndex()
	if err := errors.Join(snapErr, firstErr, lastErr); err != nil || (last == 0 && snap.Index == 0) {
		return Scanned{IsEmpty: true}, err
	}

	d.Log.setSpan(logSpan{first, last})
	if last > snap.Index && first > snap.Index+1 {
		return scanned, fmt.Errorf("entries %d to %d are in neither the log nor a snapshot", snap.Index+1, first-1)
	}

	isReplaced := d.Log.isReplacedBy(snap)
	if isReplaced {
		scanned = Scanned{Members: snap.Configuration, term: snap.Term}
	} else if scanned, err = d.Log.scan(snap, visit); err != nil {
		return scanned, err
	}

	if current, err := d.Stable.GetUint64(termKey); err != nil || current < scanned.term {
		return scanned, fmt.Errorf("the current term %d is older than the data's %d (%v)", current, scanned.term, err) //nolint:errorlint // err may be nil
	}

	switch {
	case isReplaced:
		// Finish the interrupted install. The old entries may never have been committed, and as a leader, this
		// node would send them to followers as if they had been.
		return scanned, d.Log.delete(first, last)
	case scanned.lastCorrupt > 0:
		d.opts.Logger.Error("a file is corrupt; the node continues, because its snapshot covers the corrupt entries",
			"file", d.logName(), "entry", scanned.lastCorrupt)
		return scanned, d.Log.delete(first, scanned.lastCorrupt)
	}
	return scanned, nil
}

// isReplacedBy reports whether the node crashed after it stored a leader's snapshot, but before it emptied its log.
// The log then ends before the snapshot's last entry, or has an entry of another term in its place (Raft paper,
// section 7). A compacted or corrupt entry proves nothing, and the entries after it may have been acknowledged.
func (l *Log) isReplacedBy(snap raft.SnapshotMeta) bool {
	if last := l.currentSpan().last; last > 0 && last < snap.Index {
		return true
	}

	var e raft.Log
	return l.readIfPresent(snap.Index, &e) == nil && e.Term != snap.Term
}

// scan verifies all entries. Entries that are newer than the snapshot are also added to the log's statistics.
func (l *Log) scan(snap raft.SnapshotMeta, visit func(command []byte)) (Scanned, error) {
	s := Scanned{Members: snap.Configuration}
	span := l.currentSpan()
	for i := span.first; span.contains(i); i++ {
		var e raft.Log
		corruption := l.read(i, &e)
		switch {
		case corruption != nil && i <= snap.Index:
			s.lastCorrupt = i
			continue
		case corruption != nil:
			return s, corruption
		case e.Term < s.term:
			return s, fmt.Errorf("the term %d of entry %d is older than its predecessor's", e.Term, i)
		}
		s.term = e.Term

		if i <= snap.Index {
			continue
		}
		l.count(&e)
		switch e.Type {
		case raft.LogCommand:
			visit(e.Data)
		case raft.LogConfiguration:
			s.Members = raft.DecodeConfiguration(e.Data) // panics on invalid data; Scan recovers
		}
	}

	s.term = max(s.term, snap.Term)
	return s, nil
}
