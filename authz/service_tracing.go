package authz

import (
	"context"
	"errors"
	"time"

	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/store"
)

// A StartSpan starts a tracing span for a part of a request, such as "propose". It
// returns the context for that part and a function that ends the span.
type StartSpan func(ctx context.Context, name string) (context.Context, func())

// startSpan calls Options.StartSpan, or does nothing if that is not set.
func (s *Service) startSpan(ctx context.Context, name string) (context.Context, func()) {
	if s.opts.StartSpan == nil {
		return ctx, func() {}
	}
	return s.opts.StartSpan(ctx, name)
}

// A QuerySummary describes a check or a list without any object or subject ID. Its names come from the request, so
// they may be invalid and of any length.
type QuerySummary struct {
	Tenant, Type, Permission string
	// Result is a decision, "list" or "error".
	Result string
	Reads  int
	// Listed is the number of results of a list.
	Listed int
}

// A QueryObserver is told about each query of one request. It must be safe for concurrent use.
type QueryObserver interface{ ObserveQuery(QuerySummary) }

// ObserverKey is the context key of a request's QueryObserver.
type ObserverKey struct{}

// observerOf returns the observer of the request in ctx, or nil if it has none.
func observerOf(ctx context.Context) QueryObserver {
	observer, _ := ctx.Value(ObserverKey{}).(QueryObserver)
	return observer
}

// observeChecks passes the checks of a batch to the request's observer.
func (ev *Evaluator) observeChecks(ctx context.Context, qs []Query, results []BatchItemResult) {
	if observer := observerOf(ctx); observer != nil {
		for i := range qs {
			observer.ObserveQuery(summarize(ev.tenant, &qs[i], &results[i].Result, results[i].Err))
		}
	}
}

// ObserveCheck passes a client's check, which the caller has evaluated in its own terms, to the request's observer.
func (rt *ReservedTenant) ObserveCheck(ctx context.Context, q *Query, r *Result, err error) {
	if observer := observerOf(ctx); observer != nil {
		observer.ObserveQuery(summarize(rt.tenant.name.stored, q, r, err))
	}
}

func summarize(tenant string, q *Query, r *Result, err error) QuerySummary {
	return QuerySummary{Tenant: tenant, Type: q.Object.Type, Permission: q.Permission, Result: checkOutcome(r.Decision, err).String(), Reads: r.Reads}
}

type maxWaitKey struct{}

// WithMaxWait returns a context in which each wait for the cluster takes at most d. It is for
// streams, which have no deadline as a whole.
func WithMaxWait(ctx context.Context, d time.Duration) context.Context {
	return context.WithValue(ctx, maxWaitKey{}, d)
}

// limitWait returns the context for one wait, with the timeout that WithMaxWait has set, if any.
func limitWait(ctx context.Context) (context.Context, context.CancelFunc) {
	if d, ok := ctx.Value(maxWaitKey{}).(time.Duration); ok {
		return context.WithTimeout(ctx, d)
	}
	return ctx, func() {}
}

// replicateOnce proposes c within a tracing span. It does not retry after an unknown outcome.
func (l *openLog) replicateOnce(ctx context.Context, c store.Command) (store.Outcome, error) {
	if err := l.checkNotRecovered(); err != nil {
		return store.Outcome{}, err
	}

	if c.Kind == store.KindCreateTenant && !c.IsExempt {
		end, err := l.beginCreation(ctx, c.Owner().Name)
		if err != nil {
			return store.Outcome{}, err
		}
		defer end()
	}
	if err := l.addQuota(ctx, &c); err != nil {
		return store.Outcome{}, err
	}

	ctx, cancel := limitWait(ctx)
	defer cancel()
	ctx, done := l.service.startSpan(ctx, "propose")
	c.CorrelationID = l.service.correlationID(ctx)

	out, err := l.full().Propose(ctx, c)
	if errors.Is(err, commitlog.ErrStoreFull) && c.RequestID != "" && c.OnlyRevokes() {
		// A revocation must not fail just because there is no memory for its request ID. Evict the
		// tenant's oldest request ID instead.
		c.ForgetsRequests = true
		out, err = l.full().Propose(ctx, c)
	}
	done()
	return out, err
}

// readIndex waits until the store has applied everything that was committed before
// the call.
func (l *openLog) readIndex(ctx context.Context) error {
	ctx, cancel := limitWait(ctx)
	defer cancel()
	ctx, done := l.service.startSpan(ctx, "read index")
	defer done()
	rev, err := l.full().ReadIndex(ctx)
	if err != nil {
		return err
	}
	return l.Wait(ctx, rev)
}

// awaitRevision waits until the store has applied rev. It fails immediately if the
// cluster has not committed rev.
func (l *openLog) awaitRevision(ctx context.Context, rev uint64) error {
	ctx, cancel := limitWait(ctx)
	defer cancel()
	ctx, done := l.service.startSpan(ctx, "wait for revision")
	defer done()
	// A replica cannot ask whether rev is committed. It relies on a short timeout instead.
	if log, isLog := l.Source.(commitlog.Log); isLog {
		if err := log.CheckAhead(ctx, rev); err != nil {
			return err
		}
	}
	return l.Wait(ctx, rev)
}
