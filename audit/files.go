package audit

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"
)

// Each segment of a log is a file with one JSON object per line. The name gives the range of
// revisions (AFTER, UNTIL] that the segment covers. "zstdcat *.zst | cat - *.jsonl" prints a whole log.
const (
	// openSuffix ends the name of the segment that is being written, AFTER.jsonl.
	openSuffix = ".jsonl"
	// sealedSuffix ends the name of a finished, compressed segment, AFTER-UNTIL.jsonl.zst.
	sealedSuffix = ".jsonl.zst"
)

// openName returns the path of the uncompressed file of s.
func (l *log) openName(s *segment) string {
	return filepath.Join(l.dir, fmt.Sprintf("%020d%s", s.after, openSuffix))
}

// sealedName returns the path of the compressed file of s.
func (l *log) sealedName(s *segment) string {
	return filepath.Join(l.dir, fmt.Sprintf("%020d-%020d%s", s.after, s.until, sealedSuffix))
}

// openLog opens the log in dir. It creates the directory unless o.ReadOnly is set.
func openLog(dir string, o Options) (*log, error) {
	l := &log{dir: dir, Options: o, wake: make(chan struct{}, 1), full: make(chan struct{}, 1)}
	l.saved = sync.NewCond(&l.mu)
	if !o.ReadOnly {
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return nil, fmt.Errorf("open the audit trail: %w", err)
		}
	}
	if err := l.load(); err != nil {
		return nil, fmt.Errorf("open the audit trail: %w", err)
	}
	return l, nil
}

// load lists the sealed segments and reads the open segment, or starts an empty one if there is none.
func (l *log) load() error {
	entries, err := os.ReadDir(l.dir)
	if err != nil {
		return err
	}

	var open *segment
	for _, e := range entries {
		s := &segment{}
		name := e.Name()
		if n, _ := fmt.Sscanf(name, "%d-%d"+sealedSuffix, &s.after, &s.until); n == 2 && strings.HasSuffix(name, sealedSuffix) {
			info, err := e.Info()
			if err != nil {
				return err
			}
			s.size = info.Size()
			s.last = info.ModTime()
			l.segments = append(l.segments, s)
		} else if n, _ := fmt.Sscanf(name, "%d"+openSuffix, &s.after); n == 1 && strings.HasSuffix(name, openSuffix) {
			open = s
		}
	}

	slices.SortFunc(l.segments, func(a, b *segment) int { return cmp.Or(cmp.Compare(a.after, b.after), cmp.Compare(a.until, b.until)) })
	if n := len(l.segments); n > 0 {
		l.last = position{l.segments[n-1].until, lastIndex}
	}

	if open != nil && open.after >= l.last.at {
		return l.loadOpen(open)
	}
	if open != nil && !l.ReadOnly {
		// A crash happened after the segment was sealed but before its open file was removed.
		if err := os.Remove(l.openName(open)); err != nil {
			return err
		}
	}
	l.segments = append(l.segments, &segment{after: l.last.at, until: l.last.at, data: []byte{}})
	return nil
}

// loadOpen reads the open segment and truncates it at the first corrupt line. If a crash caused the
// corruption, the truncated records were never synced, and replaying the Raft log restores them. Any records
// that the replay does not restore become a gap.
func (l *log) loadOpen(s *segment) error {
	data, err := os.ReadFile(l.openName(s))
	if err != nil {
		return err
	}

	l.last = position{s.after, lastIndex}
	s.until = s.after
	valid := 0
	for line := range bytes.Lines(data) {
		p, isRecord, err := positionOf(line)
		if err != nil || !isIntact(line) || (isRecord && !p.isAfter(l.last)) {
			break
		}
		l.last = p
		s.until = p.at
		valid += len(line)
	}
	if err := l.keepCorrupt(s, data, valid); err != nil {
		return err
	}

	s.data = data[:valid:valid]
	s.written = valid
	s.first, s.last = firstTime(s.data), lastTime(s.data)
	l.segments = append(l.segments, s)

	switch {
	case l.ReadOnly:
		l.last.index = lastIndex
		return nil
	case valid == 0: // a segment without data has no file
		return os.Remove(l.openName(s))
	}
	l.file, err = os.OpenFile(l.openName(s), os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	return l.file.Truncate(int64(valid))
}

// dropIncomplete removes the newest revision's records if the revision is not marked as complete, because a
// crash may have lost some of them. Such a revision is newer than the last Raft snapshot, so replaying the
// Raft log or calling Trail.Fill restores it.
func (l *log) dropIncomplete() error {
	s := l.newest()
	if len(s.data) == 0 || l.last.index == lastIndex {
		return nil
	}
	l.last = position{l.last.at - 1, lastIndex}
	kept := offsetAfter(s.data, l.last.at)
	s.data = s.data[:kept:kept]
	s.written = kept
	s.until = l.last.at
	s.first, s.last = firstTime(s.data), lastTime(s.data)
	if kept > 0 {
		return l.file.Truncate(int64(kept))
	}
	l.file.Close()
	l.file = nil // a segment without data has no file
	return os.Remove(l.openName(s))
}

// firstTime returns the time of the first record in lines, or the zero time if there is none.
func firstTime(lines []byte) time.Time {
	for line := range bytes.Lines(lines) {
		if _, isRecord, _ := positionOf(line); isRecord {
			return timeOf(line)
		}
	}
	return time.Time{}
}

// timeOf returns the time of the record in line.
func timeOf(line []byte) time.Time {
	t, _ := time.Parse(time.RFC3339Nano, string(textField(line, `"time":"`))) // the line was written by AppendLine or AppendChange
	return t
}

// lastTime returns the time of the last record in lines, or the zero time if there is none.
func lastTime(lines []byte) time.Time {
	if line := lastRecord(lines); line != nil {
		return timeOf(line)
	}
	return time.Time{}
}

// lastRecord returns the last line that holds a record, or nil if there is none.
func lastRecord(lines []byte) []byte {
	for len(lines) > 0 {
		line := lastLine(lines)
		if _, isRecord, _ := positionOf(line); isRecord {
			return line
		}
		lines = lines[:len(lines)-len(line)]
	}
	return nil
}

// lastLine returns the last line in lines, which must not be empty.
func lastLine(lines []byte) []byte { return lines[bytes.LastIndexByte(lines[:len(lines)-1], '\n')+1:] }

func (l *log) close() error {
	err := l.save(true)
	if l.file != nil {
		err = errors.Join(err, l.file.Close())
	}
	return err
}
