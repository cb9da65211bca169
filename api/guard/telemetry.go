package guard

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/pemba-authz/pemba/api/guard/excerpt"
	"github.com/pemba-authz/pemba/audit"
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/internal/telemetry"
	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// An Observation collects what the span and the slow-request log say about one request. It is nil if neither needs
// it, and can then still be ended. It is safe for concurrent use.
//
// The outer and the inner call of an HTTP request share one Observation, so that the request has a single span with
// both the HTTP status and the query. The last call to end reports it. That can be the inner one, if the client has
// disconnected.
type Observation struct {
	// An Observation is also the request's context, which saves an allocation.
	context.Context
	span  telemetry.Span
	begun time.Time

	// mu guards the fields below.
	mu sync.Mutex
	// calls counts the calls that have not ended.
	calls int
	// slowLog is nil if the request must not be logged, however long it takes.
	slowLog *slowLog
	tenant  string
	// costliest is the query with the most reads. The two counters cover all queries.
	costliest           authz.QuerySummary
	queries, totalReads int
	worked              time.Duration
	outcome             outcome
}

// An outcome describes how a call ended.
type outcome struct {
	// ctx is the context of the call's handler.
	ctx    context.Context
	method string
	code   codes.Code
	// reason is empty if only the code is known.
	reason apierr.Reason
	// isCanceled is true if the caller had stopped waiting.
	isCanceled bool
}

// Value implements context.Context.
func (o *Observation) Value(key any) any {
	if key == (authz.ObserverKey{}) {
		return o
	}
	return o.Context.Value(key)
}

// newObservation returns the Observation of a request, and the context that carries it.
func (s *Server) newObservation(ctx context.Context, span telemetry.Span) (context.Context, *Observation) {
	if !span.Traced() && s.slowLog == nil {
		return ctx, nil
	}
	o := &Observation{Context: ctx, span: span, begun: time.Now(), calls: 1}
	return o, o
}

// observe sets c.observation once admission has succeeded or failed, and returns the context for the handler.
func (c *call) observe(ctx context.Context, isAdmitted bool) context.Context {
	m := c.method
	switch {
	case c.protocol.isInner():
		c.observation = c.outer.observation
	case m.isBare:
	case isAdmitted && m.Kind == KindLongStream && m.isQuery():
		// Each check on the stream is observed separately.
	default:
		ctx, c.observation = c.server.newObservation(c.startSpan(ctx))
	}
	if o := c.observation; o != nil && !m.isBridge {
		o.mu.Lock()
		defer o.mu.Unlock()
		if c.protocol.isInner() {
			o.calls++
		}
		if c.pool != nil && m.Kind != KindLongStream {
			o.slowLog = c.server.slowLog
		}
	}
	return ctx
}

// ObserveItem starts to observe one request on a stream, and returns the context for it. The caller must call
// EndItem. The request gets a trace of its own, because a stream can outlive its caller's trace by days.
func (s *Server) ObserveItem(ctx context.Context, method, tenant string) (context.Context, *Observation) {
	ctx, o := s.newObservation(s.Tracer.Start(ctx, method))
	if o != nil {
		o.slowLog = s.slowLog
		o.tenant = tenant
		describeRPC(o.span, method)
	}
	return ctx, o
}

// EndItem reports a request that was passed to ObserveItem.
func (o *Observation) EndItem(method string, code codes.Code, reason apierr.Reason) {
	if o != nil {
		describeRPCStatus(o.span, code)
		o.end(outcome{ctx: o, method: method, code: code, reason: reason, isCanceled: isCanceled(o)}, false)
	}
}

// isCanceled reports whether the caller has canceled the request. The guard's own cancellations have other causes.
func isCanceled(ctx context.Context) bool { return errors.Is(context.Cause(ctx), context.Canceled) }

// ObserveQuery implements authz.QueryObserver.
func (o *Observation) ObserveQuery(q authz.QuerySummary) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.queries == 0 || q.Reads > o.costliest.Reads {
		o.costliest = q
	}
	o.queries++
	o.totalReads += q.Reads
}

// setTenant records the tenant that the request names, unless an earlier message has named one.
func (o *Observation) setTenant(tenant string) {
	if o != nil {
		o.mu.Lock()
		defer o.mu.Unlock()
		o.tenant = cmp.Or(o.tenant, tenant)
	}
}

// end records the outcome of one of the request's calls. After the last one, it ends the span and logs the request
// if it was slow.
func (o *Observation) end(out outcome, isBridge bool) {
	worked := work.Of(out.ctx).Worked()
	o.mu.Lock()
	defer o.mu.Unlock()
	o.worked += worked
	// The inner call knows more than the bridge, unless only the bridge has failed.
	if !isBridge || o.outcome.ctx == nil || (o.outcome.code == codes.OK && out.code != codes.OK) {
		o.outcome = out
	}
	o.calls--
	if o.calls > 0 {
		return
	}
	if o.span.Traced() {
		o.endSpanLocked()
	}
	if took := time.Since(o.begun); o.slowLog != nil && took >= o.slowLog.limit {
		o.logLocked(took)
	}
}

// fieldsLocked returns the fields that the span and the slow-request log have in common. They must never include
// object or subject IDs, caveat context, callers' names or error messages.
func (o *Observation) fieldsLocked() []slog.Attr {
	ctx := o.outcome.ctx
	q := &o.costliest
	var fields []slog.Attr
	addText := func(key, value string) {
		if value != "" {
			fields = append(fields, slog.String(key, value))
		}
	}
	addText("method", o.outcome.method)
	addText("tenant", safeName(cmp.Or(q.Tenant, o.tenant, audit.CallOf(ctx).Tenant)))
	if o.queries > 0 {
		addText("permission", safeName(q.Type)+"#"+safeName(q.Permission))
		addText("result", q.Result)
		fields = append(fields, slog.Int("reads", q.Reads))
	}
	if q.Listed > 0 {
		fields = append(fields, slog.Int("listed", q.Listed))
	}
	if o.queries > 1 {
		fields = append(fields, slog.Int("checks", o.queries), slog.Int("total_reads", o.totalReads))
	}
	addText("error_reason", string(o.outcome.reason))
	addText("correlation_id", CorrelationID(ctx))
	return fields
}

// safeName truncates a name from a request, which may be invalid. It also removes the ID from an object that was
// sent in place of a name. The result is a copy, so that a queued span does not keep the request in memory.
func safeName(name string) string {
	name, _, _ = strings.Cut(name, ":")
	return strings.Clone(excerpt.Truncate(name, excerpt.MaxQuoted))
}
