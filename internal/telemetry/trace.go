package telemetry

import (
	"context"
	"math"
	"math/rand/v2"

	"go.opentelemetry.io/otel/attribute"
	otelcodes "go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"
	"google.golang.org/grpc/metadata"
)

// A Tracer selects requests for tracing and starts their spans. A nil Tracer traces
// nothing. Safe for concurrent use.
type Tracer struct {
	tracer    trace.Tracer
	threshold uint64 // threshold for a random number: smaller ones are traced
}

// NewTracer returns a tracer that follows the caller's decision, and samples this
// ratio of the requests whose callers made none.
func NewTracer(provider trace.TracerProvider, ratio float64) *Tracer {
	threshold := uint64(math.MaxUint64)
	if ratio < 1 {
		threshold = uint64(max(ratio, 0) * (1 << 63) * 2)
	}
	return &Tracer{tracer: provider.Tracer("github.com/pemba-authz/pemba"), threshold: threshold}
}

// Request starts the span of a request that arrived with ctx over gRPC. Untraced
// requests allocate nothing, unless the caller sent a trace.
func (t *Tracer) Request(ctx context.Context, service, method string) (context.Context, Span) {
	if t == nil {
		return ctx, Span{}
	}
	if parent := metadata.ValueFromIncomingContext(ctx, "traceparent"); len(parent) > 0 {
		state := metadata.ValueFromIncomingContext(ctx, "tracestate")
		ctx = propagation.TraceContext{}.Extract(ctx, header{parent, state})
		if at := trace.SpanContextFromContext(ctx); at.IsValid() {
			if !at.IsSampled() {
				return ctx, Span{}
			}
			return t.begin(ctx, service, method)
		}
	}
	return t.Sample(ctx, service, method)
}

// Sample starts a new trace for a randomly selected request. ctx may belong to the
// stream of the request; its trace is ignored.
func (t *Tracer) Sample(ctx context.Context, service, method string) (context.Context, Span) {
	if t == nil || t.threshold == 0 || rand.Uint64() > t.threshold {
		return ctx, Span{}
	}
	return t.begin(ctx, service, method, trace.WithNewRoot())
}

func (t *Tracer) begin(ctx context.Context, service, method string, options ...trace.SpanStartOption) (context.Context, Span) {
	options = append(options, trace.WithSpanKind(trace.SpanKindServer), trace.WithAttributes(
		attribute.String("rpc.system", "grpc"), attribute.String("rpc.service", service), attribute.String("rpc.method", method)))
	ctx, span := t.tracer.Start(ctx, service+"/"+method, options...)
	return ctx, Span{span}
}

// Traces reports whether the request of ctx is traced.
func (t *Tracer) Traces(ctx context.Context) bool {
	return t != nil && trace.SpanFromContext(ctx).IsRecording()
}

// Part starts a child span, if the request of ctx is traced.
func (t *Tracer) Part(ctx context.Context, name string) (context.Context, Span) {
	if !t.Traces(ctx) {
		return ctx, Span{}
	}
	ctx, span := t.tracer.Start(ctx, name)
	return ctx, Span{span}
}

// TraceID returns the ID of the trace that the request of ctx belongs to, "" = none. That of the caller
// is found without a Tracer, too.
func TraceID(ctx context.Context) string {
	at := trace.SpanContextFromContext(ctx)
	if !at.IsValid() {
		if parent := metadata.ValueFromIncomingContext(ctx, "traceparent"); len(parent) > 0 {
			at = trace.SpanContextFromContext(propagation.TraceContext{}.Extract(ctx, header{parent: parent}))
		}
	}
	if !at.IsValid() {
		return ""
	}
	return at.TraceID().String()
}

// A Span is a traced request or a part of one. The zero value is an untraced one,
// whose methods do nothing.
type Span struct{ span trace.Span }

// Traced reports whether the span is recorded.
func (s Span) Traced() bool { return s.span != nil }

// Int sets an integer attribute.
func (s Span) Int(key string, value int64) {
	if s.span != nil {
		s.span.SetAttributes(attribute.Int64(key, value))
	}
}

// Text sets a text attribute. Traces must not contain users' data.
func (s Span) Text(key, value string) {
	if s.span != nil {
		s.span.SetAttributes(attribute.String(key, value))
	}
}

// Failed marks the span as failed. reason is a stable identifier, not a message that
// may contain users' data.
func (s Span) Failed(reason string) {
	if s.span != nil {
		s.span.SetStatus(otelcodes.Error, reason)
	}
}

// End ends the span.
func (s Span) End() {
	if s.span != nil {
		s.span.End()
	}
}

// header is the part of a request's metadata that identifies its trace.
type header struct{ parent, state []string }

func (h header) Get(key string) string {
	values := h.state
	if key == "traceparent" {
		values = h.parent
	}
	if len(values) == 0 {
		return ""
	}
	return values[0]
}

func (header) Set(string, string) {}

func (header) Keys() []string { return []string{"traceparent", "tracestate"} }
