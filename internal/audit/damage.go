package audit

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"time"

	"github.com/pemba-authz/pemba/internal/system"
)

// A condition says whether the file of a sealed segment can be read.
type condition int

const (
	// intact means that no damage has been found.
	intact condition = iota
	// damaged means that Trail.Repair has yet to ask the other members. Readers get ErrFilling.
	damaged
	// lost means that no other member has supplied the records. Readers see a gap.
	lost
)

// readSealed returns the verified lines of the sealed segment s.
func (l *log) readSealed(s *segment) ([]byte, error) {
	text, err := os.ReadFile(l.sealedName(s))
	if err != nil {
		return nil, err
	}
	if len(text) == 0 {
		return nil, errors.New("the file is empty")
	}
	lines, err := Decompress(text)
	if err != nil {
		return nil, err
	}
	return lines, Part{After: s.after, Until: s.until, Lines: lines}.verify()
}

// noteDamage records that reading the sealed segment s has failed with cause. It returns the error
// for the reader.
func (l *log) noteDamage(s *segment, cause error) error {
	err := fmt.Errorf("read the audit trail: %s: %w", l.sealedName(s), cause)
	next := lost
	if l.isReplicated {
		next = damaged
	}
	if l.ReadOnly || !l.setCondition(s, next) {
		return err
	}
	l.Log.Error("a file of the audit trail is damaged", "file", l.sealedName(s), "err", cause)
	notify(l.damageFound)
	if l.isReplicated {
		return ErrFilling
	}
	return err
}

// indexOf returns the index of the sealed segment that s is a copy of, or -1 if it has expired.
// l.mu must be held.
func (l *log) indexOf(s *segment) int {
	return slices.IndexFunc(l.segments, func(o *segment) bool { return o.data == nil && o.after == s.after && o.until == s.until })
}

// setCondition sets the condition of the segment that s is a copy of. It returns false if that has expired.
func (l *log) setCondition(s *segment, c condition) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	i := l.indexOf(s)
	if i >= 0 {
		l.segments[i].condition = c
	}
	return i >= 0
}

// unreadable returns copies of the segments that are not intact.
func (l *log) unreadable() []segment {
	l.mu.Lock()
	defer l.mu.Unlock()
	var out []segment
	for _, s := range l.segments {
		if s.condition != intact {
			out = append(out, segment{after: s.after, until: s.until, last: s.last})
		}
	}
	return out
}

// DamageFound returns a channel that receives a value when a reader finds a damaged file. The
// receiver should call Repair until DamagedFiles is empty.
func (t *Trail) DamageFound() <-chan struct{} { return t.changes.damageFound }

// DamagedFiles returns the paths of the files in which readers have found damage that has not been repaired.
func (t *Trail) DamagedFiles() []string {
	var names []string
	for _, l := range []*log{t.changes, t.refused} {
		for _, s := range l.unreadable() {
			names = append(names, l.sealedName(&s))
		}
	}
	return names
}

// Repair replaces damaged files of changes with the records of other members. A file that it cannot
// replace stays damaged until it expires or an operator deletes it. Refused calls have no copies.
// The error is that of a failed write. Calls must not be concurrent.
func (t *Trail) Repair(ctx context.Context, members []Reader) error {
	var err error
	for _, s := range t.changes.unreadable() {
		err = errors.Join(err, t.changes.repair(ctx, &s, members))
	}
	for _, s := range t.refused.unreadable() {
		err = errors.Join(err, t.refused.repair(ctx, &s, nil))
	}
	return err
}

// repair makes one attempt to repair the segment that s is a copy of.
func (l *log) repair(ctx context.Context, s *segment, members []Reader) error {
	_, readErr := l.readSealed(s)
	if readErr == nil {
		// The error was temporary, or an operator has replaced the file.
		l.setCondition(s, intact)
		return nil
	}
	lines, isComplete := fetchAll(ctx, Part{After: s.after, Until: s.until}, members)
	if isComplete {
		return l.replace(s, lines)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	switch i := l.indexOf(s); {
	case i < 0:
		// The segment has expired.
	case errors.Is(readErr, fs.ErrNotExist):
		l.segments = slices.Delete(l.segments, i, i+1)
	default:
		l.segments[i].condition = lost
	}
	return nil
}

// fetchAll returns the lines of the whole range of want, and whether the members have supplied all of them.
func fetchAll(ctx context.Context, want Part, members []Reader) (lines []byte, isComplete bool) {
	for want.After < want.Until {
		part, _ := fetch(ctx, want, members)
		// An empty part at revision 0 may only say that the member's trail begins later. If records were
		// appended to it, readers would conclude that nothing was written before them.
		beginsLater := want.After == 0 && len(part.Lines) == 0 && part.Until < want.Until
		if part.Lines == nil || beginsLater {
			return nil, false
		}
		lines = append(lines, part.Lines...)
		want.After = part.Until
	}
	return lines, true
}

// replace overwrites the file of the segment that s is a copy of, unless that has expired.
func (l *log) replace(s *segment, lines []byte) error {
	l.saving.Lock()
	defer l.saving.Unlock()
	// Segments expire only while l.saving is held.
	if !l.setCondition(s, damaged) {
		return nil
	}
	packed, err := l.writeSealed(&segment{after: s.after, until: s.until, data: lines, last: s.last})
	if err != nil {
		l.setCondition(s, lost)
		return fmt.Errorf("write the audit trail: %w", err)
	}
	l.Log.Warn("replaced a damaged file of the audit trail with the records of another member", "file", l.sealedName(s))
	l.mu.Lock()
	defer l.mu.Unlock()
	l.segments[l.indexOf(s)] = packed
	return nil
}

// damagedSuffix ends the name of the copy of an open segment that was found damaged.
const damagedSuffix = ".damaged"

// keepDamaged is called before the file of the open segment s, whose content is data, is cut after
// the first valid bytes. If more than an unfinished line is cut off, it keeps a copy of the file,
// because this node may be the only one that has these records.
func (l *log) keepDamaged(s *segment, data []byte, valid int) error {
	if !bytes.Contains(data[valid:], []byte(sumEnd)) {
		return nil
	}
	name := l.openName(s)
	if l.ReadOnly {
		l.Log.Error("a file of the audit trail is damaged; the records after the damage are not read", "file", name, "byte", valid)
		return nil
	}
	l.Log.Error("a file of the audit trail is damaged", "file", name, "byte", valid, "repair",
		"later changes are restored from the Raft log or from other members; the old content is in "+name+damagedSuffix)
	return system.WriteFileAtomic(name+damagedSuffix, data, time.Time{})
}
