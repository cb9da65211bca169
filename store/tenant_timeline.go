package store

import (
	"encoding/binary"
	"errors"
	"sort"
	"sync"
	"time"

	"github.com/pemba-authz/pemba/tuple"
)

// StoreRecord is the key of the record that marks a tenant as an OpenFGA store. Only such a tenant has a
// timeline.
const StoreRecord = "openfga/store"

// A timeline records when the tuples of an OpenFGA store changed, so that tuple versions need not
// store a time. It is accurate to the second above the horizon, and to the hour below it.
type timeline struct {
	// mu guards the other fields. Only the writer changes them, so it may read them without the lock.
	mu sync.RWMutex
	// seconds has a mark for each second in which tuples changed. Marks at or below the horizon are trimmed,
	// except for the newest, which gives the time of the last trimmed change.
	seconds queue[secondMark]
	// hours has a mark for each hour in which tuple versions were created. It is append-only.
	hours []hourMark
}

// A secondMark gives the time of a range of revisions. The range starts at rev and ends at the next mark.
type secondMark struct {
	rev    uint64
	second int64 // Unix time
}

// An hourMark gives the creation time of a range of tuple versions. The range ends at the next mark.
type hourMark struct {
	first uint32
	hour  uint32 // Unix time, in hours
}

// noteChange records the time at which a revision changed tuples, in Unix nanoseconds. Recorded times never
// decrease: if the clock has gone backward, the change gets the previous change's time.
func (t *timeline) noteChange(rev uint64, now int64) {
	second := now / int64(time.Second)
	if n := t.seconds.n; n == 0 || t.seconds.at(n-1).second < second {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.seconds.add(secondMark{rev, second})
	}
}

// noteVersion records that the tuple versions from ref on were created in the given hour of Unix
// time. It does nothing if hour is 0, which stands for an unknown time.
func (t *timeline) noteVersion(ref, hour uint32) {
	if n := len(t.hours); hour != 0 && (n == 0 || t.hours[n-1].hour < hour) {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.hours = append(t.hours, hourMark{ref, hour})
	}
}

// hourOf returns the hour in which the tuple version ref was created, or 0 if that is unknown. Callers
// that run concurrently with the writer must hold t.mu.
func (t *timeline) hourOf(ref uint32) uint32 {
	if i := sort.Search(len(t.hours), func(i int) bool { return t.hours[i].first > ref }); i > 0 {
		return t.hours[i-1].hour
	}
	return 0
}

// trim removes the secondMarks at or below the horizon, except for the newest of them.
func (t *timeline) trim(horizon uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for t.seconds.n > 1 && t.seconds.at(1).rev <= horizon {
		t.seconds.drop()
	}
}

// endsAfter reports whether the newest change is after the given time, in Unix nanoseconds. Only the writer may call it.
func (t *timeline) endsAfter(at int64) bool {
	return t.seconds.n > 0 && t.seconds.at(t.seconds.n-1).second > at/int64(time.Second)
}

// setBack clamps all recorded times to the given time. It is used after a clock that was ahead has been
// corrected, to keep the marks in order. It builds new lists, because clones share the old ones.
func (t *timeline) setBack(now int64) {
	var changed timeline
	for i := range t.seconds.n {
		m := t.seconds.at(i)
		changed.noteChange(m.rev, min(m.second*int64(time.Second), now))
	}
	for _, m := range t.hours {
		changed.noteVersion(m.first, min(m.hour, uint32(now/int64(time.Hour))))
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.seconds, t.hours = changed.seconds, changed.hours
}

// clone returns a copy that remains valid while the original changes. Only the writer may call it.
func (t *timeline) clone() *timeline {
	return &timeline{seconds: t.seconds.clone(), hours: t.hours}
}

// ChangedAt returns the time, to the second, at which revision rev changed the tuples of an OpenFGA
// store. ok is false if the time is no longer known, because rev is below the horizon.
func (v View) ChangedAt(rev uint64) (at time.Time, ok bool) {
	t := &v.g.timeline
	t.mu.RLock()
	defer t.mu.RUnlock()
	if i := t.seconds.search(func(m secondMark) bool { return m.rev > rev }); i > 0 {
		return time.Unix(t.seconds.at(i-1).second, 0).UTC(), true
	}
	return time.Time{}, false
}

// CreatedAt returns the time at which tuple k was written. The tenant must be an OpenFGA store, and the tuple
// must be visible in v. The time is truncated to the second for writes above the horizon, and to the hour for
// older writes.
func (v View) CreatedAt(k tuple.Key) time.Time {
	ref := v.position(tuple.Filter{}, k)
	if at, ok := v.ChangedAt(v.g.log.createdAt(ref)); ok {
		return at
	}
	t := &v.g.timeline
	t.mu.RLock()
	defer t.mu.RUnlock()
	const secondsPerHour = 3600
	return time.Unix(int64(t.hourOf(ref))*secondsPerHour, 0).UTC()
}

// RevisionBefore returns the last revision of an OpenFGA store before the given time. The time is truncated
// to the second, and the result is at most v's revision. If the revision is below the horizon, RevisionBefore
// returns the oldest readable revision and false.
func (v View) RevisionBefore(at time.Time) (rev uint64, ok bool) {
	t := &v.g.timeline
	t.mu.RLock()
	defer t.mu.RUnlock()
	i := t.seconds.search(func(m secondMark) bool { return m.second >= at.Unix() })
	if i == t.seconds.n {
		return v.rev, true
	}
	rev = min(t.seconds.at(i).rev-1, v.rev)
	return max(rev, v.horizon), rev >= v.horizon
}

// writeTimeline writes t's marks as snapshot sections. Each mark is encoded as a kind byte, a position and a
// time. For a secondMark, the kind is 0 and the position is a revision. For an hourMark, the kind is 1 and
// the position is a version reference.
func writeTimeline(sw *sectionWriter, t *timeline) {
	var b []byte
	add := func(isHour bool, position, unixTime uint64) {
		b = append(b, boolByte(isHour))
		b = binary.AppendUvarint(b, position)
		b = binary.AppendUvarint(b, unixTime)
		if len(b) >= bytesPerSection {
			sw.section(sectionTimeline, b)
			b = nil
		}
	}

	for i := range t.seconds.n {
		add(false, t.seconds.at(i).rev, uint64(t.seconds.at(i).second))
	}
	for _, m := range t.hours {
		add(true, uint64(m.first), uint64(m.hour))
	}
	if len(b) > 0 {
		sw.section(sectionTimeline, b)
	}
}

// loadTimeline adds a section of marks to the current tenant's timeline. The marks must be in order and
// must refer to existing revisions and tuple versions.
func (l *loader) loadTimeline(r *reader) error {
	if l.cur == nil {
		return errors.New("a timeline without a tenant")
	}

	t := &l.cur.g.timeline
	for len(r.data) > 0 && r.err == nil {
		isHour := r.byte() == 1
		position := r.uvarint()
		unixTime := r.uvarint()

		switch hours, seconds := len(t.hours), t.seconds.n; {
		case isHour && position <= uint64(l.cur.g.versions.len()) && (hours == 0 || uint64(t.hours[hours-1].first) < position):
			t.noteVersion(uint32(position), uint32(unixTime))
		case !isHour && position > 0 && position <= l.state.revision && (seconds == 0 || t.seconds.at(seconds-1).rev <= position):
			t.noteChange(position, int64(unixTime)*int64(time.Second))
		default:
			r.fail(errors.New("a time is out of order"))
		}
	}
	return r.end()
}
