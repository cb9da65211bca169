package audit

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pemba-authz/pemba/internal/system"
)

const (
	segmentBytes = 8 << 20        // size of a segment before it is compressed
	segmentAge   = 24 * time.Hour // also ends a segment
	maxUnsaved   = 4              // segments in memory; then appending waits for the disk
	saveInterval = time.Second    // between writes to the newest segment's file: under load, it is compressed first
)

// A log is a series of lines, ordered by position, in the files of a directory. A file holds
// a segment. All segments but the newest are compressed and durable. The newest is also in
// memory, and durable up to the last sync: what a crash takes of it is appended again.
type log struct {
	dir string
	Options

	saving sync.Mutex // held while files are written or deleted
	file   *os.File   // guarded by saving; of the newest segment; nil = not created

	mu       sync.Mutex
	saved    *sync.Cond // on mu; after each save, and when revisions are complete
	segments []*segment // guarded by mu; ascending and disjoint; the last one is being written
	last     position   // guarded by mu; what is not after it is not appended
	failing  bool       // guarded by mu; the last save failed

	wake chan struct{} // capacity 1; there is something to save
	full chan struct{} // capacity 1; a segment is full and must be saved at once
}

// A segment holds all records of the revisions in (after, until]. It is immutable without
// data.
type segment struct {
	after, until uint64
	first, last  time.Time // of the records; first is not known without data
	data         []byte    // lines, append-only; nil = only in the file
	written      int       // guarded by log.saving; bytes of data that are in the file
	size         int64     // of the compressed file
}

func (s *segment) isOld(now time.Time) bool {
	return !s.first.IsZero() && now.Sub(s.first) > segmentAge
}

func (l *log) newest() *segment { return l.segments[len(l.segments)-1] }

// append adds a line, unless it is there already. It waits if the disk is slow. While the
// disk fails and the memory is full, lines are dropped, which leaves a gap.
func (l *log) append(p position, at time.Time, line []byte) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !p.isAfter(l.last) {
		return
	}
	s := l.newest()
	isNext := p.at > l.last.at // a revision is in one segment
	isGap := s.until < l.last.at
	if isGap || isNext && len(s.data) > 0 && (len(s.data)+len(line) > segmentBytes || s.isOld(at)) {
		if !isNext || !l.hasRoom() {
			l.last = p
			return
		}
		s = l.begin(l.last.at)
		s.data = make([]byte, 0, segmentBytes+segmentBytes/8) // it will be needed if writers are busy
	}
	if s.first.IsZero() {
		s.first = at
	}
	s.data, s.last, s.until, l.last = append(s.data, line...), at, p.at, p
	notify(l.wake)
}

// hasRoom waits until there may be another segment in memory. It returns false if the disk
// fails.
func (l *log) hasRoom() bool {
	for {
		unsaved := 0
		for _, s := range l.segments {
			if s.data != nil {
				unsaved++
			}
		}
		if unsaved < maxUnsaved || l.failing {
			return unsaved < maxUnsaved
		}
		notify(l.full)
		notify(l.wake)
		l.saved.Wait()
	}
}

// begin begins a segment after a revision.
func (l *log) begin(after uint64) *segment {
	if s := l.newest(); len(s.data) == 0 && s.after == s.until && s.after > 0 {
		s.after, s.until = after, after
		return s
	}
	l.segments = append(l.segments, &segment{after: after, until: after, data: []byte{}})
	notify(l.full)
	notify(l.wake)
	return l.newest()
}

// notify sends to a channel with capacity 1, unless it is full.
func notify(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// complete says that the log has all records up to a revision.
func (l *log) complete(until uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	p := position{until, lastIndex}
	if !p.isAfter(l.last) {
		return
	}
	if s := l.newest(); s.until == l.last.at {
		s.until = until
	}
	l.last = p
	l.saved.Broadcast()
}

// await waits until everything up to a revision that the store has is in the log, or missing.
func (l *log) await(ctx context.Context, until uint64) error {
	defer context.AfterFunc(ctx, func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.saved.Broadcast()
	})()
	l.mu.Lock()
	defer l.mu.Unlock()
	for p := (position{until, lastIndex}); p.isAfter(l.last) && ctx.Err() == nil; {
		l.saved.Wait()
	}
	return ctx.Err()
}

// skip says that the log continues after a revision and lacks what it has not up to there.
// It reports whether that leaves a gap.
func (l *log) skip(until uint64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if until <= l.last.at {
		return false
	}
	if l.hasRoom() {
		l.begin(until)
	}
	l.last = position{until, lastIndex}
	l.saved.Broadcast()
	return true
}

// run saves what is appended, and deletes what is old, until stop is closed.
func (l *log) run(stop <-chan struct{}, now *atomic.Int64) {
	tick := time.NewTicker(time.Minute)
	defer tick.Stop()
	for {
		select {
		case <-l.wake:
			select { // for more, to write less often
			case <-time.After(saveInterval):
			case <-l.full:
			case <-stop:
				return
			}
		case <-tick.C:
			if at := now.Load(); at > 0 {
				l.expire(time.Unix(0, at))
			}
		case <-stop:
			return
		}
		if err := l.save(false); err != nil {
			l.Log.Error("write the audit trail", "err", err)
			select {
			case <-tick.C: // try again
				notify(l.wake)
			case <-stop:
				return
			}
		}
	}
}

// save writes what was appended before the call; with sync, durably.
func (l *log) save(sync bool) error {
	l.saving.Lock()
	defer l.saving.Unlock()
	err := l.write(sync)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.failing = err != nil
	l.saved.Broadcast()
	return err
}

// write writes full segments compressed, and the newest one as it is.
func (l *log) write(sync bool) error {
	for {
		l.mu.Lock()
		i := slices.IndexFunc(l.segments, func(s *segment) bool { return s.data != nil })
		s, isNewest := l.segments[i], i == len(l.segments)-1
		if isNewest && sync && s.until > s.after && l.last == (position{s.until, lastIndex}) {
			if line := untilLine(s.until); !bytes.HasSuffix(s.data, line) {
				s.data = append(s.data, line...)
			}
		}
		data := s.data
		l.mu.Unlock()
		if isNewest {
			return l.writeNewest(s, data, sync)
		}
		if err := l.seal(s); err != nil {
			return err
		}
	}
}

// untilLine returns a line that says up to which revision the log is complete.
func untilLine(rev uint64) []byte { return fmt.Appendf(nil, "%s%d}\n", untilStart, rev) }

func (l *log) writeNewest(s *segment, data []byte, sync bool) (err error) {
	if l.file == nil && len(data) > 0 {
		if l.file, err = os.OpenFile(l.openName(s), os.O_CREATE|os.O_WRONLY, 0o600); err != nil {
			return err
		}
	}
	if len(data) > s.written {
		// After an error, the same bytes are written again.
		if _, err := l.file.WriteAt(data[s.written:], int64(s.written)); err != nil {
			return err
		}
		s.written = len(data)
	}
	if !sync || l.file == nil {
		return nil
	}
	if err := l.file.Sync(); err != nil {
		return err
	}
	return system.SyncDir(l.dir)
}

// seal replaces the file of a full segment by a compressed one.
func (l *log) seal(s *segment) error {
	packed, err := l.store(s)
	if err != nil {
		return err
	}
	if l.file != nil {
		name := l.file.Name()
		l.file.Close()
		l.file = nil
		if err := os.Remove(name); err != nil {
			return err
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.segments[slices.Index(l.segments, s)] = packed
	return nil
}

// store writes a segment as a compressed file and returns it without its data.
func (l *log) store(s *segment) (*segment, error) {
	text := Compress(s.data)
	packed := &segment{after: s.after, until: s.until, last: s.last, size: int64(len(text))}
	if s.last.IsZero() {
		packed.last = l.Now()
	}
	return packed, system.WriteFileAtomic(l.sealedName(packed), text, packed.last)
}

// insert fills a gap, or a part of one.
func (l *log) insert(p Part) error {
	l.saving.Lock()
	defer l.saving.Unlock()
	packed, err := l.store(&segment{after: p.After, until: p.Until, data: p.Lines, last: lastTime(p.Lines)})
	if err != nil {
		return fmt.Errorf("write the audit trail: %w", err)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	i := slices.IndexFunc(l.segments, func(s *segment) bool { return s.after >= p.Until })
	l.segments = slices.Insert(l.segments, i, packed)
	return nil
}

// expire deletes the oldest segments when they are too old, or too large in sum.
func (l *log) expire(now time.Time) {
	l.saving.Lock()
	defer l.saving.Unlock()
	l.mu.Lock()
	if s := l.newest(); s.isOld(now) && len(l.segments) > 1 && l.segments[len(l.segments)-2].data == nil {
		l.begin(s.until)
	}
	var size int64
	for _, s := range l.segments {
		size += s.size
	}
	var old []*segment
	for s := l.segments[0]; s.data == nil && (size > l.Size || now.Sub(s.last) > l.Keep); s = l.segments[0] {
		size -= s.size
		old, l.segments = append(old, s), l.segments[1:]
	}
	l.mu.Unlock()
	for _, s := range old {
		if err := os.Remove(l.sealedName(s)); err != nil {
			l.Log.Error("delete old records of the audit trail", "err", err)
		}
	}
}

// A Part is a piece of a log: all records of the revisions in (After, Until], or of refused
// calls in that time. After and Until are equal if there are no more records.
type Part struct {
	After, Until uint64
	Lines        []byte // oldest first
}

// part returns the next records after a revision, or with newest those up to a revision that
// come last. The part does not begin, or end, at the revision if there is a gap.
func (l *log) part(at uint64, newest bool) (p Part, err error) {
	s, data := l.find(at, newest)
	if s == nil {
		return Part{}, nil
	}
	if data == nil {
		text, err := os.ReadFile(l.sealedName(s))
		if err == nil {
			data, err = Decompress(text)
		}
		if err != nil {
			return Part{}, fmt.Errorf("read the audit trail: %w", err)
		}
	}
	p = Part{After: s.after, Until: s.until}
	if newest {
		p.Until = min(p.Until, at)
	} else {
		p.After = max(p.After, at)
	}
	p.Lines = data[offsetAfter(data, p.After):offsetAfter(data, p.Until)]
	return p, nil
}

// find returns a copy of the segment for part, nil if there is none. It leaves out a revision
// that is still being appended.
func (l *log) find(at uint64, newest bool) (found *segment, data []byte) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, s := range l.segments {
		s := *s
		if l.last.index != lastIndex {
			s.until = min(s.until, l.last.at-1)
		}
		if newest && s.after < at && s.after < s.until {
			found = &s
		}
		if !newest && s.until > max(at, s.after) {
			found = &s
			break
		}
	}
	if found == nil {
		return nil, nil
	}
	return found, found.data
}

// offsetAfter returns where the first line after a revision begins.
func offsetAfter(lines []byte, at uint64) int {
	from, to := 0, len(lines) // lines before from are not after at, those from to on are
	for from < to {
		mid := from + bytes.LastIndexByte(lines[from:(from+to)/2], '\n') + 1
		if p, _, _ := positionOf(lines[mid:]); p.at > at {
			to = mid
		} else {
			from = mid + bytes.IndexByte(lines[mid:], '\n') + 1
		}
	}
	return from
}

// before returns a revision before all records at or after a time.
func (l *log) before(t time.Time) uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, s := range l.segments {
		if !s.last.Before(t) {
			return s.after
		}
	}
	return l.last.at
}

// gaps returns the missing parts between segments.
func (l *log) gaps() []Part {
	l.mu.Lock()
	defer l.mu.Unlock()
	var out []Part
	for i, s := range l.segments[1:] {
		if before := l.segments[i].until; before < s.after {
			out = append(out, Part{After: before, Until: s.after})
		}
	}
	return out
}
