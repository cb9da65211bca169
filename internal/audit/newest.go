package audit

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"math"
	"slices"
	"sync"
	"time"
)

// maxClockSkew is how far the refused calls of another node may be in this node's future.
const maxClockSkew = time.Hour

// readNewest is Read for Query.NewestFirst. Its bookmark has the positions of the newest records
// that are not read yet.
func (t *Trail) readNewest(ctx context.Context, q Query, from bookmark, others map[string]Reader) (*Page, error) {
	cursors := []*reverseCursor{t.newestChanges(&q, from), t.newestRefused(&q, from, t.node, t.RefusedPart)}
	for node, read := range others {
		cursors = append(cursors, t.newestRefused(&q, from, node, read))
	}
	var first sync.WaitGroup
	for _, c := range cursors {
		first.Go(func() { c.next(ctx) })
	}
	first.Wait()
	page, changes := &Page{}, cursors[0]
	for read, size := 0, 0; len(page.Records) < q.Limit && read < maxRead && size < maxSize && cmp.Or(changes.err, ctx.Err()) == nil; read++ {
		c := latest(cursors)
		if page.End = c == nil; page.End {
			break
		}
		if q.selects(c.head) {
			page.Records = append(page.Records, *c.head)
			size += c.size
		}
		c.next(ctx)
	}
	if err := cmp.Or(changes.err, ctx.Err()); err != nil && len(page.Records) == 0 {
		return nil, err
	}
	for _, c := range cursors[1:] {
		if c.err != nil {
			page.Missing = append(page.Missing, c.node)
		}
		from.Refused[c.node] = c.unread.at
	}
	slices.Sort(page.Missing)
	from.NewestFirst, from.Revision, from.Index = true, changes.unread.at, changes.unread.index
	page.Next = from.String()
	return page, nil
}

func latest(cursors []*reverseCursor) *reverseCursor {
	var last *reverseCursor
	for _, c := range cursors {
		if c.head != nil && (last == nil || !c.head.Time.Before(last.head.Time)) {
			last = c
		}
	}
	return last
}

// A reverseCursor reads one log from its end.
type reverseCursor struct {
	node      string    // that refused the calls; "" = changes
	read      Reader    // returns the last part up to a position, or an empty range if there is none
	since     time.Time // older changes are not wanted
	isFilling func() bool

	unread position // of head, or after the last record that is not read; zero = at the end
	at     uint64   // the next part ends at this position
	begun  bool     // a part was read, so there is a gap if the next one ends elsewhere
	lines  []byte   // what is left of the current part
	head   *Record  // nil = at the end
	size   int      // of the head's line, in bytes
	err    error
}

func (t *Trail) newestChanges(q *Query, from bookmark) *reverseCursor {
	c := &reverseCursor{since: q.Since, isFilling: t.missing.Load, unread: position{math.MaxUint64, lastIndex}}
	c.read = func(_ context.Context, at uint64) (Part, error) { return t.changes.part(at, true) }
	if q.From != "" {
		c.unread = position{from.Revision, from.Index}
	} else if !q.Until.IsZero() {
		if p, err := t.changes.part(t.changes.before(q.Until), false); err == nil && p.Until > 0 { // skips newer segments
			c.unread.at = p.Until
		}
	}
	c.at = c.unread.at
	return c
}

func (t *Trail) newestRefused(q *Query, from bookmark, node string, read Reader) *reverseCursor {
	at, ok := from.Refused[node]
	if !ok {
		end := t.refused.Now()
		if !q.Until.IsZero() && q.Until.Before(end) {
			end = q.Until
		}
		at = uint64(max(end.Add(maxClockSkew).UnixNano(), 0))
	}
	var floor uint64
	if !q.Since.IsZero() {
		floor = uint64(max(q.Since.UnixNano()-1, 0))
	}
	return &reverseCursor{node: node, read: backwards(read, floor), unread: position{at, lastIndex}, at: at}
}

// backwards makes a Reader of last parts from one that reads forwards, as other nodes do. It reads
// a range that ends at the position, and bisects it until its records are few. It returns nothing
// up to floor.
func backwards(read Reader, floor uint64) Reader {
	span := uint64(math.MaxInt64)
	return func(ctx context.Context, until uint64) (Part, error) {
		for until > floor {
			span = min(span, until-floor)
			lines, reached, err := readRange(ctx, read, until-span, until)
			if err != nil || reached >= until {
				p := Part{After: until - span, Until: until, Lines: lines}
				span = 2 * min(span, math.MaxInt64)
				return p, err
			}
			span = max((until-reached)/2, 1)
		}
		return Part{}, nil
	}
}

// readRange returns the lines after one position and up to another. If they are many, it stops at
// an earlier position.
func readRange(ctx context.Context, read Reader, at, until uint64) (lines []byte, reached uint64, err error) {
	for at < until && len(lines) < maxRefusedPart {
		p, err := read(ctx, at)
		if err = cmp.Or(err, ctx.Err()); err != nil || p.Until <= at {
			return lines, until, err
		}
		lines, at = append(lines, p.Lines[:offsetAfter(p.Lines, until)]...), p.Until
	}
	return lines, at, nil
}

// next sets head to the next older record.
func (c *reverseCursor) next(ctx context.Context) {
	switch {
	case c.head == nil:
	case c.head.Kind == Gap:
		c.unread = position{c.head.After, lastIndex}
	case c.unread.index == 0:
		c.unread = position{c.unread.at - 1, lastIndex}
	default:
		c.unread.index--
	}
	for c.head = nil; c.head == nil && c.err == nil; {
		if len(c.lines) == 0 {
			if !c.load(ctx) {
				return
			}
			continue
		}
		start := bytes.LastIndexByte(c.lines[:len(c.lines)-1], '\n') + 1
		line := c.lines[start:]
		c.lines = c.lines[:start]
		p, isRecord, err := positionOf(bytes.TrimSuffix(line, []byte{'\n'}))
		if err == nil && (!isRecord || p.isAfter(c.unread)) {
			continue
		}
		var r Record
		if err == nil {
			err = json.Unmarshal(line, &r)
		}
		if err != nil {
			c.err = fmt.Errorf("read the audit trail: %w", err)
		} else if r.Time.Before(c.since) {
			c.unread = position{}
			return
		} else {
			c.head, c.size, c.unread = &r, len(line), p
		}
	}
}

// load reads the next older part, and sets head if there is a gap after it.
func (c *reverseCursor) load(ctx context.Context) bool {
	p, err := c.read(ctx, c.at)
	if c.err = err; err != nil {
		return false
	}
	if p.After == p.Until {
		c.unread = position{}
		return false
	}
	if c.begun && p.Until < c.at {
		c.unread = position{c.at + 1, -1} // a cursor that starts here finds the gap again
		if c.isFilling() {
			c.err = ErrFilling
			return false
		}
		c.head = &Record{ID: idOf("gap", position{c.at, 0}), Kind: Gap, After: p.Until, Revision: c.at, Time: lastTime(p.Lines)}
	}
	c.at, c.begun, c.lines = p.After, true, p.Lines
	return true
}
