package telemetry

import (
	"context"
	"testing"

	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"google.golang.org/grpc/metadata"

	"github.com/pemba-authz/pemba/test/allocations"
)

// record returns a tracer and its recorded spans.
func record(ratio float64) (*Tracer, *tracetest.SpanRecorder) {
	recorder := tracetest.NewSpanRecorder()
	sampler := sdktrace.ParentBased(sdktrace.TraceIDRatioBased(ratio))
	return NewTracer(sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(recorder), sdktrace.WithSampler(sampler))), recorder
}

func incoming(traceparent string) context.Context {
	return metadata.NewIncomingContext(context.Background(), metadata.Pairs("traceparent", traceparent))
}

const trace1 = "4bf92f3577b34da6a3ce929d0e0e4736"

func TestTracer_FollowsTheCaller(t *testing.T) {
	tracer, recorder := record(0)
	ctx, span := tracer.Request(incoming("00-"+trace1+"-00f067aa0ba902b7-01"), "s/M")
	_, end := StartChild(ctx, "part")
	end()
	span.End()
	ended := recorder.Ended()
	if len(ended) != 2 {
		t.Fatalf("got %d spans, want 2", len(ended))
	}
	child, parent := ended[0], ended[1]
	if parent.Name() != "s/M" || parent.SpanContext().TraceID().String() != trace1 || parent.Parent().SpanID().String() != "00f067aa0ba902b7" {
		t.Errorf("the request's span is %s of trace %s below %s", parent.Name(), parent.SpanContext().TraceID(), parent.Parent().SpanID())
	}
	if child.Name() != "part" || child.Parent().SpanID() != parent.SpanContext().SpanID() {
		t.Errorf("the part's span is %s below %s, %v", child.Name(), child.Parent().SpanID(), child.Status())
	}
}

func TestTracer_FollowsTheCallersDecisionNotToTrace(t *testing.T) {
	tracer, recorder := record(1)
	ctx, span := tracer.Request(incoming("00-"+trace1+"-00f067aa0ba902b7-00"), "s/M")
	_, end := StartChild(ctx, "part")
	end()
	span.End()
	if n := len(recorder.Started()); n != 0 {
		t.Errorf("got %d spans, want none", n)
	}
}

func TestTracer_UnsampledRequestHasNoTraceID(t *testing.T) {
	tracer, _ := record(0)
	if ctx, _ := tracer.Request(incoming("nonsense"), "s/M"); TraceID(ctx) != "" {
		t.Errorf("got the trace ID %s, want none", TraceID(ctx))
	}
}

func TestTracer_AllocatesNothingIfOff(t *testing.T) {
	var off *Tracer
	ctx := incoming("00-" + trace1 + "-00f067aa0ba902b7-01")
	n := allocations.PerRun(1000, 0, func() {
		ctx, span := off.Request(ctx, "s/M")
		_, end := StartChild(ctx, "part")
		end()
		span.End()
	})
	if n != 0 {
		t.Errorf("a request allocates %v times, want 0", n)
	}
}
