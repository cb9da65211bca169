package store

import (
	"encoding/binary"
	"errors"
	"sort"
	"sync"
	"time"

	"github.com/pemba-authz/pemba/tuple"
)

// StoreRecord is the key of the record that makes a tenant a store of the OpenFGA API. Such a
// tenant has a timeline.
const StoreRecord = "openfga/store"

// timeline tells when the tuples of a tenant changed: to the second above the horizon, to the
// hour below it. Facts are numbered in the order of their creation, so none stores its time.
// Only the writer changes a timeline, with mu held.
type timeline struct {
	mu sync.RWMutex
	// seconds has a mark for each second with changes. Only the first may be at or below
	// the horizon; it tells how recent the trimmed changes are.
	seconds queue[secondMark]
	hours   []hourMark // append-only; a mark for each hour that created facts
}

// secondMark says that the changes from rev on, up to the next mark, were made in a second.
type secondMark struct {
	rev    uint64
	second int64 // Unix time
}

// hourMark says that the facts from first on, up to the next mark, were created in an hour.
type hourMark struct {
	first uint32
	hour  uint32 // Unix time, in hours
}

// noteChange records that rev has changed tuples at now, which never decreases.
func (t *timeline) noteChange(rev uint64, now int64) {
	second := now / int64(time.Second)
	if n := t.seconds.n; n == 0 || t.seconds.at(n-1).second < second {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.seconds.add(secondMark{rev, second})
	}
}

// noteFact records the hour of the fact ref and those after it; 0 = unknown.
func (t *timeline) noteFact(ref, hour uint32) {
	if n := len(t.hours); hour != 0 && (n == 0 || t.hours[n-1].hour < hour) {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.hours = append(t.hours, hourMark{ref, hour})
	}
}

// hourOf returns the hour that created a fact, 0 if it is unknown. Readers hold mu.
func (t *timeline) hourOf(ref uint32) uint32 {
	if i := sort.Search(len(t.hours), func(i int) bool { return t.hours[i].first > ref }); i > 0 {
		return t.hours[i-1].hour
	}
	return 0
}

func (t *timeline) trim(horizon uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for t.seconds.n > 1 && t.seconds.at(1).rev <= horizon {
		t.seconds.drop()
	}
}

// clone returns a copy that remains valid while the original changes. Writer only.
func (t *timeline) clone() *timeline {
	return &timeline{seconds: t.seconds.clone(), hours: t.hours}
}

// ChangedAt returns the second in which a revision changed tuples of a store. ok is false if
// the revision has fallen below the horizon.
func (v View) ChangedAt(rev uint64) (at time.Time, ok bool) {
	t := &v.g.timeline
	t.mu.RLock()
	defer t.mu.RUnlock()
	if i := t.seconds.search(func(m secondMark) bool { return m.rev > rev }); i > 0 {
		return time.Unix(t.seconds.at(i-1).second, 0).UTC(), true
	}
	return time.Time{}, false
}

// CreatedAt returns when a tuple of a store, which v shows, was written: the second or, if that
// is below the horizon, the hour.
func (v View) CreatedAt(k tuple.Key) time.Time {
	ref := v.position(tuple.Filter{}, k)
	if at, ok := v.ChangedAt(v.g.log.createdAt(ref)); ok {
		return at
	}
	t := &v.g.timeline
	t.mu.RLock()
	defer t.mu.RUnlock()
	return time.Unix(int64(t.hourOf(ref))*3600, 0).UTC()
}

// RevisionBefore returns the newest revision of a store, up to v's, that has none of the changes
// of at's second or later. If that is no longer readable, it returns the oldest readable one and false.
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

// writeTimeline writes the marks of t, each as its kind and two numbers.
func writeTimeline(sw *sectionWriter, t *timeline) {
	var b []byte
	add := func(isHour bool, position, at uint64) {
		b = binary.AppendUvarint(binary.AppendUvarint(append(b, boolByte(isHour)), position), at)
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

func (l *loader) loadTimeline(r *reader) error {
	if l.cur == nil {
		return errors.New("a timeline without a tenant")
	}
	t := &l.cur.g.timeline
	for len(r.data) > 0 && r.err == nil {
		isHour, position, at := r.byte() == 1, r.uvarint(), r.uvarint()
		switch hours, seconds := len(t.hours), t.seconds.n; {
		case isHour && position <= uint64(l.cur.g.facts.len()) && (hours == 0 || uint64(t.hours[hours-1].first) < position):
			t.noteFact(uint32(position), uint32(at))
		case !isHour && position > 0 && position <= l.state.revision && (seconds == 0 || t.seconds.at(seconds-1).rev <= position):
			t.noteChange(position, int64(at)*int64(time.Second))
		default:
			r.fail(errors.New("a time is out of order"))
		}
	}
	return r.end()
}
