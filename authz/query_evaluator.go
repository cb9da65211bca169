package authz

import (
	"context"

	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/schema"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/tuple"
)

// An Evaluator evaluates any number of queries against one view of a tenant, all with the same schema and
// evaluation time. It is safe for concurrent use. It keeps its view in memory, so do not hold it for long.
type Evaluator struct {
	service *Service
	view    store.View
	graph   *graph.Graph
	// task, if set, schedules all queries together. Otherwise each query gets its own task.
	task *task
	// tenant, mode and recording are used for the decision log. They are copied from the Tenant, because a
	// pointer to it would make the Tenant escape to the heap on every check.
	tenant    string
	mode      ConsistencyMode
	recording recording
	// watermark is the time watermark that was read together with Time.
	watermark store.Watermark
	// gaps describes the tuples that the view may lack. Queries that depend on those tuples fail.
	gaps gaps

	// Model is the ID of the selected OpenFGA model. It is empty if the ModelSelector was the zero value.
	Model string
	// Token is the consistency token of the view.
	Token string
	// Time is the time at which expiries are evaluated, in Unix nanoseconds.
	Time int64
}

// A ModelSelector selects a model of an OpenFGA store. The zero value selects the tenant's current schema,
// and works for any tenant.
//
// A nonzero ModelSelector cannot be combined with a consistency token. If the node does not know the OpenFGA
// store or the model, it catches up with the leader before it reports an error.
type ModelSelector struct {
	// ID names the model. The default is the newest model.
	ID string

	// RequireOpenFGAStore treats the tenant as nonexistent unless it is an OpenFGA store. It is implied if ID
	// is set.
	RequireOpenFGAStore bool

	// OnSelect, if set, is called with the ID of the selected model before any query is evaluated, so the
	// caller learns the ID even if the query fails.
	OnSelect func(ctx context.Context, id string)
}

// Evaluator returns an Evaluator for a view of the tenant that satisfies c. Errors have type *Error.
// To evaluate checks, call Check or BatchCheck instead.
func (tn *Tenant) Evaluator(ctx context.Context, m ModelSelector, c Consistency) (Evaluator, error) {
	var ev Evaluator
	if err := ev.open(ctx, tn, m, c); err != nil {
		return Evaluator{}, err
	}
	return ev, nil
}

// open initializes ev, which must be the zero value, by choosing its view, schema and evaluation time. Even
// if open fails, ev can be used to record that failure in the decision log.
func (ev *Evaluator) open(ctx context.Context, tn *Tenant, m ModelSelector, c Consistency) error {
	ev.service = tn.service
	ev.tenant = tn.name.shown
	ev.recording = tn.recording
	ev.mode = c.Mode
	if m.RequireOpenFGAStore || m.ID != "" {
		return ev.openModel(ctx, tn, m)
	}

	// Fast path: a Reader prepares its newest view in advance, so most of its queries can skip the lookups
	// below.
	if newest := tn.service.newest.Load(); newest != nil && c.Mode == Any {
		// Check the age before reading the revision, so that the view is at least as fresh as the age that
		// was checked.
		if err := tn.checkAge(ctx); err != nil {
			return err
		}
		if newest.Revision() == tn.log.Store().Revision() {
			return ev.use(ctx, tn, newest.view, newest.graph, newest.Token)
		}
	}

	v, err := tn.view(ctx, c)
	if err != nil {
		return err
	}
	g, _, err := tn.graphOf(ctx, v)
	if err != nil {
		return err
	}
	return ev.use(ctx, tn, v, g, tn.log.token(v))
}

// use points ev at the view v and the compiled schema g, and sets its evaluation time to now.
func (ev *Evaluator) use(ctx context.Context, tn *Tenant, v store.View, g *graph.Graph, token string) error {
	now, err := tn.log.readClock(ctx)
	if err != nil {
		return err
	}
	ev.view = v
	ev.graph = g
	ev.Token = token
	ev.Time = now.Time()
	ev.watermark = now.Watermark
	ev.gaps = tn.gaps(v, ev.mode)
	return nil
}

// taskOr returns ev.task, or fallback if that is nil.
func (ev *Evaluator) taskOr(fallback *task) *task {
	if ev.task != nil {
		return ev.task
	}
	return fallback
}

// Revision returns the revision of the view.
func (ev *Evaluator) Revision() uint64 { return ev.view.Revision() }

// Schema returns the schema that ev uses. Callers must not modify it.
func (ev *Evaluator) Schema() *schema.Schema { return ev.graph.Schema() }

// Validate checks the query and the contextual tuples against the schema, without evaluating the query. It
// returns the same validation errors as Tenant.Check.
func (ev *Evaluator) Validate(ctx context.Context, q *Query, contextual []tuple.Tuple) error {
	buffer := newQueryBuffer(ev)
	defer buffer.release(1)
	if _, err := ev.graph.Resolve(ctx, ev.view, buffer.put(0, ev, q, contextual)); err != nil {
		return queryError(err)
	}
	return nil
}

// check evaluates one check, and counts and logs the result.
func (ev *Evaluator) check(ctx context.Context, q *Query, contextual []tuple.Tuple) (Result, error) {
	if err := ev.gaps.requireUnaffected(ev.graph, q.Object.Type, q.Permission); err != nil {
		ev.recordCheck(ctx, q, contextual, &Result{}, err)
		return Result{}, err
	}
	buffer := newQueryBuffer(ev)
	defer buffer.release(1)
	a, err := ev.service.checker.Check(ctx, ev.graph, ev.view, buffer.put(0, ev, q, contextual))
	if err != nil {
		err = queryErrorFor(ctx, err)
		ev.recordCheck(ctx, q, contextual, &a, err)
		return Result{}, err
	}
	ev.recordCheck(ctx, q, contextual, &a, nil)
	return a, nil
}

// decideAll evaluates r.Queries and stores the results in out, which must have the same length. It does not
// record them in the metrics or the decision log.
func (ev *Evaluator) decideAll(ctx context.Context, r *BatchRequest, out []BatchItemResult) {
	qs := r.Queries
	if len(qs) == 0 {
		return
	}

	buffer := newQueryBuffer(ev)
	defer buffer.release(min(len(qs), checkBatchSize))
	CountChecks(ctx, len(qs))

	var shared *graph.SharedContextual
	if r.ContextualEach == nil && len(r.Contextual) > 0 {
		shared = ev.graph.ShareContextual(ctx, ev.view, buffer.put(0, ev, &qs[0], r.Contextual))
	}

	batch := ev.service.checker.OpenBatch(ctx, ev.graph, ev.view)
	defer batch.Close()
	for first := 0; len(qs) > 0; {
		n := min(len(qs), checkBatchSize)
		buffer.subjects = buffer.subjects[:0]
		for i := range n {
			buffer.put(i, ev, &qs[i], r.contextualOf(first+i)).Shared = shared
		}

		batch.Check(buffer.queries[:n], buffer.results[:n])
		for i := range n {
			out[i] = BatchItemResult{Result: buffer.results[i].Result}
			if buffer.results[i].Err != nil {
				out[i].Err = queryErrorFor(ctx, buffer.results[i].Err)
			}
			if err := ev.gaps.requireUnaffected(ev.graph, qs[i].Object.Type, qs[i].Permission); err != nil {
				out[i] = BatchItemResult{Err: err}
			}
		}

		first += n
		qs, out = qs[n:], out[n:]
		if len(qs) == 0 {
			return
		}
		if err := ev.taskOr(&buffer.task).yield(ctx); err != nil {
			for i := range out {
				out[i] = BatchItemResult{Err: err}
			}
			return
		}
	}
}

// trace evaluates one check without the cache, and also returns the tree of evaluation steps.
func (ev *Evaluator) trace(ctx context.Context, t *task, q *Query, contextual []tuple.Tuple) (Result, *Step, error) {
	if err := ev.gaps.requireUnaffected(ev.graph, q.Object.Type, q.Permission); err != nil {
		return Result{}, nil, err
	}
	e, err := ev.graph.Explain(ctx, ev.view, &graph.Query{
		Object:     q.Object,
		Permission: q.Permission,
		Subjects:   append([]tuple.Subject{q.Subject}, q.Implied...),
		Context:    q.Context,
		Contextual: contextual,
		Now:        ev.Time,
		Limits:     ev.service.opts.Limits,
		Scheduler:  t,
	})
	if err != nil {
		return Result{}, nil, queryErrorFor(ctx, err)
	}
	return Result{Decision: e.Decision, Missing: e.Missing, Steps: e.Steps, Reads: e.Reads, Since: e.Since, Until: e.Until}, e.Root, nil
}
