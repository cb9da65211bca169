package authz

import (
	"context"
	"encoding/binary"
	"fmt"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/decisionlog"
	"github.com/pemba-authz/pemba/tuple"
)

// ListObjectsRequest asks for the objects of a type on which a subject has a
// permission.
type ListObjectsRequest struct {
	Tenant           string
	Model            string // of a store; "" = the schema in force
	Type, Permission string
	Subject          tuple.Subject
	Implied          []tuple.Subject // see Question
	Context          map[string]any
	Contextual       []tuple.Tuple
	Consistency      Consistency // ignored if Cursor is set
	Prefix           string      // only IDs with this prefix
	Limit            int         // maximum number of results; 0 = unlimited
	Cursor           string      // of an earlier answer to the same request
}

// ListSubjectsRequest asks for the subjects that have a permission on an object.
type ListSubjectsRequest struct {
	Tenant         string
	Model          string // see ListObjectsRequest
	Object         tuple.Object
	Permission     string
	Type, Relation string // type of the subjects; Relation "" = plain subjects, else usersets
	Context        map[string]any
	Contextual     []tuple.Tuple
	Consistency    Consistency
	Prefix         string
	Limit          int
	Cursor         string
	Exceptions     bool // see graph.SubjectsQuestion; not with a cursor
}

// Listed is one result of a list. Err is an *Error if this result could not be
// decided.
type Listed = graph.Listed

// List is a streamed answer at one view and time. It holds memory until it is
// garbage collected. Not safe for concurrent use.
type List struct {
	Token    string
	Revision uint64
	Time     int64

	page  *page
	task  *task
	limit int
	walk  func(ctx context.Context, skip uint64, yield func(Listed) bool) (graph.Cost, error)
	noIDs bool   // only count results
	at    uint64 // position after the last result
	done  bool   // there are no more results

	progress graph.Progress // of walk

	origin Evaluator // only for the decision log
	entry  decisionlog.Entry
}

// ListObjects returns the objects for which Check would not answer "denied".
func (s *Service) ListObjects(ctx context.Context, r ListObjectsRequest) (*List, error) {
	d := newDigest("objects")
	subject := r.Subject
	if subject.ID == UnnamedID { // other nodes have another one
		subject.ID = tuple.Wildcard
	}
	d.add(r.Tenant, r.Type, r.Permission, subject.String(), r.Prefix)
	for _, implied := range r.Implied {
		d.add(implied.String())
	}
	if err := d.addContext(r.Context, r.Contextual); err != nil {
		return nil, err
	}
	l, err := s.list(ctx, r.Tenant, r.Model, r.Consistency, r.Cursor, d, r.entry("objects"))
	if err != nil {
		return nil, err
	}
	return l.ofObjects(r), nil
}

func (r *ListObjectsRequest) entry(list string) decisionlog.Entry {
	return decisionlog.Entry{List: list, Type: r.Type, Permission: r.Permission, Subject: r.Subject, Context: r.Context, Contextual: r.Contextual}
}

// ListObjects is Service.ListObjects at p. It ignores tenant, model, consistency and cursor.
func (p *Evaluator) ListObjects(r ListObjectsRequest) *List { return p.list().ofObjects(r) }

func (l *List) ofObjects(r ListObjectsRequest) *List {
	l.limit, l.entry = r.Limit, r.entry("objects")
	q := graph.ObjectsQuestion{
		Type: r.Type, Permission: r.Permission, Subjects: append([]tuple.Subject{r.Subject}, r.Implied...),
		Context: r.Context, Contextual: r.Contextual, Now: l.Time, Limits: l.page.service.opts.Limits, Scheduler: l.task, Prefix: r.Prefix,
	}
	l.walk = func(ctx context.Context, skip uint64, yield func(Listed) bool) (graph.Cost, error) {
		q.Skip, q.NoIDs, q.Progress = skip, l.noIDs, &l.progress
		return l.page.graph.ListObjects(ctx, l.page.view, &q, yield)
	}
	return l
}

// ListSubjects returns the subjects for which Check would not answer "denied".
func (s *Service) ListSubjects(ctx context.Context, r ListSubjectsRequest) (*List, error) {
	d := newDigest("subjects")
	d.add(r.Tenant, r.Object.String(), r.Permission, r.Type, r.Relation, r.Prefix)
	if err := d.addContext(r.Context, r.Contextual); err != nil {
		return nil, err
	}
	l, err := s.list(ctx, r.Tenant, r.Model, r.Consistency, r.Cursor, d, r.entry())
	if err != nil {
		return nil, err
	}
	return l.ofSubjects(r), nil
}

func (r *ListSubjectsRequest) entry() decisionlog.Entry {
	e := decisionlog.Entry{List: "subjects", Type: r.Type, Object: r.Object, Permission: r.Permission, Context: r.Context, Contextual: r.Contextual}
	if r.Relation != "" {
		e.Type += "#" + r.Relation
	}
	return e
}

// ListSubjects is Service.ListSubjects at p. It ignores tenant, model, consistency and cursor.
func (p *Evaluator) ListSubjects(r ListSubjectsRequest) *List { return p.list().ofSubjects(r) }

func (l *List) ofSubjects(r ListSubjectsRequest) *List {
	l.limit, l.entry = r.Limit, r.entry()
	q := graph.SubjectsQuestion{
		Object: r.Object, Permission: r.Permission, Type: r.Type, Relation: r.Relation, Exceptions: r.Exceptions,
		Context: r.Context, Contextual: r.Contextual, Now: l.Time, Limits: l.page.service.opts.Limits, Scheduler: l.task, Prefix: r.Prefix,
	}
	l.walk = func(ctx context.Context, skip uint64, yield func(Listed) bool) (graph.Cost, error) {
		q.Skip, q.NoIDs, q.Progress = skip, l.noIDs, &l.progress
		return l.page.graph.ListSubjects(ctx, l.page.view, &q, yield)
	}
	return l
}

func (p *Evaluator) list() *List {
	first := &page{service: p.service, view: p.view, graph: p.graph, now: p.Time}
	return &List{Token: p.Token, Revision: p.Revision(), Time: p.Time, page: first, origin: *p, task: &task{scheduler: p.service.scheduler}}
}

// list chooses the view and the position of a list, to which the caller then adds the question.
// If list fails, it logs entry as failed.
func (s *Service) list(ctx context.Context, tenant, model string, c Consistency, from string, query digest, entry decisionlog.Entry) (*List, error) {
	if model != "" {
		query.add("model", model)
	}
	p, err := s.page(ctx, tenant, c, from, query.sum())
	if err == nil && model != "" {
		p.graph, _, err = s.modelGraph(ctx, p.view, model)
	}
	origin := Evaluator{service: s, tenant: tenant, mode: c.Mode, Model: model}
	if from != "" {
		origin.mode = Exactly
	}
	if err != nil {
		origin.recordList(ctx, &entry, err)
		return nil, err
	}
	origin.view, origin.Token, origin.Time = p.view, s.token(p.view), p.now
	l := &List{Token: origin.Token, Revision: p.view.Revision(), Time: p.now, page: p, origin: origin, task: &task{scheduler: s.scheduler}}
	if p.position == nil {
		return l, nil
	}
	at, n := binary.Uvarint(p.position)
	if n != len(p.position) || n <= 0 {
		err := internal(fmt.Errorf("cursor of a list has position %x", p.position))
		origin.recordList(ctx, &entry, err)
		return nil, err
	}
	l.at = at
	return l, nil
}

// Each yields every result once, until the limit is reached or yield returns false.
// Errors have type *Error. yield must call ReleaseSlot before it blocks.
func (l *List) Each(ctx context.Context, yield func(Listed) bool) error {
	defer l.ReleaseSlot()
	remaining, stopped, isAbandoned := l.limit, false, false
	err := l.walkPage(ctx, func(r Listed) bool {
		if l.limit > 0 && remaining == 0 { // there are more results
			stopped = true
			return false
		}
		remaining--
		l.at = r.Position
		if r.Err != nil {
			r.Err = questionError(r.Err)
		}
		l.entry.Count++
		isAbandoned = !yield(r)
		stopped = isAbandoned
		return !stopped
	})
	if err != nil {
		err = listError(err)
	}
	if !isAbandoned || !l.origin.service.isReader { // the cluster gets what a replica abandons
		l.origin.recordList(ctx, &l.entry, err)
	}
	l.done = !stopped && err == nil
	return err
}

// ReleaseSlot returns the list's slot so that other expensive questions can run. The list
// gets another slot when it needs one.
func (l *List) ReleaseSlot() { l.task.release() }

// Cursor returns a cursor that continues after the last result, or "" at the end.
func (l *List) Cursor() string {
	if l.done {
		return ""
	}
	return l.CursorAfter()
}

// CursorAfter is like Cursor, but never "": at the end, its page is empty. yield may call it.
func (l *List) CursorAfter() string {
	var position [binary.MaxVarintLen64]byte
	return l.page.cursor(binary.AppendUvarint(position[:0], l.at))
}

// listError converts an error that ended a list.
func listError(err error) *Error {
	e := questionError(err)
	if e.Reason == apierr.ReadsLimit {
		e.Fix = "the list needs more reads than one call may use; use a narrower type or permission"
	}
	return e
}
