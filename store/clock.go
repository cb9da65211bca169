package store

import (
	"encoding/binary"
	"fmt"
	"slices"
	"time"
)

const (
	// JumpWait is how long a jump of the time stays pending. Until then it can be taken back without
	// an operator, and nothing is deleted because of it. All replicas must use the same value.
	JumpWait = time.Hour

	// ClockTolerance is the difference between two times above which one of them is considered wrong.
	ClockTolerance = 10 * time.Second

	// maxJumps and maxCorrections limit the lists of a Clock. Beyond them, the two oldest elements are
	// merged.
	maxJumps       = 64
	maxCorrections = 64
)

// A Clock is the replicated record of how the store's time has jumped and has been corrected. Between
// these events, the time advances with the leader's monotonic clock. cluster/TIME.md explains the
// design. All times are in Unix nanoseconds. The slices are shared and must not be changed.
type Clock struct {
	// Version counts the KindTime commands that have succeeded.
	Version uint64
	// Epoch counts the corrections. Within one epoch, the time never decreases.
	Epoch uint32
	// Jumps holds the jumps that were pending at the newest command, oldest first.
	Jumps []Jump
	// Ahead is how far the time is ahead of the clocks of most voters, or 0 if it is not.
	Ahead time.Duration
	// Corrections holds the corrections, oldest first.
	Corrections []Correction

	// maxReliable is the highest result of Reliable at any command, but at most the time of the last
	// correction if that is earlier. Data that expires later has not been deleted.
	maxReliable int64
}

// A Jump is a step of the time that no monotonic clock has measured.
type Jump struct {
	// To is the time after the step.
	To int64
	By time.Duration
	// NeedsOperator says that all voters have restarted during or after the jump. Nobody knows how
	// long they were down, so only an operator can take the jump back.
	NeedsOperator bool
}

// A Correction is a step of the time from From back to To. It ends Epoch.
type Correction struct {
	Epoch    uint32
	From, To int64
	// VoidSince is the time from which the credentials of Epoch and of earlier epochs are void.
	VoidSince int64
}

// TimeChangeKind is the kind of a TimeChange.
type TimeChangeKind uint8

const (
	// TimeJump moves the time forward while the cluster is running.
	TimeJump TimeChangeKind = iota + 1
	// TimeRestart moves the time forward after all voters have restarted. By may be 0.
	TimeRestart
	// TimeCorrect moves the time back, because the voters' clocks have returned from a jump.
	TimeCorrect
	// TimeReset moves the time back at the request of an operator.
	TimeReset
	// TimeAhead sets Clock.Ahead, and leaves the time as it is.
	TimeAhead
	// TimeCopy gives the store the Clock of another one, unless its own is at least as new. It lets many
	// stores share one record of jumps.
	TimeCopy
)

// A TimeChange is the content of a KindTime command.
type TimeChange struct {
	Kind TimeChangeKind
	// By is the size of the change. It is never negative.
	By time.Duration
	// Version is the Clock.Version on which the change is based. If the clock has changed since, the
	// command fails with CodePrecondition, so a change never takes effect twice.
	Version uint64
	// Clock is set only for TimeCopy, which ignores By and Version. The command's time must belong to it.
	Clock *Clock
}

// String describes the change in a sentence without a final period.
func (t TimeChange) String() string {
	by := t.By.Round(time.Second)
	switch {
	case t.Kind == TimeJump:
		return fmt.Sprintf("the time followed the clocks forward by %v", by)
	case t.Kind == TimeRestart:
		return fmt.Sprintf("the time advanced by %v after a restart of the cluster", by)
	case t.Kind == TimeCorrect:
		return fmt.Sprintf("the time was set back by %v, because the clocks returned from a jump", by)
	case t.Kind == TimeReset:
		return fmt.Sprintf("the time was set back by %v at the request of an operator", by)
	case t.By == 0:
		return "the time is no longer ahead of the clocks that it follows"
	}
	return fmt.Sprintf("the time is %v ahead of the clocks that it follows", by)
}

func (t TimeChange) checkBounds() error {
	if t.Kind < TimeJump || t.Kind > TimeCopy || t.By < 0 || t.By > maxTime || (t.Kind == TimeCopy) != (t.Clock != nil) {
		return fmt.Errorf("a change of the time of kind %d by %d ns", t.Kind, t.By)
	}
	return nil
}

// Clock returns the record of jumps and corrections at the newest revision, and the time of that
// revision. The Clock must not be changed.
func (s *Store) Clock() (c Clock, now int64) {
	st := s.state.Load()
	return st.clock, st.time
}

// IsNewer reports whether c has changes that other lacks. The epoch decides first, because a version may be
// used twice after a database has lost entries.
func (c *Clock) IsNewer(other *Clock) bool {
	return c.Epoch > other.Epoch || c.Epoch == other.Epoch && c.Version > other.Version
}

// Pending returns the jumps that are pending at the time now, oldest first. A jump is pending until
// the cluster has run for JumpWait after it, and for as long as the time is ahead of the voters' clocks.
func (c *Clock) Pending(now int64) []Jump {
	if c.Ahead > 0 {
		return c.Jumps
	}
	for i, j := range slices.Backward(c.Jumps) {
		if now-j.To >= int64(JumpWait) {
			return c.Jumps[i+1:]
		}
		// A jump does not add to the age of earlier jumps.
		now -= int64(j.By)
	}
	return c.Jumps
}

// Reliable returns the time that it would be now without the pending jumps, or that the voters'
// clocks show if that is earlier. Base every step that cannot be undone on this time.
func (c *Clock) Reliable(now int64) int64 {
	var jumped time.Duration
	for _, j := range c.Pending(now) {
		jumped += j.By
	}
	return now - int64(max(jumped, c.Ahead))
}

// IsVoid reports whether a credential that was issued in the given epoch, at the time issuedAt, is
// void because of a later correction. issuedAt may have been truncated to a whole second.
func (c *Clock) IsVoid(epoch uint32, issuedAt int64) bool {
	return slices.ContainsFunc(c.Corrections, func(k Correction) bool {
		return epoch <= k.Epoch && issuedAt >= k.VoidSince-k.VoidSince%int64(time.Second)
	})
}

// HasDeletedAfter reports whether data that expires after t may already have been deleted. If the
// time is set back to such a t, all credentials become void, because their revocations may be gone.
func (c *Clock) HasDeletedAfter(t int64) bool { return t < c.maxReliable-int64(ClockTolerance) }

// advance notes that the time has reached now.
func (c *Clock) advance(now int64) {
	c.Jumps = c.Pending(now)
	c.maxReliable = max(c.maxReliable, c.Reliable(now))
}

// jump records a jump that ends at the time to.
func (c *Clock) jump(to int64, change TimeChange) {
	c.Jumps = slices.Clone(c.Jumps)
	if change.By > 0 {
		c.Jumps = append(c.Jumps, Jump{To: to, By: change.By})
	}
	if change.Kind == TimeRestart {
		for i := range c.Jumps {
			c.Jumps[i].NeedsOperator = true
		}
	} else {
		// The voters' clocks have overtaken the time.
		c.Ahead = 0
	}
	if len(c.Jumps) > maxJumps {
		c.Jumps[1].By += c.Jumps[0].By
		c.Jumps[1].NeedsOperator = true
		c.Jumps = c.Jumps[1:]
	}
}

// correct records that the time is set back from the time from, and removes the jumps that this undoes.
func (c *Clock) correct(from int64, change TimeChange) {
	k := Correction{Epoch: c.Epoch, From: from, To: from - int64(change.By)}
	k.VoidSince = k.To
	switch {
	case c.HasDeletedAfter(k.To), change.Kind == TimeReset && len(c.Jumps) == maxJumps:
		k.VoidSince = 0
	case change.Kind == TimeReset && len(c.Jumps) > 0:
		// Any of the pending jumps may have been the wrong one.
		k.VoidSince = min(k.VoidSince, c.Jumps[0].To)
	}

	// Undo the jumps, newest first. The last one may be undone in part.
	c.Jumps = slices.Clone(c.Jumps)
	for rest := change.By; rest > 0 && len(c.Jumps) > 0; {
		j := &c.Jumps[len(c.Jumps)-1]
		k.VoidSince = min(k.VoidSince, j.To)
		undone := min(rest, j.By)
		rest -= undone
		j.By -= undone
		j.To -= int64(undone)
		if j.By == 0 {
			c.Jumps = c.Jumps[:len(c.Jumps)-1]
		}
	}

	c.Corrections = append(slices.Clone(c.Corrections), k)
	if len(c.Corrections) > maxCorrections {
		first, second := c.Corrections[0], &c.Corrections[1]
		second.From = max(second.From, first.From)
		second.To = min(second.To, first.To)
		second.VoidSince = min(second.VoidSince, first.VoidSince)
		c.Corrections = c.Corrections[1:]
	}
	c.Epoch++
	c.Ahead = 0
	c.maxReliable = min(c.maxReliable, k.To)
}

// changeTime applies a KindTime command.
func (a *applier) changeTime(c *Command) Outcome {
	st, change := a.state, c.TimeChange
	if change.Kind == TimeCopy {
		a.copyClock(change.Clock, c.Time)
		return Outcome{Revision: a.rev}
	}
	if change.Version != st.clock.Version {
		return a.fail(CodePrecondition, 0, "the cluster's time has changed in the meantime")
	}
	st.clock.advance(st.time)
	by := int64(change.By)
	switch change.Kind {
	case TimeJump, TimeRestart:
		if by > maxTime-st.time {
			return a.fail(CodeInvalid, 0, "the time would be out of range")
		}
		st.time += by
		st.clock.jump(st.time, change)
	case TimeCorrect, TimeReset:
		if by > st.time {
			return a.fail(CodeInvalid, 0, "the time would be out of range")
		}
		st.clock.correct(st.time, change)
		a.setTimeBack(st.time - by)
	case TimeAhead:
		st.clock.Ahead = change.By
	}
	st.clock.Version++
	return Outcome{Revision: a.rev}
}

// copyClock applies a change of the kind TimeCopy. now is the time according to clock.
func (a *applier) copyClock(clock *Clock, now int64) {
	st := a.state
	if !clock.IsNewer(&st.clock) {
		return
	}
	if clock.Epoch > st.clock.Epoch && now < st.time {
		a.setTimeBack(now)
	}
	st.time = max(st.time, now)
	st.clock = *clock
}

// setTimeBack sets the time back, together with everything in the store that depends on it.
func (a *applier) setTimeBack(to int64) {
	st := a.state
	a.store.requests.setBack(to, &st.tenants)
	st.time = to
	for ts := range st.tenants.all() {
		g := ts.gen.Load()
		g.timeline.setBack(to)
		if g.compaction != nil {
			g.compaction.to.timeline.setBack(to)
		}
	}
}

// append appends the snapshot encoding of c to b.
func (c *Clock) append(b []byte) []byte {
	b = binary.AppendUvarint(b, c.Version)
	b = binary.AppendUvarint(b, uint64(c.Epoch))
	b = binary.AppendVarint(b, int64(c.Ahead))
	b = binary.AppendVarint(b, c.maxReliable)
	b = binary.AppendUvarint(b, uint64(len(c.Jumps)))
	for _, j := range c.Jumps {
		b = binary.AppendVarint(b, j.To)
		b = binary.AppendVarint(b, int64(j.By))
		b = append(b, boolByte(j.NeedsOperator))
	}
	b = binary.AppendUvarint(b, uint64(len(c.Corrections)))
	for _, k := range c.Corrections {
		b = binary.AppendUvarint(b, uint64(k.Epoch))
		b = binary.AppendVarint(b, k.From)
		b = binary.AppendVarint(b, k.To)
		b = binary.AppendVarint(b, k.VoidSince)
	}
	return b
}

// clock reads what Clock.append has written.
func (r *reader) clock() Clock {
	const minJumpBytes, minCorrectionBytes = 3, 4
	c := Clock{Version: r.uvarint(), Epoch: uint32(r.uvarint()), Ahead: time.Duration(r.varint()), maxReliable: r.varint()}
	c.Jumps = list(r, maxJumps, minJumpBytes, func() Jump {
		return Jump{To: r.varint(), By: time.Duration(r.varint()), NeedsOperator: r.byte() == 1}
	})
	c.Corrections = list(r, maxCorrections, minCorrectionBytes, func() Correction {
		return Correction{Epoch: uint32(r.uvarint()), From: r.varint(), To: r.varint(), VoidSince: r.varint()}
	})
	return c
}
