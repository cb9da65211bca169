package audit

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"time"

	"github.com/pemba-authz/pemba/internal/system"
)

// readSealed reads, decompresses and verifies lines from the sealed segment s. The callback selects which
// blocks to read.
func (l *log) readSealed(s *segment, choose func([]block) []block) ([]byte, error) {
	file, err := os.Open(l.sealedName(s))
	if err != nil {
		return nil, err
	}
	defer file.Close()

	blocks, err := readIndex(file, s.size)
	if err != nil {
		return nil, err
	}
	lines, err := readBlocks(file, choose(blocks))
	if err != nil {
		return nil, err
	}

	lines, err = Decompress(lines)
	if err != nil {
		return nil, err
	}
	return lines, Part{After: s.after, Until: s.until, Lines: lines}.verify()
}

// noteCorruption handles a failure to read the sealed segment s. Normally it marks s as corrupt, so that
// readers see a gap instead, and returns nil. If the failure may be temporary or s cannot be marked, it
// returns the error to report to the reader.
func (l *log) noteCorruption(s *segment, cause error) error {
	if l.ReadOnly || system.IsOutOfResources(cause) || !l.markCorrupt(s) {
		return fmt.Errorf("read the audit trail: %s: %w", l.sealedName(s), cause)
	}
	switch {
	case errors.Is(cause, fs.ErrNotExist):
		// Someone deleted the file. That does not suggest a failing disk, so raise no alarm.
		l.Log.Warn("an audit trail file is missing, so the trail has a gap", "file", l.sealedName(s))
	case l.OnCorruption != nil:
		l.OnCorruption(l.sealedName(s), cause)
	default:
		l.Log.Error("an audit trail file is corrupt", "file", l.sealedName(s), "err", cause)
	}
	return nil
}

// markCorrupt marks s as corrupt in the log's list of segments. s may be a copy, so it is matched by its
// revision range. markCorrupt returns false if the segment has already been pruned.
func (l *log) markCorrupt(s *segment) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	i := slices.IndexFunc(l.segments, func(o *segment) bool { return o.data == nil && o.after == s.after && o.until == s.until })
	if i >= 0 {
		l.segments[i].isCorrupt = true
	}
	return i >= 0
}

// countCorrupt returns the number of sealed segments that readers have found corrupt or missing.
func (l *log) countCorrupt() (count int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, s := range l.segments {
		if s.isCorrupt {
			count++
		}
	}
	return count
}

// corruptSuffix is the file name suffix for the saved copy of a corrupt open segment.
const corruptSuffix = ".damaged"

// keepCorrupt saves a copy of the open segment's file before the corrupt part is truncated, because no other
// node may have those records. Its arguments are the segment, the file's content, and the length of the valid
// prefix. It makes no copy if only an unfinished line would be lost.
func (l *log) keepCorrupt(s *segment, data []byte, valid int) error {
	if !bytes.Contains(data[valid:], []byte(sumEnd)) {
		return nil
	}
	name := l.openName(s)
	if l.ReadOnly {
		l.Log.Error("an audit trail file is corrupt; skipping the records after the corruption", "file", name, "byte", valid)
		return nil
	}
	l.Log.Error("an audit trail file is corrupt", "file", name, "byte", valid, "repair",
		"later changes are restored from the Raft log or from other members; the old content is in "+name+corruptSuffix)
	return system.WriteFileAtomic(name+corruptSuffix, name, data, time.Time{})
}
