package audit

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/tuple"
)

// Query selects records. The zero value selects all, oldest first.
type Query struct {
	// Since and Until select the records with Since <= Time < Until. A zero time sets no limit.
	Since, Until time.Time
	// From resumes an earlier query. It is the Page.Next of the previous page, which may come from any node.
	From        string
	NewestFirst bool

	// Tenant, Caller, Object and Match are optional filters. Object has the form TYPE:ID. It selects the
	// records in which it appears as an object or subject, either in a changed tuple or in a check that
	// authorized the write.
	Tenant string
	Caller string
	Object string
	Match  func(*Record) bool
	// Organizations, if set, selects the records that have one of these names in Record.Organizations. Tenant
	// must then be set too.
	Organizations []string
	// MayUse, if set, is a filter for Record.Tenant that runs before a record is decoded.
	MayUse func(tenant string) bool

	// Limit is the maximum number of records in a page. The default and the maximum are 1,000.
	Limit int
}

const (
	// maxPage limits the records that a page returns.
	maxPage = 1000
	// A page ends early once its search has run for maxSearchTime and has also scanned minSearchBytes. With
	// only a byte limit, a reader could count pages to infer the volume of records that it may not see.
	maxSearchTime  = time.Second
	minSearchBytes = 8 << 20
	// maxSize limits the JSON size of a page, in bytes. The last record may exceed it.
	maxSize = 1 << 20
)

// A Page is one batch of the results of a Query.
type Page struct {
	// Records may have fewer than Query.Limit elements, or none at all, even if more pages follow.
	Records []Record
	// Next is the Query.From for the next page.
	Next string
	// End is true if there are no more records at the moment.
	End bool
	// Missing lists the IDs of the members that did not respond. The page lacks their rejected calls.
	Missing []string
	// Searched is the total size of the lines that were scanned, in bytes. It must not be shown to clients,
	// because it reveals the activity of other tenants.
	Searched int
}

// A PageBuilder fills a page with the records that match a query. Only matching records count toward the
// page's limits.
type PageBuilder struct {
	Page
	query Query
	start time.Time
	// size counts the bytes of the selected lines.
	size int
}

// NewPageBuilder returns a builder with an empty page.
func NewPageBuilder(q Query) *PageBuilder {
	if q.Limit <= 0 || q.Limit > maxPage {
		q.Limit = maxPage
	}
	return &PageBuilder{query: q, start: time.Now()}
}

// Add adds the record in line to the page if it matches the query.
func (b *PageBuilder) Add(line []byte) error {
	b.Searched += len(line)
	if !b.mayConcern(line) {
		return nil
	}
	var r Record
	if err := json.Unmarshal(line, &r); err != nil {
		return fmt.Errorf("read the audit trail: %w", err)
	}
	if b.query.selects(&r) {
		b.Records = append(b.Records, r)
		b.size += len(line)
	}
	return nil
}

// mayConcern reports whether line might match the query. It is a cheap test that avoids decoding the line.
func (b *PageBuilder) mayConcern(line []byte) bool {
	q := &b.query
	switch tenant := string(textField(line, tenantStart)); {
	case Kind(textField(line, `"kind":"`)) == Gap:
		return true
	case q.Tenant != "" && tenant != q.Tenant, q.MayUse != nil && !q.MayUse(tenant):
		return false
	case !q.Until.IsZero() && !timeOf(line).Before(q.Until):
		// Check the time before decoding. A search does not stop at q.Until, so most of the lines that it
		// scans may be too new.
		return false
	}
	for organization := range Organizations(line) {
		if slices.Contains(q.Organizations, string(organization)) {
			return true
		}
	}
	return len(q.Organizations) == 0
}

// IsFull reports whether the page must end here.
func (b *PageBuilder) IsFull() bool {
	isSlow := b.Searched >= minSearchBytes && time.Since(b.start) >= maxSearchTime
	return len(b.Records) >= b.query.Limit || b.size >= maxSize || isSlow
}

// ErrFilling means that some records are temporarily missing, because they are being fetched from other
// members or rebuilt.
var ErrFilling = errors.New("some records of the audit trail are still being fetched or rebuilt")

// ErrPosition is returned if Query.From is malformed or belongs to a query in the opposite order.
var ErrPosition = errors.New("not a position in the audit trail")

// A Reader reads a part of a node's log.
type Reader func(context.Context, Request) (Part, error)

// ChangesPart is the Reader that other members use to fill gaps in their change logs. It returns all records
// from r.At to the end of the segment.
func (t *Trail) ChangesPart(_ context.Context, r Request) (Part, error) {
	return t.changes.part(r, math.MaxInt)
}

// RejectedPart is the Reader for the calls that this node has rejected.
func (t *Trail) RejectedPart(_ context.Context, r Request) (Part, error) {
	return t.rejected.part(r, partBlocks)
}

// readChanges is the Reader for the local change log. It charges the work to the task in ctx.
func (t *Trail) readChanges(ctx context.Context, r Request) (Part, error) {
	if err := work.Of(ctx).Acquire(ctx); err != nil {
		return Part{}, err
	}
	return t.changes.part(r, partBlocks)
}

// owners returns the value of Request.Owners for q, which lets a read skip blocks that q cannot match.
func (q *Query) owners() []string {
	if len(q.Organizations) == 0 && q.Tenant != "" {
		return []string{q.Tenant}
	}
	return q.Organizations
}

// Read returns a page of records. It merges the change log with the rejected calls of this node and of the
// other nodes. others maps the ID of each other node to its Reader.
//
// Records are ordered by time, to the extent that the nodes' clocks agree. The page ends early if the task in
// ctx is canceled or rejected by the scheduler.
func (t *Trail) Read(ctx context.Context, query Query, others map[string]Reader) (*Page, error) {
	from := bookmark{Rejected: map[string]uint64{}, NewestFirst: query.NewestFirst}
	if query.From != "" {
		from = bookmark{}
		if !DecodeBookmark(query.From, &from) || from.Rejected == nil || from.NewestFirst != query.NewestFirst {
			return nil, ErrPosition
		}
	}

	// Open one cursor for the change log, at index 0, and one for each node's rejected calls.
	if from.Since.IsZero() {
		from.Since = query.Since
	}
	changes := t.changesCursor(&query, from)
	cursors := []*cursor{changes}
	for node, read := range others {
		cursors = append(cursors, rejectedCursor(&query, from, node, read.verified()))
	}
	cursors = append(cursors, rejectedCursor(&query, from, t.node, t.RejectedPart))
	last := len(cursors) - 1
	if err := readFirst(ctx, cursors[1:last], changes, cursors[last]); err != nil {
		return nil, err
	}

	// Merge the cursors by time until the page is full. If reading the change log fails midway, the next page
	// reports the error.
	page := NewPageBuilder(query)
	task := work.Of(ctx)
	var err error
	for !page.IsFull() && changes.err == nil {
		err = task.Pause(ctx)
		if err != nil {
			break
		}
		c := first(cursors, query.NewestFirst)
		page.End = c == nil
		if page.End {
			break
		}
		if err := page.Add(c.head.line); err != nil {
			return nil, err
		}
		c.next(ctx)
	}
	if err := cmp.Or(changes.err, err, ctx.Err()); err != nil && len(page.Records) == 0 {
		return nil, err
	}

	page.finish(from, cursors)
	return &page.Page, nil
}

// readFirst advances each cursor to its first record. It queries the remote nodes concurrently. Local cursors
// may have to decompress blocks, so it acquires a scheduler slot before it reads them.
func readFirst(ctx context.Context, remote []*cursor, local ...*cursor) error {
	suspended := work.Suspend(ctx)
	var reads sync.WaitGroup
	for _, c := range remote {
		reads.Go(func() { c.next(ctx) })
	}
	reads.Wait()
	suspended.Resume(ctx)
	if err := work.Of(ctx).Acquire(ctx); err != nil {
		return err
	}
	for _, c := range local {
		c.next(ctx)
	}
	return nil
}

// finish sets page.Next and page.Missing. cursors[0] must be the cursor of the changes.
func (page *Page) finish(from bookmark, cursors []*cursor) {
	for _, c := range cursors[1:] {
		if c.err != nil {
			page.Missing = append(page.Missing, c.node)
		}
		from.Rejected[c.node] = c.mark.at
	}
	slices.Sort(page.Missing)
	from.Revision, from.Index = cursors[0].mark.at, cursors[0].mark.index
	page.Next = EncodeBookmark(from)
}

// first returns the cursor whose head is oldest or newest, or nil if all cursors are at their end.
func first(cursors []*cursor, isNewest bool) *cursor {
	var found *cursor
	for _, c := range cursors {
		if c.head != nil && (found == nil || c.head.time.Before(found.head.time) != isNewest) {
			found = c
		}
	}
	return found
}

// selects reports whether r matches q. It assumes that r has already passed PageBuilder.mayConcern.
func (q *Query) selects(r *Record) bool {
	switch {
	case r.Kind == Gap:
		// Report the gap, because the missing records might have matched the query. Hide it only if it
		// belongs to a tenant that Match excludes.
		return r.Tenant == "" || q.Match == nil || q.Match(r)
	case r.Time.Before(q.Since), q.Caller != "" && r.Caller != q.Caller:
		return false
	case q.Object != "" && !r.isAbout(q.Object):
		return false
	}
	return q.Match == nil || q.Match(r)
}

// isAbout reports whether the given object appears in one of r's changed tuples or authorizing checks, as
// either object or subject.
func (r *Record) isAbout(object string) bool {
	return slices.ContainsFunc(slices.Concat(r.Written, r.Deleted, r.Checks), func(text string) bool { return IsAbout(text, object) })
}

// IsAbout reports whether the tuple in text has the given TYPE:ID as its object or subject.
func IsAbout(text, object string) bool {
	if !strings.Contains(text, object) { // faster than parsing
		return false
	}
	t, err := tuple.ParseTuple(text)
	return err == nil && (t.Object.String() == object || t.Subject.Object().String() == object)
}

// A bookmark is the pagination state of a query: its position in each log. Page.Next is its encoded form.
type bookmark struct {
	// Revision and Index are the position in the change log.
	Revision uint64 `json:"v"`
	Index    int    `json:"i"`
	// Rejected maps a node's ID to the position in its log of rejected calls.
	Rejected map[string]uint64 `json:"r"`
	// Since is the start time for nodes that have no entry in Rejected yet.
	Since time.Time `json:"s,omitzero"`

	NewestFirst bool `json:"n,omitempty"`
}

// EncodeBookmark encodes b, a struct with a query's pagination state, as a value for Page.Next.
func EncodeBookmark(b any) string {
	text, err := json.Marshal(b)
	if err != nil {
		panic(err) // cannot happen with numbers and valid times
	}
	return base64.RawURLEncoding.EncodeToString(text)
}

// DecodeBookmark reverses EncodeBookmark, and reports whether its input was well-formed.
func DecodeBookmark(from string, b any) bool {
	text, err := base64.RawURLEncoding.DecodeString(from)
	return err == nil && json.Unmarshal(text, b) == nil
}
