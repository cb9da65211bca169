package authz

import (
	"cmp"
	"context"
	"sync/atomic"

	"github.com/pemba-authz/pemba/audit/decisionlog"
	"github.com/pemba-authz/pemba/internal/system/stripe"
	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/tuple"
)

// checkCounts counts checks by outcome. The counters are striped over several cache lines to avoid contention
// between CPUs.
type checkCounts [8]struct {
	// n is indexed by decisionlog.Outcome. It has no element for Listed, which is never the outcome of a
	// check.
	n [decisionlog.Listed]atomic.Uint64
	_ [96]byte
}

func (c *checkCounts) add(o decisionlog.Outcome, n int) {
	if n > 0 {
		c[stripe.Index(uint32(len(c)))].n[o].Add(uint64(n))
	}
}

// Checks returns the number of checks so far, by outcome. Each key is either the name of a decision or
// "error".
func (s *Service) Checks() map[string]uint64 {
	sums := map[string]uint64{}
	for i := range s.checks {
		for o := range decisionlog.Listed {
			sums[o.String()] += s.checks[i].n[o].Load()
		}
	}
	return sums
}

// outcomes maps each Decision to its outcome in the decision log.
var outcomes = [...]decisionlog.Outcome{Denied: decisionlog.Denied, Conditional: decisionlog.Conditional, Allowed: decisionlog.Allowed}

// modeNames maps each ConsistencyMode to its name in the decision log.
var modeNames = [...]string{Any: "any", AtLeast: "at_least", Exactly: "exactly", Latest: "latest", AfterForeign: "latest", LatestOrAny: "latest_or_any"}

// checkOutcome returns the decision log's outcome for a check that returned d and err.
func checkOutcome(d Decision, err error) decisionlog.Outcome {
	if err != nil {
		return decisionlog.Failed
	}
	return outcomes[d]
}

// A recording selects which of a tenant's queries are counted in the metrics and written to the decision log.
type recording uint8

const (
	recordAll recording = iota
	// recordSuccesses skips failed queries. Replicas with a decision log use it, because they forward failed
	// queries to the cluster, which records them.
	recordSuccesses
	// recordNothing is for replicas without a decision log, and for reserved tenants, whose queries are
	// internal.
	recordNothing
)

func (r recording) includes(hasFailed bool) bool {
	return r == recordAll || (r == recordSuccesses && !hasFailed)
}

// recordCheck counts and logs one check.
func (ev *Evaluator) recordCheck(ctx context.Context, q *Query, contextual []tuple.Tuple, r *Result, err error) {
	s := ev.service
	o := checkOutcome(r.Decision, err)
	if !ev.recording.includes(err != nil) {
		return
	}
	s.checks.add(o, 1)
	if observer := observerOf(ctx); observer != nil {
		observer.ObserveQuery(summarize(ev.tenant, q, r, err))
	}
	if s.opts.DecisionLog.Samples(o) {
		lines := ev.beginLines(ctx)
		addCheck(lines, q, contextual, r, err)
		lines.End()
	}
}

// recordChecks counts and logs the checks of a batch.
func (ev *Evaluator) recordChecks(ctx context.Context, batch *BatchRequest, results []BatchItemResult) {
	qs := batch.Queries
	var counts [decisionlog.Listed]int
	for i := range qs {
		counts[checkOutcome(results[i].Decision, results[i].Err)]++
	}

	s := ev.service
	if !ev.recording.includes(counts[decisionlog.Failed] > 0) {
		return
	}
	ev.observeChecks(ctx, qs, results)
	for o, n := range counts {
		s.checks.add(decisionlog.Outcome(o), n)
	}

	var lines *decisionlog.Batch
	for i := 0; i < len(qs) && s.opts.DecisionLog != nil; i++ {
		if r := &results[i]; s.opts.DecisionLog.Samples(checkOutcome(r.Decision, r.Err)) {
			if lines == nil {
				lines = ev.beginLines(ctx)
			}
			addCheck(lines, &qs[i], batch.contextualOf(i), &r.Result, r.Err)
		}
	}
	if lines != nil {
		lines.End()
	}
}

// recordFailures counts and logs each of r.Queries[first:] as having failed with err.
func (ev *Evaluator) recordFailures(ctx context.Context, r *BatchRequest, first int, err error) {
	for i := first; i < len(r.Queries); i++ {
		ev.recordCheck(ctx, &r.Queries[i], r.contextualOf(i), &Result{}, err)
	}
}

// recordList logs a finished list query, and passes it to the request's observer. e must already hold the query,
// the result count and the read count. err is the query's error, or nil.
func (ev *Evaluator) recordList(ctx context.Context, e *decisionlog.Entry, err error) {
	ev.logList(ctx, e, err)
	if observer := observerOf(ctx); observer != nil && ev.recording != recordNothing {
		observer.ObserveQuery(QuerySummary{
			Tenant:     ev.tenant,
			Type:       cmp.Or(e.Object.Type, e.Type),
			Permission: e.Permission,
			Result:     e.Outcome.String(),
			Reads:      e.Reads,
			Listed:     e.Count,
		})
	}
}

// logList sets the outcome of e, and writes e to the decision log.
func (ev *Evaluator) logList(ctx context.Context, e *decisionlog.Entry, err error) {
	e.Outcome = decisionlog.Listed
	if err != nil {
		e.Outcome = decisionlog.Failed
		e.Error = string(contextError(err).Reason)
	}
	if ev.recording.includes(err != nil) && ev.service.opts.DecisionLog.Samples(e.Outcome) {
		e.Subject = loggedSubject(e.Subject)
		lines := ev.beginLines(ctx)
		lines.Add(e)
		lines.End()
	}
}

// A ReservedQuery describes a check on a reserved tenant for the decision log. Packages that implement their
// own checks, such as iam, use it to log a check in their own terms rather than as tuples.
type ReservedQuery struct {
	Path       []string // the resource, then its ancestors
	Permission string
	Subject    tuple.Subject
}

// RecordCheck counts and logs a client's check, which the caller has already evaluated. If the check failed
// before a view was chosen, v must point to the zero value. The describe callback runs only if the check is
// logged.
func (rt *ReservedTenant) RecordCheck(
	ctx context.Context, v *ReservedView, mode ConsistencyMode, isAllowed bool, err error, describe func() ReservedQuery,
) {
	o := checkOutcome(Denied, err)
	if isAllowed && err == nil {
		o = decisionlog.Allowed
	}
	rt.tenant.service.checks.add(o, 1)
	if !rt.tenant.service.opts.DecisionLog.Samples(o) {
		return
	}

	q := describe()
	e := decisionlog.Entry{Path: q.Path, Permission: q.Permission, Subject: q.Subject, Outcome: o}
	if err != nil {
		e.Error = string(contextError(err).Reason)
	}

	ev := Evaluator{service: rt.tenant.service, tenant: rt.tenant.name.stored, mode: mode, Token: v.Token, Time: v.Time}
	lines := ev.beginLines(ctx)
	lines.Add(&e)
	lines.End()
}

// beginLines starts a batch of decision log lines for one request. The caller must call End on the batch.
func (ev *Evaluator) beginLines(ctx context.Context) *decisionlog.Batch {
	o := &ev.service.opts
	r := decisionlog.Request{Time: ev.Time, Tenant: ev.tenant, Token: ev.Token, Consistency: modeNames[ev.mode]}
	if ev.Token == "" {
		// The request failed before it had a view.
		r.Time = ev.service.now()
	} else if ev.Model != "" && ev.Model != NewestModelAt(ev.view) {
		// The log names the model only if it is not the newest one.
		r.Model = ev.Model
	}
	if o.Origin != nil {
		r.Caller, r.TraceID = o.Origin(ctx)
	}
	r.CorrelationID = ev.service.correlationID(ctx)
	r.Owner = work.Of(ctx).Owner()
	return o.DecisionLog.Begin(&r)
}

// addCheck adds the line for one check to lines.
func addCheck(lines *decisionlog.Batch, q *Query, contextual []tuple.Tuple, r *Result, err error) {
	e := decisionlog.Entry{
		Object:     q.Object,
		Permission: q.Permission,
		Subject:    loggedSubject(q.Subject),
		Context:    q.Context,
		Contextual: contextual,
		Outcome:    checkOutcome(r.Decision, err),
		Missing:    r.Missing,
		Reads:      r.Reads,
	}
	if err != nil {
		e.Error = string(contextError(err).Reason)
	}
	lines.Add(&e)
}

// loggedSubject returns s as the client sent it, by turning UnnamedID back into the wildcard.
func loggedSubject(s tuple.Subject) tuple.Subject {
	if s.ID == UnnamedID {
		s.ID = tuple.Wildcard
	}
	return s
}
