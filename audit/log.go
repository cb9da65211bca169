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
	"github.com/pemba-authz/pemba/internal/work"
)

const (
	// A segment is finished when its uncompressed size reaches segmentBytes, or when its first record is
	// older than segmentAge.
	segmentBytes = 8 << 20
	segmentAge   = 24 * time.Hour
	// maxUnsaved limits the number of segments in memory. At the limit, log.append blocks until one has been
	// saved.
	maxUnsaved = 4
	// saveInterval is the time between writes to the newest segment's file. Under load, a segment
	// fills up sooner than that and is written only once, in compressed form.
	saveInterval = time.Second
)

// A log stores lines, ordered by position, in a directory with one file per segment. All segments but
// the newest are sealed, which means compressed and durable. The newest segment is also kept in
// memory, and is durable only up to the last sync.
type log struct {
	dir string
	Options

	// saving is held while files are written or deleted.
	saving sync.Mutex
	// file is the newest segment's file, or nil if it has not been created yet. Guarded by saving.
	file *os.File

	// mu guards segments, last, failing and shortfall.
	mu sync.Mutex
	// saved is broadcast after each save, and whenever revisions are marked complete. It uses mu.
	saved *sync.Cond
	// segments are in ascending order and do not overlap. New lines go to the last one.
	segments []*segment
	// last is the newest position that the log has seen. Lines at or before this position are ignored, which
	// makes replaying the Raft log harmless.
	last position
	// failing is true if the last save failed.
	failing   bool
	shortfall shortfallState

	// waitingSince is when waitForCapacity began to wait, or nil if it is not waiting.
	waitingSince atomic.Pointer[time.Time]

	// wake tells the background goroutine that there is something to save. The full channel tells it to save
	// immediately, because a segment is finished. Both channels have a capacity of 1.
	wake chan struct{}
	full chan struct{}
}

// A segment holds all records of the revisions in (after, until]. Once a segment is sealed, its data is nil
// and it is immutable, except for isCorrupt.
type segment struct {
	after, until uint64
	// first and last are the times of the segment's first and last records. Sealing the segment resets the
	// first time to zero.
	first, last time.Time
	// data holds the lines until the segment is sealed. It is only appended to.
	data []byte
	// blocks indexes the prefix of data that readers have seen so far. Guarded by log.mu.
	blocks []block
	// written is how many bytes of s.data have been written to the file. Guarded by log.saving.
	written int
	// size is the size of the compressed file, in bytes.
	size int64
	// isCorrupt is true if the file cannot be read. Readers then see a gap. Guarded by log.mu.
	isCorrupt bool
}

// isOld reports whether s should be finished because of the age of its first record.
func (s *segment) isOld(now time.Time) bool {
	return !s.first.IsZero() && now.Sub(s.first) > segmentAge
}

func (l *log) newest() *segment { return l.segments[len(l.segments)-1] }

// append adds line at position p, unless the log has already passed p.
// If too many segments are unsaved, append waits for the disk. If the disk is failing, it drops the
// line instead, which leaves a gap.
func (l *log) append(p position, recordTime time.Time, line []byte) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !p.isAfter(l.last) {
		return
	}

	s := l.newest()
	// A new segment can begin only with a new revision, because a revision never spans segments.
	isNext := p.at > l.last.at
	// isGap is true if lines were dropped since the newest segment was last extended.
	isGap := s.until < l.last.at
	// isFromFuture is true if the segment began while the clocks were far ahead. Its first record then has a
	// time in the future, so the age limit would not end the segment.
	isFromFuture := s.first.Sub(recordTime) > segmentAge
	isFinished := isNext && len(s.data) > 0 && (len(s.data)+len(line) > segmentBytes || s.isOld(recordTime) || isFromFuture)
	if isGap || isFinished {
		if !isNext || !l.waitForCapacity() {
			l.last = p
			return
		}
		s = l.begin(l.last.at)
		// A busy log will fill this segment too, so allocate all of it at once.
		s.data = make([]byte, 0, segmentBytes+segmentBytes/8)
	}

	if s.first.IsZero() {
		s.first = recordTime
	}
	s.data = appendWithSum(s.data, line)
	s.last = recordTime
	s.until = p.at
	l.last = p
	notify(l.wake)
}

// waitForCapacity waits until another segment fits in memory, and returns true. If the disk is failing, it
// gives up and returns false. l.mu must be held.
func (l *log) waitForCapacity() bool {
	began := time.Now()
	l.waitingSince.Store(&began)
	defer l.waitingSince.Store(nil)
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

// begin starts a new segment after the given revision, and returns it. It reuses the newest segment if that
// is still empty. l.mu must be held.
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

// notify sends a signal on c, unless a signal is already pending.
func notify(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// markComplete notes that all records up to and including the given revision have been appended.
func (l *log) markComplete(until uint64) {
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

// await waits until the log has reached the given revision, or until ctx ends. Skipped revisions count as
// reached. The store must already have applied the revision.
func (l *log) await(ctx context.Context, until uint64) error {
	defer work.Suspend(ctx).Resume(ctx)
	stop := context.AfterFunc(ctx, func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.saved.Broadcast()
	})
	defer stop()
	l.mu.Lock()
	defer l.mu.Unlock()
	for p := (position{until, lastIndex}); p.isAfter(l.last) && ctx.Err() == nil; {
		l.saved.Wait()
	}
	return ctx.Err()
}

// skip advances the log to the given revision without adding records. It reports whether that leaves a gap.
// There is no gap if the log had already reached the revision.
func (l *log) skip(until uint64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if until <= l.last.at {
		return false
	}
	if l.waitForCapacity() {
		l.begin(until)
	}
	l.last = position{until, lastIndex}
	l.saved.Broadcast()
	return true
}

// run saves new lines and deletes expired segments until stop is closed. It reads the current time from *now,
// which holds the watermark in Unix nanoseconds, or 0 while that is unknown.
func (l *log) run(stop <-chan struct{}, now *atomic.Int64) {
	tick := time.NewTicker(time.Minute)
	defer tick.Stop()
	for {
		select {
		case <-l.wake:
			// Wait for more lines, so that the file is written less often.
			select {
			case <-time.After(saveInterval):
			case <-l.full:
			case <-stop:
				return
			}
		case <-tick.C:
			if nanos := now.Load(); nanos > 0 {
				l.expire(time.Unix(0, nanos))
				l.measureShortfall(time.Unix(0, nanos))
			}
		case <-stop:
			return
		}

		if err := l.save(false); err != nil {
			l.Log.Error("failed to write the audit trail", "err", err)
			select {
			case <-tick.C: // try again
				notify(l.wake)
			case <-stop:
				return
			}
		}
	}
}

// save writes all lines that were appended before the call. If sync is set, it also makes them durable.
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

// write seals all finished segments and then writes the newest segment uncompressed. l.saving must
// be held.
func (l *log) write(sync bool) error {
	for {
		l.mu.Lock()
		i := slices.IndexFunc(l.segments, func(s *segment) bool { return s.data != nil })
		s := l.segments[i]
		isNewest := i == len(l.segments)-1
		// If all records of the newest revision have arrived, write a marker that says so. Without the
		// marker, the revision would be dropped after a crash.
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

// untilLine returns a marker line that declares the log complete up to the revision rev.
func untilLine(rev uint64) []byte {
	return appendWithSum(nil, fmt.Appendf(nil, "%s%d}\n", untilStart, rev))
}

// writeNewest appends the unwritten part of data to the file of the open segment s.
func (l *log) writeNewest(s *segment, data []byte, sync bool) (err error) {
	if l.file == nil && len(data) > 0 {
		l.file, err = os.OpenFile(l.openName(s), os.O_CREATE|os.O_WRONLY, 0o600)
		if err != nil {
			return err
		}
		system.InheritPermissions(l.file, l.newestSealedName())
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

// newestSealedName returns the path of the newest compressed file, or "" if there is none.
func (l *log) newestSealedName() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, s := range slices.Backward(l.segments) {
		if s.data == nil {
			return l.sealedName(s)
		}
	}
	return ""
}

// seal replaces the file of a full segment by a compressed one.
func (l *log) seal(s *segment) error {
	packed, err := l.writeSealed(s)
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

// writeSealed writes s as a compressed file and returns the sealed segment that describes the file.
func (l *log) writeSealed(s *segment) (*segment, error) {
	text := packBlocks(s.data)
	packed := &segment{after: s.after, until: s.until, last: s.last, size: int64(len(text))}
	if s.last.IsZero() {
		packed.last = l.Now()
	}
	predecessor := l.openName(s)
	if s.written == 0 {
		// The segment has never had an uncompressed file.
		predecessor = l.newestSealedName()
	}
	return packed, system.WriteFileAtomic(l.sealedName(packed), predecessor, text, packed.last)
}

// insert adds p as a sealed segment. p must lie within a gap.
func (l *log) insert(p Part) error {
	l.saving.Lock()
	defer l.saving.Unlock()
	packed, err := l.writeSealed(&segment{after: p.After, until: p.Until, data: p.Lines, last: lastTime(p.Lines)})
	if err != nil {
		return fmt.Errorf("write the audit trail: %w", err)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	i := slices.IndexFunc(l.segments, func(s *segment) bool { return s.after >= p.Until })
	l.segments = slices.Insert(l.segments, i, packed)
	return nil
}

// expire deletes the oldest segments while they are older than l.Keep or the log is larger than l.Size.
func (l *log) expire(now time.Time) {
	l.saving.Lock()
	defer l.saving.Unlock()
	l.mu.Lock()
	// Finish an old open segment, so that the records of an idle log expire too.
	if s := l.newest(); s.isOld(now) && len(l.segments) > 1 && l.segments[len(l.segments)-2].data == nil {
		l.begin(s.until)
	}
	var size int64
	for _, s := range l.segments {
		size += s.size
	}
	var expired []*segment
	for s := l.segments[0]; s.data == nil && (size > l.Size || l.isOldestExpired(now)); s = l.segments[0] {
		size -= s.size
		expired = append(expired, s)
		l.shortfall.deletedUntil = s.last
		l.segments = l.segments[1:]
	}
	l.mu.Unlock()
	for _, s := range expired {
		if err := os.Remove(l.sealedName(s)); err != nil {
			l.Log.Error("failed to prune the audit trail", "err", err)
		}
	}
}

// isOldestExpired reports whether the oldest segment is older than l.Keep. l.mu must be held.
//
// If a segment's last record is in the future, the clock was wrong and the segment's age is unknown. Such a
// segment expires together with the next one.
func (l *log) isOldestExpired(now time.Time) bool {
	i := slices.IndexFunc(l.segments, func(s *segment) bool { return !s.last.After(now) })
	return i >= 0 && !l.segments[i].last.IsZero() && now.Sub(l.segments[i].last) > l.Keep
}

// A Part is a contiguous range of a log. It holds all requested records whose positions are in (After,
// Until], and may also hold records that were not requested. If After equals Until, there are no more
// records.
//
// Positions are revisions in the change log, and Unix nanoseconds in the log of rejected calls.
type Part struct {
	After, Until uint64
	Lines        []byte // oldest first
	// followsCorruption is true if the records before After are missing because a file is corrupt.
	followsCorruption bool
	// segmentEnd is the time of the last record in the part's segment.
	segmentEnd time.Time
}

// A Request selects a Part.
type Request struct {
	// At is the position to read from. By default, the part holds the first records after At. If IsNewest is
	// true, it holds the last records up to and including At. If At lies in a gap, the part begins or ends at
	// the far side of the gap.
	At       uint64
	IsNewest bool
	// Owners, if not empty, limits the request to the records of these tenants and organizations.
	Owners []string
}

// part returns the records that r selects from a single segment. It reads at most limit blocks.
func (l *log) part(r Request, limit int) (p Part, err error) {
	s, followsCorruption := l.find(r.At, r.IsNewest)
	if s == nil {
		return Part{}, nil
	}

	p = Part{After: s.after, Until: s.until, followsCorruption: followsCorruption, segmentEnd: s.last}
	if r.IsNewest {
		p.Until = min(p.Until, r.At)
	} else {
		p.After = max(p.After, r.At)
	}

	var data []byte
	if s.data != nil {
		// The blocks lie within the data, so reading them cannot fail.
		data, _ = readBlocks(bytes.NewReader(s.data), p.selectBlocks(s.blocks, r, limit))
	} else {
		data, err = l.readSealed(s, func(blocks []block) []block {
			s.blocks = blocks
			return p.selectBlocks(blocks, r, limit)
		})
		if err != nil {
			if err := l.noteCorruption(s, err); err != nil {
				return Part{}, err
			}
			return l.part(r, limit)
		}
		if s.after == 0 && len(s.blocks) == 1 && len(data) == 0 && r.At > 0 && !r.IsNewest {
			// This is the empty segment that Fill inserts before the start of the trail. Skip it. A reader
			// that resumes in this range must see a gap, rather than conclude that nothing was written.
			r.At = s.until
			return l.part(r, limit)
		}
	}

	p.Lines = data[offsetAfter(data, p.After):offsetAfter(data, p.Until)]
	return p, nil
}

// find returns a copy of the segment to read at the given position, or nil if there is none. The copy's range
// excludes any revision that is still being appended.
//
// find skips corrupt segments. The second result reports whether it skipped any records after the position.
func (l *log) find(at uint64, newest bool) (found *segment, hasSkipped bool) {
	l.mu.Lock()
	defer l.mu.Unlock()

	complete := l.last.at
	if l.last.index != lastIndex {
		complete--
	}

	for _, s := range l.segments {
		until := min(s.until, complete)
		if s.isCorrupt {
			hasSkipped = hasSkipped || s.until > at
		} else if newest && s.after < min(at, until) {
			found = s
		} else if !newest && until > max(at, s.after) {
			found = s
			break
		}
	}
	if found == nil {
		return nil, hasSkipped
	}

	if found.data != nil {
		found.blocks = extendBlocks(found.blocks, found.data)
	}
	return &segment{
		after:  found.after,
		until:  min(found.until, complete),
		last:   found.last,
		data:   found.data,
		blocks: slices.Clone(found.blocks),
		size:   found.size,
	}, hasSkipped
}

// offsetAfter returns the offset of the first line after the given revision, or len(lines) if there is none.
// It uses binary search.
func offsetAfter(lines []byte, at uint64) int {
	// Invariant: revisions in lines[:from] are <= at, and revisions in lines[to:] are > at.
	from, to := 0, len(lines)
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

// revisionBefore returns a revision that precedes all records with a time of t or later.
func (l *log) revisionBefore(t time.Time) uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, s := range l.segments {
		if !s.last.Before(t) {
			return s.after
		}
	}
	return l.last.at
}

// gaps returns the ranges of revisions that are missing between segments.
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
