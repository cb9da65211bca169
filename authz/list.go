package authz

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/pemba-authz/pemba/audit/decisionlog"
	"github.com/pemba-authz/pemba/authz/internal/cursor"
	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/proto/apierr"
	"github.com/pemba-authz/pemba/tuple"
)

// A ListObjectsRequest asks for the objects of a type on which a subject has a permission.
type ListObjectsRequest struct {
	Model               ModelSelector
	Type, Permission    string
	Subject             tuple.Subject
	Context             map[string]any
	Contextual          []tuple.Tuple
	ContextualRelations ContextualRelations
	// Consistency is ignored if Cursor is set.
	Consistency Consistency
	// Prefix selects the objects whose ID begins with it.
	Prefix string
	// Limit is the maximum number of results. Zero means no limit.
	Limit int
	// Cursor, if set, continues from an earlier page of the same request.
	Cursor  string
	Include Include
}

// A ListSubjectsRequest asks for the subjects that have a permission on an object. See ListObjectsRequest for
// the fields that are not documented here.
type ListSubjectsRequest struct {
	Model      ModelSelector
	Object     tuple.Object
	Permission string
	// Type is the subject type to list. If Relation is set, the results are usersets with that relation
	// instead of plain subjects.
	Type, Relation string
	Context        map[string]any
	Contextual     []tuple.Tuple
	Consistency    Consistency
	Prefix         string
	Limit          int
	Cursor         string
	Include        Include
}

// Listed is one result of a list. Its Err is an *Error if the result could not be decided.
type Listed = graph.Listed

// A List streams the results of a list request, at one view and time. It keeps the view in memory
// until the List is garbage collected. It is not safe for concurrent use.
type List struct {
	Token string
	Time  int64
	// Omitted describes the conditional results that Each has left out so far.
	Omitted Omitted

	page    *page
	task    *task
	limit   int
	include Include
	// walk evaluates the query, and yields the results whose position is greater than skip.
	walk func(ctx context.Context, skip uint64, yield func(Listed) bool) (graph.Cost, error)
	// noIDs is set by Count, which does not need the IDs of the results.
	noIDs bool
	// position is the position after the last result that was yielded or omitted.
	position uint64
	// choices records the evaluation strategies that the walk has chosen so far. They determine the order of
	// the results, so cursors must include them.
	choices graph.Choices
	// cursors creates the cursors for the current choices. It is initialized on first use.
	cursors cursor.List
	// done is true if there are no more results.
	done bool
	// progress is updated by walk while it runs.
	progress graph.Progress

	// origin and entry hold the data for the list's line in the decision log.
	origin Evaluator
	entry  decisionlog.Entry
}

// ListObjects lists the objects on which the subject has the permission. r.Include can add conditional and
// failed results.
func (tn *Tenant) ListObjects(ctx context.Context, r ListObjectsRequest) (*List, error) {
	d := newDigest("objects")
	subject := r.Subject
	if subject.ID == UnnamedID {
		// A cursor contains this digest and must be valid on every node. UnnamedID differs between nodes, so
		// hash the wildcard instead.
		subject.ID = tuple.Wildcard
	}
	d.add(tn.name.shown, r.Type, r.Permission, subject.String(), r.Prefix, r.Include.digestText())
	d.add(r.ContextualRelations...)
	if err := d.addContext(r.Context, r.Contextual); err != nil {
		return nil, err
	}

	l, err := tn.list(ctx, r.Model, r.Consistency, r.Cursor, d, r.entry())
	if err != nil {
		return nil, err
	}
	if err := r.ContextualRelations.verify(l.page.graph, l.page.view, r.Subject); err != nil {
		l.origin.recordList(ctx, &l.entry, err)
		return nil, err
	}

	l.limit = r.Limit
	l.include = r.Include
	q := graph.ObjectsQuery{
		Type:       r.Type,
		Permission: r.Permission,
		Subjects:   []tuple.Subject{r.Subject},
		Context:    r.Context,
		Contextual: r.Contextual,
		Now:        l.Time,
		Limits:     tn.service.opts.Limits,
		Scheduler:  l.task,
		Prefix:     r.Prefix,
	}

	l.walk = func(ctx context.Context, skip uint64, yield func(Listed) bool) (graph.Cost, error) {
		q.Skip = skip
		q.Choices = l.choices
		q.NoIDs = l.noIDs
		q.Progress = &l.progress
		return l.page.graph.ListObjects(ctx, l.page.view, &q, yield)
	}
	return l, nil
}

// entry describes r for the decision log.
func (r *ListObjectsRequest) entry() decisionlog.Entry {
	return decisionlog.Entry{List: "objects", Type: r.Type, Permission: r.Permission, Subject: r.Subject, Context: r.Context, Contextual: r.Contextual}
}

// ListSubjects lists the subjects that have the permission on the object. r.Include can add conditional,
// failed and excluded results.
func (tn *Tenant) ListSubjects(ctx context.Context, r ListSubjectsRequest) (*List, error) {
	d := newDigest("subjects")
	d.add(tn.name.shown, r.Object.String(), r.Permission, r.Type, r.Relation, r.Prefix, r.Include.digestText())
	if err := d.addContext(r.Context, r.Contextual); err != nil {
		return nil, err
	}

	l, err := tn.list(ctx, r.Model, r.Consistency, r.Cursor, d, r.entry())
	if err != nil {
		return nil, err
	}

	l.limit = r.Limit
	l.include = r.Include
	q := graph.SubjectsQuery{
		Object:           r.Object,
		Permission:       r.Permission,
		Type:             r.Type,
		Relation:         r.Relation,
		Exceptions:       true,
		AttachExceptions: !r.Include.Denied,
		OmitsConditional: !r.Include.Conditional,
		Context:          r.Context,
		Contextual:       r.Contextual,
		Now:              l.Time,
		Limits:           tn.service.opts.Limits,
		Scheduler:        l.task,
		Prefix:           r.Prefix,
	}

	l.walk = func(ctx context.Context, skip uint64, yield func(Listed) bool) (graph.Cost, error) {
		q.Skip = skip
		q.Choices = l.choices
		q.NoIDs = l.noIDs
		q.Progress = &l.progress
		return l.page.graph.ListSubjects(ctx, l.page.view, &q, yield)
	}
	return l, nil
}

// entry describes r for the decision log.
func (r *ListSubjectsRequest) entry() decisionlog.Entry {
	e := decisionlog.Entry{List: "subjects", Type: r.Type, Object: r.Object, Permission: r.Permission, Context: r.Context, Contextual: r.Contextual}
	if r.Relation != "" {
		e.Type += "#" + r.Relation
	}
	return e
}

// list returns a List with its view and start position set. The caller must set the walk field. On failure,
// list writes entry to the decision log.
func (tn *Tenant) list(ctx context.Context, model ModelSelector, c Consistency, cursor string, query digest, entry decisionlog.Entry) (*List, error) {
	if model.ID != "" {
		query.add("model", model.ID)
	}

	var origin Evaluator
	p, err := origin.openPage(ctx, tn, model, c, cursor, query.sum())
	if err == nil && cursor != "" && !p.hasOffset {
		err = malformedCursor(cursor)
	}
	if err == nil {
		// ListSubjects sets entry.Object. ListObjects sets only entry.Type.
		err = origin.gaps.requireUnaffected(p.graph, cmp.Or(entry.Object.Type, entry.Type), entry.Permission)
	}
	if err != nil {
		origin.recordList(ctx, &entry, err)
		return nil, err
	}

	return &List{
		Token:    origin.Token,
		Time:     p.now,
		page:     p,
		position: p.offset,
		choices:  graph.Choices(p.position),
		origin:   origin,
		entry:    entry,
		task:     &task{scheduler: tn.service.scheduler},
	}, nil
}

// openPage initializes ev for one page of a list, and returns that page. The first page chooses a
// view as a check does. A later page takes the view and the time from its cursor.
func (ev *Evaluator) openPage(ctx context.Context, tn *Tenant, model ModelSelector, c Consistency, cursor string, query [16]byte) (*page, error) {
	if cursor == "" {
		if err := ev.open(ctx, tn, model, c); err != nil {
			return nil, err
		}
		return &page{tenant: tn, view: ev.view, history: historyOf(tn.log.Source), graph: ev.graph, now: ev.Time, query: query}, nil
	}

	*ev = Evaluator{service: tn.service, tenant: tn.name.shown, recording: tn.recording, mode: Exactly, Model: model.ID}
	p, err := tn.page(ctx, c, cursor, query)
	if err != nil {
		return nil, err
	}
	if model.ID != "" {
		p.graph, _, err = tn.modelGraph(ctx, p.view, model.ID)
		if err != nil {
			return nil, err
		}
	}

	ev.view = p.view
	ev.Token = tn.log.token(p.view)
	ev.Time = p.now
	ev.gaps = tn.gaps(p.view, Exactly)
	return p, nil
}

// Each calls yield once for every result, until the limit is reached or yield returns false. Errors have type
// *Error.
//
// yield must call ReleaseSlot before it blocks. Sending on a stream that package guard has wrapped does that
// automatically.
func (l *List) Each(ctx context.Context, yield func(Listed) bool) error {
	defer l.ReleaseSlot()

	remaining := l.limit
	// stopped is true if the walk ended early. isAbandoned is true if it ended because yield returned false.
	var stopped, isAbandoned bool
	var failure *Error
	err := l.walkPage(ctx, func(listed Listed) bool {
		isOmitted := l.include.omits(listed.Decision, listed.Err)
		if l.limit > 0 && remaining == 0 && !isOmitted {
			// The page is full, and this result proves that there is a next page.
			stopped = true
			return false
		}
		if listed.Err != nil && !l.include.Errors {
			failure = resultError(ctx, listed.ID, listed.Err)
			return false
		}

		// Advance the cursor past omitted results too. Otherwise the next page would count them again.
		l.position = listed.Position
		if listed.Choices != l.choices {
			l.choices = listed.Choices
			l.cursors = cursor.List{}
		}
		if isOmitted {
			l.Omitted.add(listed.Missing)
			return true
		}

		remaining--
		if listed.Err != nil {
			listed.Err = queryErrorFor(ctx, listed.Err)
		}
		l.entry.Count++
		isAbandoned = !yield(listed)
		stopped = isAbandoned
		return !stopped
	})

	if failure != nil {
		err = failure
	} else if err != nil {
		err = listError(ctx, err)
	}

	// When a replica abandons a list, it sends the query to the cluster, which logs it.
	if !isAbandoned || l.origin.recording == recordAll {
		l.origin.recordList(ctx, &l.entry, err)
	}
	l.done = !stopped && err == nil
	return err
}

// ReleaseSlot gives up the list's scheduler slot, so that other expensive queries can run. The list acquires
// another slot when it needs one.
func (l *List) ReleaseSlot() { l.task.release() }

// Cursor returns a cursor that continues after the last result, or "" at the end.
func (l *List) Cursor() string {
	if l.done {
		return ""
	}
	return l.CursorAfter()
}

// CursorAfter returns a cursor that continues after the last result. Unlike Cursor, it also returns
// one at the end of the list, where it leads to an empty page. The yield function of Each may call it.
func (l *List) CursorAfter() string {
	if l.cursors == (cursor.List{}) {
		l.cursors = cursor.NewList(l.page.cursor([]byte(l.choices)))
	}
	return l.cursors.At(l.position)
}

// listError converts an error that ended a list.
func listError(ctx context.Context, err error) *Error {
	e := queryErrorFor(ctx, err)
	switch e.Detail {
	case apierr.LimitReads:
		e.Fix = "the list needs more reads than one call may use; use a narrower type or permission"
	case apierr.LimitQueryMemory:
		// Do not suggest a limit or a prefix. Neither reduces the exceptions to a wildcard.
		e.Fix = "check the candidates that you need with BatchCheck, or start the nodes with a higher --memory-limit"
	}
	return e
}

// A ListCount counts the results of a list. Results is the total, which includes Conditional and Errors.
type ListCount struct {
	Results     int64
	Conditional int64
	Errors      int64 // results with an error
	Excluded    int64 // exceptions to a listed wildcard
}

// Add counts a listed result.
func (c *ListCount) Add(listed *Listed) {
	c.Results++
	c.Excluded += int64(len(listed.Excluded))
	switch {
	case listed.Err != nil:
		c.Errors++
	case listed.Decision == graph.Conditional:
		c.Conditional++
	}
}

// Count counts the results that Each would yield, but does not build their IDs. Call it instead of
// Each. It fails, as Each does, if the walk exceeds a limit.
func (l *List) Count(ctx context.Context) (ListCount, error) {
	var c ListCount
	l.noIDs = true
	count := func(listed Listed) bool {
		c.Add(&listed)
		return true
	}
	if err := l.Each(ctx, count); err != nil {
		return ListCount{}, err
	}
	return c, nil
}

// Include selects the results that a list returns in addition to the allowed ones. With the zero value, a
// list omits conditional results, and fails if a result cannot be evaluated.
type Include struct {
	// Conditional includes the results whose decision is conditional.
	Conditional bool
	// Errors includes the results that cannot be evaluated, each with its error.
	Errors bool
	// Denied changes how subjects that are excluded from a wildcard are returned. By default they are in the
	// wildcard's Excluded field. If Denied is set, they follow the wildcard as separate results, so a limit
	// or a prefix may leave some of them out.
	Denied bool
}

// IncludeAll includes every kind of result. It is for API adapters that filter the results themselves.
var IncludeAll = Include{Conditional: true, Errors: true, Denied: true}

// omits reports whether a result with the given decision and error is left out of the list. Such results are
// counted in Omitted.
func (i Include) omits(d Decision, err error) bool {
	return d == Conditional && err == nil && !i.Conditional
}

// digestText returns a text that identifies i in the digest of a request.
func (i Include) digestText() string {
	text := []byte("---")
	for n, isSet := range []bool{i.Conditional, i.Errors, i.Denied} {
		if isSet {
			text[n] = '+'
		}
	}
	return string(text)
}

// Omitted describes the conditional results that a list has left out.
type Omitted struct {
	Count int64
	// Missing lists the caveat parameters that these results depend on, sorted.
	Missing []string
}

// add counts a result that depends on the parameters in missing.
func (o *Omitted) add(missing []string) {
	o.Count++
	for _, name := range missing {
		if i, found := slices.BinarySearch(o.Missing, name); !found {
			// An earlier message may still refer to the slice. Clip it, so that Insert makes a copy.
			o.Missing = slices.Insert(slices.Clip(o.Missing), i, name)
		}
	}
}

// resultError returns the error for a list in which one result cannot be evaluated. id identifies that
// result, and is empty if the list is only being counted.
func resultError(ctx context.Context, id string, err error) *Error {
	e := *queryErrorFor(ctx, err)
	if id == "" {
		e.Message = "cannot evaluate a result of the list: " + e.Message
	} else {
		e.Message = fmt.Sprintf("cannot evaluate the result %q: %s", truncate(id), e.Message)
	}
	if e.Fix != "" {
		e.Fix += "; "
	}
	e.Fix += "to get the other results, set include_errors (--include-errors in the CLI)"
	return &e
}
