package store

import (
	"encoding/binary"
	"time"
)

// ClockTolerance is the largest clock skew between two nodes that is considered normal.
const ClockTolerance = 10 * time.Second

// A Watermark is a time that has certainly passed. Irreversible actions, such as forgetting request IDs, use
// the watermark instead of the wall clock, which may be ahead. The zero value means that no watermark is
// known.
type Watermark struct {
	// Resets counts how often an operator has lowered the watermark. Only a reset can make Time decrease.
	Resets uint32
	Time   int64
}

// Replaces reports whether w supersedes other. It compares Resets first, and then Time.
func (w Watermark) Replaces(other Watermark) bool {
	if w.Resets != other.Resets {
		return w.Resets > other.Resets
	}
	return w.Time > other.Time
}

// Time returns the time at which the newest command was evaluated, in Unix nanoseconds. It can move backward
// when a wrong wall clock is corrected, but it is never before the watermark.
func (s *Store) Time() int64 { return s.state.Load().time }

// Watermark returns the newest watermark of all applied commands.
func (s *Store) Watermark() Watermark { return s.state.Load().watermark }

// SetTime sets c's time and watermark. It does nothing for a KindResetTime command, which already has both.
func (c *Command) SetTime(now int64, w Watermark) {
	if c.Kind != KindResetTime {
		c.Time = now
		c.Watermark = w
	}
}

// followTime updates the store's watermark and time from c, before c is evaluated.
func (a *applier) followTime(c *Command) {
	st := a.state
	if c.Watermark.Resets < st.watermark.Resets {
		// This command was proposed before the watermark was reset. Ignore its time, which may come from the
		// faulty clock.
		return
	}
	if c.Watermark.Resets > st.watermark.Resets {
		a.store.requests.reset(c.Watermark.Time)
	}
	if c.Watermark.Replaces(st.watermark) {
		st.watermark = c.Watermark
	}
	if c.Time != 0 {
		st.time = c.Time
	}
	st.time = max(st.time, st.watermark.Time)
}

// noteChange records in g's timeline that the current command has changed tuples. Any versions that the
// command created have ref >= first.
func (a *applier) noteChange(g *generation, first uint32) {
	now := a.state.time
	if g.timeline.endsAfter(now + int64(ClockTolerance)) {
		g.timeline.setBack(now)
		if g.compaction != nil {
			g.compaction.to.timeline.setBack(now)
		}
	}
	g.timeline.noteChange(a.rev, now)
	if first <= g.versions.len() {
		g.timeline.noteVersion(first, uint32(now/int64(time.Hour)))
	}
}

func appendWatermark(dst []byte, w Watermark) []byte {
	dst = binary.AppendUvarint(dst, uint64(w.Resets))
	return binary.AppendVarint(dst, w.Time)
}

// watermark decodes a Watermark. It is the inverse of appendWatermark.
func (r *reader) watermark() Watermark {
	return Watermark{Resets: uint32(r.uvarint()), Time: r.varint()}
}

// oldestWatermark reads the watermark from a snapshot in oldestSnapshotFormat, and skips the obsolete fields
// around it.
func (r *reader) oldestWatermark() Watermark {
	skipList := func(numbersPerElement int) {
		for range numbersPerElement * r.count(len(r.data), numbersPerElement) {
			r.uvarint()
		}
	}
	skipList(2) // the ranges of forgotten request IDs
	r.uvarint() // the number of changes of the time
	resets := uint32(r.uvarint())
	r.varint() // how far the time was ahead of the clocks
	reached := r.varint()
	skipList(3) // clock jumps
	skipList(4) // corrections of clock jumps; they only revoke credentials that a restore revokes anyway
	return Watermark{Resets: resets, Time: reached}
}
