package authz

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/pemba-authz/pemba/audit"
	"github.com/pemba-authz/pemba/internal/unixnano"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// A ReadRequest asks for the tuples that a filter selects.
type ReadRequest struct {
	Filter tuple.Filter
	// Selection narrows Filter. Export does not accept it.
	Selection Selection
	// IncludeExpired makes Read also return the expired tuples that are still stored. Export ignores it.
	IncludeExpired bool
	// Consistency is ignored if Cursor is set.
	Consistency Consistency
	// Limit is the maximum number of tuples. Zero means no limit.
	Limit int
	// Cursor, if set, continues from an earlier page of the same request.
	Cursor string
	// Method is the API method name to record in the audit trail for an export. The default is the Export
	// method of pemba.v1.
	Method string
}

// A Reading streams tuples from one view, in an order that is the same on every node. It keeps the
// view in memory until the Reading is garbage collected. It is not safe for concurrent use.
type Reading struct {
	Token string
	// Schema and Constraints are set by Export.
	Schema      string
	Constraints Constraints

	page      *page
	task      task
	filter    tuple.Filter
	selection Selection
	limit     int
	// includeExpired makes Each yield expired tuples, too.
	includeExpired bool
	// isByAge makes Each yield the oldest tuple first. The selection must then be empty.
	isByAge bool
	// last is the key of the last tuple that was yielded. It is valid if hasLast is set.
	last    tuple.Key
	hasLast bool
	// done is true if there are no more tuples.
	done bool
}

// Read returns the stored tuples that the filter selects.
func (tn *Tenant) Read(ctx context.Context, r ReadRequest) (*Reading, error) {
	d := newDigest("read")
	d.add(tn.name.shown)
	d.addFilter(r.Filter)
	r.Selection.addTo(d)
	if r.IncludeExpired {
		d.add("expired")
	}

	reading, err := tn.openReading(ctx, &r, d.sum())
	if err != nil {
		return nil, err
	}
	if err := checkReadFilter(reading.page.view, reading.page.graph, r.Filter); err != nil {
		return nil, err
	}
	if err := r.Selection.check(reading.page.view, reading.page.graph, r.Filter); err != nil {
		return nil, err
	}

	reading.selection = r.Selection.normalized()
	reading.includeExpired = r.IncludeExpired
	if err := reading.requireRelations(ctx); err != nil {
		return nil, err
	}
	return reading, nil
}

// Export returns the schema and the unexpired tuples that the filter selects. Unlike Read, it accepts
// an empty filter, which selects all tuples. The audit trail records each export.
func (tn *Tenant) Export(ctx context.Context, by Caller, r ReadRequest) (*Reading, error) {
	d := newDigest("export")
	d.add(tn.name.shown)
	all := r.Filter == tuple.Filter{}
	if !all {
		d.addFilter(r.Filter)
	}

	reading, err := tn.openReading(ctx, &r, d.sum())
	if err != nil {
		return nil, err
	}
	if !all {
		if err := checkReadFilter(reading.page.view, reading.page.graph, r.Filter); err != nil {
			return nil, err
		}
	}
	if err := reading.requireRelations(ctx); err != nil {
		return nil, err
	}

	text, _, _ := reading.page.view.Record(store.SchemaRecord)
	reading.Schema = string(text)
	reading.Constraints, err = ConstraintsAt(reading.page.view)
	if err != nil {
		return nil, err
	}

	tn.service.trail.recordCall(ctx, audit.Export, by, reading.page.view.Tenant(), cmp.Or(r.Method, "pemba.v1.TupleService/Export"))
	return reading, nil
}

// openReading returns a Reading for the requested page. query is the request's digest.
func (tn *Tenant) openReading(ctx context.Context, request *ReadRequest, query [16]byte) (*Reading, error) {
	p, err := tn.page(ctx, request.Consistency, request.Cursor, query)
	if err != nil {
		return nil, err
	}
	return tn.readingOf(p, request.Filter, request.Limit)
}

// readingOf returns a Reading of the tuples that f selects, starting at p's position. A limit of
// zero means no limit.
func (tn *Tenant) readingOf(p *page, f tuple.Filter, limit int) (*Reading, error) {
	r := &Reading{Token: tn.log.token(p.view), page: p, task: task{scheduler: tn.service.scheduler}, filter: f, limit: limit}
	if len(p.position) > 0 {
		t, err := tuple.ParseTuple(string(p.position))
		if err != nil {
			return nil, internal(fmt.Errorf("cursor of a read: %w", err))
		}
		r.last, r.hasLast = t.Key(), true
	}
	return r, nil
}

// Each yields tuples until the limit is reached, yield returns false or ctx ends. It checks ctx regularly
// even if the filter selects nothing.
//
// yield must call ReleaseSlot before it blocks. Sending on a stream that package guard has wrapped does that
// automatically.
//
// Errors have type *Error. After an error, Cursor continues after the last tuple that was yielded.
func (r *Reading) Each(ctx context.Context, yield func(tuple.Tuple) bool) error {
	defer r.task.release()

	var after *tuple.Key
	if r.hasLast {
		from := r.last
		after = &from
	}

	remaining := r.limit
	stopped := false
	pause := func() error {
		r.task.join(ctx).EndPart()
		return r.task.Pause(ctx)
	}
	scan := r.selection.scan
	if r.isByAge {
		scan = store.View.ScanByAge
	}

	err := scan(r.page.view, r.filter, after, pause, func(t tuple.Tuple) bool {
		if !r.includeExpired && unixnano.HasPassed(t.ExpireTime, r.page.now) {
			return true
		}
		if r.limit > 0 && remaining == 0 {
			// The page is full, and t proves that there is a next page.
			stopped = true
			return false
		}

		remaining--
		r.last, r.hasLast = t.Key(), true
		stopped = !yield(t)
		return !stopped
	})

	switch {
	case errors.Is(err, store.ErrNoPosition):
		return internal(fmt.Errorf("cursor of a read is behind %s, which its view does not have", r.last))
	case stopped:
		return nil
	case err != nil:
		return contextError(err)
	case ctx.Err() != nil:
		return contextError(context.Cause(ctx))
	}

	r.done = true
	return nil
}

// ReleaseSlot gives up the reading's scheduler slot, so that other expensive queries can run. The reading
// acquires another slot when it needs one.
func (r *Reading) ReleaseSlot() { r.task.release() }

// Cursor returns a cursor that continues after the last tuple, or "" at the end.
func (r *Reading) Cursor() string {
	if r.done {
		return ""
	}
	return r.CursorAfter()
}

// CursorAfter returns a cursor that continues after the last tuple. Unlike Cursor, it also returns
// one at the end, where it leads to an empty page. The yield function of Each may call it.
func (r *Reading) CursorAfter() string {
	if r.hasLast {
		return r.page.cursor([]byte(r.last.String()))
	}
	return r.page.cursor(nil)
}
