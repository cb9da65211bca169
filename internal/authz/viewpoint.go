package authz

import (
	"context"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// A Viewpoint is a view of a tenant with the schema in force and a time. It answers
// any number of independent questions. It is safe for concurrent use. It keeps its
// view in memory, so do not hold it for long.
type Viewpoint struct {
	service *Service
	view    store.View
	graph   *graph.Graph
	task    *task  // shared by all questions; nil = one task per question
	tenant  string // as requested, for the decision log
	level   Level  // likewise
	Model   string // ID of the model in use; set by StoreViewpoint
	Token   string
	Time    int64 // the time at which expiries are evaluated, Unix nanoseconds
}

// Viewpoint returns a view that satisfies c. Errors have type *Error. With an error, the
// Viewpoint is only for FailCheck.
func (s *Service) Viewpoint(ctx context.Context, tenant string, c Consistency) (Viewpoint, error) {
	if p := s.newest.Load(); p != nil && c.Level == Any && tenant == p.view.Tenant() {
		err := s.checkAge(ctx) // before the revision, which is then at least as new
		if err != nil || p.Revision() == s.node.Store().Revision() {
			now := *p
			now.Time = s.timeOf(p.view)
			return now, err
		}
	}
	v, err := s.view(ctx, tenant, c)
	if err != nil {
		return Viewpoint{service: s, tenant: tenant, level: c.Level}, err
	}
	g, _, err := s.graphOf(ctx, v)
	if err != nil {
		return Viewpoint{service: s, tenant: tenant, level: c.Level}, err
	}
	return Viewpoint{service: s, view: v, graph: g, tenant: tenant, level: c.Level, Token: s.token(v), Time: s.timeOf(v)}, nil
}

// taskOr returns the shared task, or own if there is none.
func (p *Viewpoint) taskOr(own *task) *task {
	if p.task != nil {
		return p.task
	}
	return own
}

// Revision returns the revision of the view.
func (p *Viewpoint) Revision() uint64 { return p.view.Revision() }

// Schema returns the schema in force, which callers must not change.
func (p *Viewpoint) Schema() *schema.Schema { return p.graph.Schema() }

// Validate returns the error of CheckWith if the schema does not allow the question or a contextual tuple.
func (p *Viewpoint) Validate(q *Question, contextual []tuple.Tuple) error {
	buffer := newQuestionBuffer(p)
	defer buffer.release(1)
	if _, err := p.graph.Resolve(p.view, buffer.put(0, p, q, contextual)); err != nil {
		return questionError(err)
	}
	return nil
}

// CheckWith answers a question like Service.Check. Contextual tuples apply to this
// question only.
func (p *Viewpoint) CheckWith(ctx context.Context, q *Question, contextual []tuple.Tuple) (Answer, error) {
	buffer := newQuestionBuffer(p)
	defer buffer.release(1)
	a, err := p.service.checker.Check(ctx, p.graph, p.view, buffer.put(0, p, q, contextual))
	spendReads(ctx, a.Reads)
	if err != nil {
		err = questionError(err)
		p.recordCheck(ctx, q, contextual, &a, err)
		return Answer{}, err
	}
	p.recordCheck(ctx, q, contextual, &a, nil)
	return a, nil
}

// CheckAll answers each question and stores the results in out, which has the same
// length. It is faster than separate calls of CheckWith and allocates nothing. The
// questions are scheduled as one; if that gets no slot, cheap ones are still
// answered.
func (p *Viewpoint) CheckAll(ctx context.Context, qs []Question, contextual []tuple.Tuple, out []BatchResult) {
	p.CheckEach(ctx, qs, func(int) []tuple.Tuple { return contextual }, out)
}

// CheckEach is CheckAll with other contextual tuples for each question, by its index.
func (p *Viewpoint) CheckEach(ctx context.Context, qs []Question, contextual func(int) []tuple.Tuple, out []BatchResult) {
	p.decideEach(ctx, qs, contextual, out)
	p.recordChecks(ctx, qs, contextual, out)
}

// decideEach is CheckEach, but records nothing.
func (p *Viewpoint) decideEach(ctx context.Context, qs []Question, contextual func(int) []tuple.Tuple, out []BatchResult) {
	if len(qs) == 0 {
		return
	}
	buffer := newQuestionBuffer(p)
	defer buffer.release(min(len(qs), checkBatchSize))
	CountChecks(ctx, len(qs))
	reads := 0
	for first := 0; len(qs) > 0; first += checkBatchSize {
		n := min(len(qs), checkBatchSize)
		buffer.subjects = buffer.subjects[:0]
		for i := range n {
			buffer.put(i, p, &qs[i], contextual(first+i))
		}
		p.service.checker.Batch(ctx, p.graph, p.view, buffer.questions[:n], buffer.results[:n])
		for i := range n {
			if out[i] = (BatchResult{Answer: buffer.results[i].Answer}); buffer.results[i].Err != nil {
				out[i].Err = questionError(buffer.results[i].Err)
			}
			reads += out[i].Reads
		}
		if qs, out = qs[n:], out[n:]; len(qs) > 0 {
			_ = buffer.task.Pause(ctx) // questions that pause later return the error
		}
	}
	spendReads(ctx, reads)
}

// Source returns the text of the schema in force.
func (p *Viewpoint) Source() string {
	text, _, _ := p.view.Record(store.SchemaRecord)
	return string(text)
}

// ExplainAll answers questions like CheckAll, without the cache. It calls use with each result and, unless
// that is an error, its explanation. Explanations show tuples, so the caller needs ScopeRead.
func (p *Viewpoint) ExplainAll(ctx context.Context, qs []Question, use func(i int, r BatchResult, root *Step)) error {
	if err := RightsOf(ctx).Require(ScopeRead, "the trace of a check"); err != nil {
		return err
	}
	CountChecks(ctx, len(qs))
	t := &task{scheduler: p.service.scheduler}
	defer t.release()
	for i, q := range qs {
		if err := t.Pause(ctx); err != nil {
			return p.FailChecks(ctx, qs[i:], nil, contextError(err))
		}
		e, err := p.graph.Explain(ctx, p.view, &graph.Question{
			Object: q.Object, Permission: q.Permission, Subjects: append([]tuple.Subject{q.Subject}, q.Implied...),
			Context: q.Context, Now: p.Time, Limits: p.service.opts.Limits, Scheduler: t,
		})
		spendReads(ctx, e.TotalReads)
		if err != nil {
			use(i, BatchResult{Err: p.FailCheck(ctx, &q, nil, questionError(err))}, nil)
			continue
		}
		a := Answer{Decision: e.Decision, Missing: e.Missing, Steps: e.Steps, Reads: e.Reads, Since: e.Since, Until: e.Until}
		p.recordCheck(ctx, &q, nil, &a, nil)
		use(i, BatchResult{Answer: a}, e.Root)
	}
	return nil
}
