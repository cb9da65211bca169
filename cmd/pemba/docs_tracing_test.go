package main

import (
	"context"
	"strings"
	"sync"
	"testing"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/baggage"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/internal/telemetry/recorded"
	"github.com/pemba-authz/pemba/server"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/tuple"
)

func traceHeaders(ctx context.Context) map[string]string {
	headers := propagation.MapCarrier{}
	if trace.SpanContextFromContext(ctx).IsSampled() {
		otel.GetTextMapPropagator().Inject(ctx, headers)
	}
	return headers
}

func TestDocs_TracingRecipesAreTested(t *testing.T) {
	for _, c := range []struct{ page, language, test string }{
		{"../../docs/guides/clients.md", "go", "docs_tracing_test.go"},
		{"../../sdk/typescript/README.md", "ts", "../../test/suites/clients/testdata/typescript/tracing.cjs"},
	} {
		_, recipe, found := strings.Cut(strings.Join(blocks(t, c.page, c.language), "\n"), " traceHeaders(")
		recipe, _, _ = strings.Cut(recipe, "\n}")
		if !found || !strings.Contains(harness.ReadFile(t, c.test), recipe) {
			t.Errorf("%s: traceHeaders is missing or differs from the one in %s", c.page, c.test)
		}
	}
}

func TestTracingRecipe_MergesUnsampledChecks(t *testing.T) {
	otel.SetTextMapPropagator(propagation.NewCompositeTextMapPropagator(propagation.TraceContext{}, propagation.Baggage{}))
	_, spans := recorded.New(1)
	node := harness.Must(server.Open(t.Context(), server.Config{
		DataDir: t.TempDir(), Load: "../../examples/docs.yaml", Telemetry: server.TelemetryConfig{TracerProvider: spans.Provider},
	}))
	defer node.Close()
	c := harness.Must(client.Dial(client.Config{Addrs: []string{node.Addr()}, Headers: traceHeaders}))
	defer c.Close()

	ctx := baggage.ContextWithBaggage(harness.Context(t), harness.Must(baggage.Parse("a=b")))
	caller := trace.NewSpanContext(trace.SpanContextConfig{TraceID: trace.TraceID{1}, SpanID: trace.SpanID{1}})
	check := func(flags trace.TraceFlags) {
		query := client.Check{Object: tuple.Object{Type: "document", ID: "welcome"}, Permission: "view", Subject: tuple.Subject{Type: "user", ID: "ben"}}
		if _, err := c.Check(trace.ContextWithSpanContext(ctx, caller.WithTraceFlags(flags)), query); err != nil {
			t.Error(err)
		}
	}
	harness.Eventually(t, "unsampled checks arrive as a batch", func() bool {
		var callers sync.WaitGroup
		for range 64 {
			callers.Go(func() { check(0) })
		}
		callers.Wait()
		return spans.Attribute("pemba.v1.PermissionService/BatchCheck", "pemba.checks") != ""
	})
	check(trace.FlagsSampled)
	if got := spans.Below(caller.SpanID().String()); len(got) != 1 {
		t.Errorf("got %v below the caller's span, want the sampled check", got)
	}
}
