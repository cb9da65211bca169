package audit

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"
)

// The files of a log are lines of JSON. "zstdcat *.zst | cat - *.jsonl" prints them.
const (
	openSuffix   = ".jsonl"     // after the revision before the first one
	sealedSuffix = ".jsonl.zst" // after that and the last revision
)

func (l *log) openName(s *segment) string {
	return filepath.Join(l.dir, fmt.Sprintf("%020d%s", s.after, openSuffix))
}

func (l *log) sealedName(s *segment) string {
	return filepath.Join(l.dir, fmt.Sprintf("%020d-%020d%s", s.after, s.until, sealedSuffix))
}

// openLog reads the directory, which it creates unless o.ReadOnly is set.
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
			s.size, s.last = info.Size(), info.ModTime()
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
	if open != nil && !l.ReadOnly { // it was sealed just before a crash
		if err := os.Remove(l.openName(open)); err != nil {
			return err
		}
	}
	l.segments = append(l.segments, &segment{after: l.last.at, until: l.last.at, data: []byte{}})
	return nil
}

// loadOpen reads the newest segment, up to the first damage: what follows was not synced
// and is appended again.
func (l *log) loadOpen(s *segment) error {
	data, err := os.ReadFile(l.openName(s))
	if err != nil {
		return err
	}
	l.last, s.until = position{s.after, lastIndex}, s.after
	valid := 0
	for rest := data; ; {
		line, after, ended := bytes.Cut(rest, []byte{'\n'})
		p, isRecord, err := positionOf(line)
		if !ended || err != nil || !json.Valid(line) || isRecord && !p.isAfter(l.last) {
			break
		}
		l.last, s.until, rest = p, p.at, after
		valid += len(line) + 1
	}
	s.data, s.written = data[:valid:valid], valid
	s.first, s.last = firstTime(s.data), lastTime(s.data)
	l.segments = append(l.segments, s)
	switch {
	case l.ReadOnly:
		l.last.index = lastIndex
		return nil
	case valid == 0: // a segment without data has no file
		return os.Remove(l.openName(s))
	}
	if l.file, err = os.OpenFile(l.openName(s), os.O_WRONLY, 0o600); err != nil {
		return err
	}
	return l.file.Truncate(int64(valid))
}

// dropIncomplete removes the newest revision unless the log says that it is complete: a crash may
// have cut it. It is newer than the newest snapshot, so it is appended again, or fetched if another
// snapshot replaces it.
func (l *log) dropIncomplete() error {
	s := l.newest()
	if len(s.data) == 0 || l.last.index == lastIndex {
		return nil
	}
	l.last = position{l.last.at - 1, lastIndex}
	kept := offsetAfter(s.data, l.last.at)
	s.data, s.written, s.until = s.data[:kept:kept], kept, l.last.at
	s.first, s.last = firstTime(s.data), lastTime(s.data)
	if kept > 0 {
		return l.file.Truncate(int64(kept))
	}
	l.file.Close()
	l.file = nil // a segment without data has no file
	return os.Remove(l.openName(s))
}

// firstTime returns the time of the first record.
func firstTime(lines []byte) time.Time {
	for line := range bytes.Lines(lines) {
		if _, isRecord, _ := positionOf(line); isRecord {
			return timeOf(line)
		}
	}
	return time.Time{}
}

// timeOf returns the time in a line, which must be one of a record.
func timeOf(line []byte) time.Time {
	var r struct{ Time time.Time }
	_ = json.Unmarshal(line, &r) // the line was written by appendLine or appendChange
	return r.Time
}

// lastTime returns the time of the last record.
func lastTime(lines []byte) time.Time {
	for len(lines) > 0 {
		start := bytes.LastIndexByte(lines[:len(lines)-1], '\n') + 1
		if _, isRecord, _ := positionOf(lines[start:]); isRecord {
			return timeOf(lines[start:])
		}
		lines = lines[:start]
	}
	return time.Time{}
}

func (l *log) close() error {
	err := l.save(true)
	if l.file != nil {
		err = errors.Join(err, l.file.Close())
	}
	return err
}
