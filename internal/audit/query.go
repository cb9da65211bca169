package audit

import (
	"bytes"
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/pemba-authz/pemba/tuple"
)

// Query selects records. The zero value selects all, oldest first.
type Query struct {
	Since, Until time.Time // records at or after Since and before Until; zero = no limit
	From         string    // Page.Next of an earlier page, from any node; "" = from the beginning
	NewestFirst  bool

	Tenant string
	Caller string
	Object string             // TYPE:ID, the object or the subject of a changed tuple
	Match  func(*Record) bool // nil = all

	Limit int // records in a page; default and maximum 1,000
}

const (
	maxPage = 1000
	maxRead = 50_000  // records that are read for a page
	maxSize = 1 << 20 // bytes of a page, as lines; the last record may exceed it

	maxRefusedPart = 256 << 10 // bytes; a record of a refused call has at most 100 KB
)

// Page is a part of the answer to a Query.
type Page struct {
	Records []Record // may be fewer than Query.Limit, or none, although more follow
	Next    string   // where the next page begins
	End     bool     // there are no more now
	Missing []string // IDs of the members whose refused calls are not included, because they do not answer
}

// ErrFilling says that this node is still fetching older records from other members.
var ErrFilling = errors.New("this node is fetching records of the audit trail from other members")

// ErrPosition is returned for a Query.From that is none.
var ErrPosition = errors.New("not a position in the audit trail")

// A Reader reads a part of a node's log: the records that follow a position.
type Reader func(ctx context.Context, at uint64) (Part, error)

// ChangesPart is the Reader of this node's changes. Positions are revisions.
func (t *Trail) ChangesPart(_ context.Context, at uint64) (Part, error) {
	return t.changes.part(at, false)
}

// RefusedPart is the Reader of the calls that this node has refused. Positions are times. It
// returns up to 256 KiB.
func (t *Trail) RefusedPart(_ context.Context, at uint64) (Part, error) {
	p, err := t.refused.part(at, false)
	if err == nil && len(p.Lines) > maxRefusedPart {
		end := bytes.LastIndexByte(p.Lines[:maxRefusedPart], '\n')
		last, _, _ := positionOf(p.Lines[bytes.LastIndexByte(p.Lines[:end], '\n')+1:])
		p.Lines, p.Until = p.Lines[:end+1], last.at
	}
	return p, err
}

// Read returns a page of records: the changes, and the refused calls of this node and of the
// others, by node ID. Records are ordered by time as far as clocks agree.
func (t *Trail) Read(ctx context.Context, q Query, others map[string]Reader) (*Page, error) {
	if q.Limit <= 0 || q.Limit > maxPage {
		q.Limit = maxPage
	}
	from, err := parseBookmark(q.From)
	if err != nil {
		return nil, err
	}
	if q.From != "" && from.NewestFirst != q.NewestFirst {
		return nil, fmt.Errorf("%w: it belongs to the other order", ErrPosition)
	}
	if q.NewestFirst {
		return t.readNewest(ctx, q, from, others)
	}
	if from.Since.IsZero() {
		from.Since = q.Since
	}
	cursors := []*cursor{t.changesCursor(&q, from)}
	for node, read := range others {
		cursors = append(cursors, refusedCursor(&q, from, node, read))
	}
	cursors = append(cursors, refusedCursor(&q, from, t.node, t.RefusedPart))
	var first sync.WaitGroup
	for _, c := range cursors {
		first.Go(func() { c.next(ctx) })
	}
	first.Wait()
	page := &Page{}
	for read, size := 0, 0; len(page.Records) < q.Limit && read < maxRead && size < maxSize && ctx.Err() == nil; read++ {
		c := earliest(cursors)
		if c == nil {
			page.End = cursors[0].err == nil // otherwise the next page returns the error
			break
		}
		if q.selects(c.head) {
			page.Records = append(page.Records, *c.head)
			size += c.size
		}
		c.next(ctx)
	}
	if err := cmp.Or(cursors[0].err, ctx.Err()); err != nil && len(page.Records) == 0 {
		return nil, err
	}
	page.finish(from, cursors)
	return page, nil
}

// finish sets the page's position and the nodes that did not answer.
func (page *Page) finish(from bookmark, cursors []*cursor) {
	for _, c := range cursors[1:] {
		if c.err != nil {
			page.Missing = append(page.Missing, c.node)
		}
		from.Refused[c.node] = c.done.at
	}
	slices.Sort(page.Missing)
	from.Revision, from.Index = cursors[0].done.at, cursors[0].done.index
	page.Next = from.String()
}

func earliest(cursors []*cursor) *cursor {
	var first *cursor
	for _, c := range cursors {
		if c.head != nil && (first == nil || c.head.Time.Before(first.head.Time)) {
			first = c
		}
	}
	return first
}

func (q *Query) selects(r *Record) bool {
	switch {
	case r.Kind == Gap: // it may contain what is wanted
		return true
	case r.Time.Before(q.Since) || !q.Until.IsZero() && !r.Time.Before(q.Until):
		return false
	case q.Tenant != "" && r.Tenant != q.Tenant || q.Caller != "" && r.Caller != q.Caller:
		return false
	case q.Object != "" && !r.isAbout(q.Object):
		return false
	}
	return q.Match == nil || q.Match(r)
}

// isAbout reports whether a changed tuple has this object or subject.
func (r *Record) isAbout(object string) bool {
	return slices.ContainsFunc(slices.Concat(r.Written, r.Deleted), func(text string) bool { return IsAbout(text, object) })
}

// IsAbout reports whether a tuple of a record has this object or subject, which is TYPE:ID.
func IsAbout(text, object string) bool {
	if !strings.Contains(text, object) { // faster than parsing
		return false
	}
	t, err := tuple.ParseTuple(text)
	return err == nil && (t.Object.String() == object || t.Subject.Object().String() == object)
}

// bookmark is how far a reader has come.
type bookmark struct {
	Revision uint64            `json:"v"`
	Index    int               `json:"i"`
	Refused  map[string]uint64 `json:"r"`          // by node
	Since    time.Time         `json:"s,omitzero"` // for nodes that are not in Refused

	NewestFirst bool `json:"n,omitempty"`
}

func (b bookmark) String() string {
	text, err := json.Marshal(b)
	if err != nil {
		panic(err) // cannot happen with these types
	}
	return base64.RawURLEncoding.EncodeToString(text)
}

func parseBookmark(s string) (bookmark, error) {
	b := bookmark{Refused: map[string]uint64{}}
	if s == "" {
		return b, nil
	}
	text, err := base64.RawURLEncoding.DecodeString(s)
	if err == nil {
		err = json.Unmarshal(text, &b)
	}
	if err != nil || b.Refused == nil {
		return b, fmt.Errorf("%w: %.40q", ErrPosition, s)
	}
	return b, nil
}

// A cursor reads one log.
type cursor struct {
	node      string // that refused the calls; "" = changes
	read      Reader
	end       func(*Record) bool // the record and all behind it are not wanted
	isFilling func() bool

	at    uint64   // the next part begins after this revision
	known bool     // everything before at was read, so there is a gap if the next part is elsewhere
	done  position // the last one that was read
	lines []byte   // what is left of the current part
	head  *Record  // nil = at the end
	size  int      // of the head's line, in bytes
	err   error
}

func newCursor(q *Query, node string, read Reader) *cursor {
	return &cursor{
		node: node, read: read, isFilling: func() bool { return false },
		end: func(r *Record) bool { return !q.Until.IsZero() && !r.Time.Before(q.Until) },
	}
}

// startAt makes c read what follows a revision.
func (c *cursor) startAt(at uint64) { c.at, c.done = at, position{at, lastIndex} }

// resume makes c continue at the position that it had reached.
func (c *cursor) resume(done position) {
	c.at, c.done, c.known = done.at, done, done.at > 0 // else nothing was read
	if done.index != lastIndex && done.at > 0 {
		c.at-- // the revision of done is read again
	}
}

// skipTo moves done to a revision, never backwards.
func (c *cursor) skipTo(at uint64) {
	if p := (position{at, lastIndex}); p.isAfter(c.done) {
		c.done = p
	}
}

func (t *Trail) changesCursor(q *Query, from bookmark) *cursor {
	c := newCursor(q, "", t.ChangesPart)
	c.isFilling = t.missing.Load
	switch {
	case q.From != "":
		c.resume(position{from.Revision, from.Index})
	case !q.Since.IsZero():
		c.startAt(t.changes.before(q.Since))
	}
	return c
}

func refusedCursor(q *Query, from bookmark, node string, read Reader) *cursor {
	c := newCursor(q, node, read)
	if at, ok := from.Refused[node]; ok {
		c.resume(position{at, lastIndex})
	} else if !from.Since.IsZero() {
		c.startAt(uint64(max(from.Since.UnixNano()-1, 0)))
	}
	return c
}

// next sets head to the next record, and done to the position of the last head.
func (c *cursor) next(ctx context.Context) {
	switch {
	case c.head == nil:
	case c.head.Kind != Gap:
		c.done = c.head.position()
	default:
		c.skipTo(c.head.Revision)
	}
	for c.head = nil; c.head == nil && c.err == nil; {
		if len(c.lines) == 0 {
			if !c.load(ctx) {
				return
			}
			continue
		}
		line, rest, _ := bytes.Cut(c.lines, []byte{'\n'})
		c.lines = rest
		p, isRecord, err := positionOf(line)
		if err == nil && (!isRecord || !p.isAfter(c.done)) {
			continue
		}
		var r Record
		if err == nil {
			err = json.Unmarshal(line, &r)
		}
		if err != nil {
			c.err = fmt.Errorf("read the audit trail: %w", err)
		} else if c.end(&r) {
			return
		} else {
			c.head, c.size = &r, len(line)
		}
	}
}

// load reads the next part, and sets head if there is a gap before it.
func (c *cursor) load(ctx context.Context) bool {
	c.skipTo(c.at)
	p, err := c.read(ctx, c.at)
	if c.err = err; err != nil || p.After == p.Until {
		return false
	}
	gap := Record{Kind: Gap, After: c.at, Revision: p.After, Time: firstTime(p.Lines)}
	if c.known && c.node == "" && gap.After < gap.Revision {
		if c.isFilling() {
			c.err = ErrFilling
			return false
		}
		gap.ID = idOf("gap", position{gap.Revision, 0})
		c.head = &gap
	}
	c.at, c.known, c.lines = p.Until, true, p.Lines
	return true
}
