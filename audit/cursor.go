package audit

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"math"
	"time"
)

// A head is the current record of a cursor. Only its time is decoded.
type head struct {
	line []byte
	time time.Time
	// next is the cursor's mark after this record has been consumed.
	next position
}

// gapHead returns a head with a Gap record for the missing revisions in (after, until].
func gapHead(after, until uint64, at time.Time, next position) *head {
	gap := Record{ID: idOf("gap", position{until, 0}), Kind: Gap, After: after, Revision: until, Time: at}
	return &head{line: AppendLine(nil, &gap), time: at, next: next}
}

// A cursor iterates over one log, oldest or newest first. It does not stop at Query.Until, because later
// records may still match: record times go backward when a fast clock is corrected.
type cursor struct {
	// node is the ID of the node whose rejected calls are read. It is empty for the change log.
	node string
	read Reader
	// isFilling reports whether gaps may still be filled from other members. It is set only for the change
	// log.
	isFilling func() bool

	// request selects the next part.
	request Request
	// known is true if the cursor has read everything up to request.At. If the next part does not start
	// there, the log has a gap.
	known bool
	// mark is where the next page resumes. When reading oldest first, it is the position of the last consumed
	// record.
	//
	// When reading newest first, it is an upper bound on the positions still to be read. It is zero once all
	// have been read.
	mark position
	// since and floor limit a newest-first cursor. It stops at the first record that is older than since, or
	// whose position is at or below floor.
	since time.Time
	floor uint64

	// lines is the unread remainder of the current part.
	lines []byte
	// head is the current record, or nil at the end.
	head *head
	err  error
}

// changesCursor returns a cursor over the change log, positioned where q starts or resumes.
func (t *Trail) changesCursor(q *Query, from bookmark) *cursor {
	c := &cursor{read: t.readChanges, isFilling: t.isFilling.Load, since: q.Since}
	if !q.Since.IsZero() {
		c.floor = t.changes.revisionBefore(q.Since)
	}
	c.start(q, position{from.Revision, from.Index}, q.From != "")
	return c
}

// rejectedCursor returns a cursor over the rejected calls of node, positioned where q starts or resumes.
func rejectedCursor(q *Query, from bookmark, node string, read Reader) *cursor {
	c := &cursor{node: node, read: read}
	if !from.Since.IsZero() {
		c.floor = uint64(max(from.Since.UnixNano()-1, 0))
	}
	at, isResumed := from.Rejected[node]
	c.start(q, position{at, lastIndex}, isResumed)
	return c
}

// start sets the initial position of c. A resumed query starts at the given mark, where the previous page
// ended. A new query starts at the beginning of its range.
func (c *cursor) start(q *Query, mark position, isResumed bool) {
	switch {
	case isResumed:
		c.mark = mark
		// A position of 0 means that the earlier pages read nothing.
		c.known = !q.NewestFirst && mark.at > 0
	case q.NewestFirst:
		c.mark = position{math.MaxInt64, lastIndex}
	default:
		c.mark = position{c.floor, lastIndex}
	}
	c.request = Request{At: c.mark.at, IsNewest: q.NewestFirst, Owners: q.owners()}
	if c.known && mark.index != lastIndex {
		// The earlier page may have ended within this revision, so read the revision again.
		c.request.At--
	}
}

// next advances c.head to the following record, or sets it to nil at the end.
func (c *cursor) next(ctx context.Context) {
	if c.head != nil && (c.request.IsNewest || c.head.next.isAfter(c.mark)) {
		c.mark = c.head.next
	}
	c.head = nil
	for c.head == nil && c.err == nil {
		if len(c.lines) == 0 {
			if !c.load(ctx) {
				return
			}
			continue
		}
		line := c.takeLine()
		switch p, isRecord, err := positionOf(line); {
		case err != nil:
			c.err = fmt.Errorf("read the audit trail: %w", err)
		case !isRecord || p.isAfter(c.mark) == c.request.IsNewest:
			// Skip the line: it is not a record, or an earlier page has already returned it.
		case !c.request.IsNewest:
			c.head = &head{line: line, time: timeOf(line), next: p}
		case p.at <= c.floor || timeOf(line).Before(c.since):
			c.mark = position{}
			return
		default:
			c.head = &head{line: line, time: timeOf(line), next: p.previous()}
			c.mark = p
		}
	}
}

// takeLine removes the next line from c.lines.
func (c *cursor) takeLine() (line []byte) {
	if c.request.IsNewest {
		line = lastLine(c.lines)
		c.lines = c.lines[:len(c.lines)-len(line)]
		return line
	}
	line, c.lines, _ = bytes.Cut(c.lines, []byte{'\n'})
	return line
}

// load reads the next part. If there is a gap before that part, it sets head to a Gap record. It returns
// false at the end of the log or after an error.
func (c *cursor) load(ctx context.Context) bool {
	at := c.request.At
	isNewest := c.request.IsNewest
	if end := (position{at, lastIndex}); !isNewest && end.isAfter(c.mark) {
		c.mark = end
	}

	p, err := c.read(ctx, c.request)
	c.err = err
	switch {
	case err != nil:
		return false
	case isNewest && (p.After == p.Until || at < c.floor):
		c.mark = position{}
		return false
	case p.After == p.Until:
		return false
	case c.node != "":
		// The positions of rejected calls are timestamps, so a jump between them is not a gap.
	case isNewest && c.known && p.Until < at:
		// Set the mark so that a page that resumes here also reports the gap.
		c.mark = position{at: at + 1, index: -1}
		c.head = gapHead(p.Until, at, cmp.Or(lastTime(p.Lines), p.segmentEnd), position{p.Until, lastIndex})
	case !isNewest && (c.known || p.followsCorruption) && at < p.After:
		c.head = gapHead(at, p.After, cmp.Or(firstTime(p.Lines), p.segmentEnd), position{p.After, lastIndex})
	}

	if c.head != nil && c.isFilling() {
		c.head = nil
		c.err = ErrFilling
		return false
	}

	c.request.At = p.Until
	if isNewest {
		c.request.At = p.After
	}
	c.known = true
	c.lines = p.Lines
	return true
}
