package otlp

import (
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"

	"go.opentelemetry.io/otel/trace"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/pemba-authz/pemba/test/harness"
)

// start calls Start with only the given variables, which have the form NAME=VALUE and omit the prefix OTEL_.
func start(t *testing.T, variables ...string) (_ trace.TracerProvider, stop func(), log *harness.Buffer) {
	for _, inherited := range os.Environ() {
		if name, _, _ := strings.Cut(inherited, "="); strings.HasPrefix(name, "OTEL_") {
			t.Setenv(name, "")
		}
	}
	for _, v := range variables {
		name, value, _ := strings.Cut(v, "=")
		t.Setenv("OTEL_"+name, value)
	}
	log = new(harness.Buffer)
	provider, stop := Start(slog.New(slog.NewTextHandler(log, nil)), "v1.2.3", "node-7")
	t.Cleanup(stop)
	return provider, stop, log
}

// export sends one span, and returns the log.
func export(t *testing.T, variables ...string) *harness.Buffer {
	provider, stop, log := start(t, append(variables, "TRACES_SAMPLER=always_on")...)
	if provider == nil {
		t.Fatalf("tracing is off: %s", log)
	}
	_, span := provider.Tracer("test").Start(t.Context(), "the-span")
	span.End()
	stop()
	return log
}

const deadEndpoint = "EXPORTER_OTLP_ENDPOINT=http://127.0.0.1:1"

func TestStart_ExportsOverBothProtocols(t *testing.T) {
	var overHTTP, overGRPC harness.Buffer
	web := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		fmt.Fprintln(&overHTTP, r.Header, string(harness.Must(io.ReadAll(r.Body))))
	}))
	defer web.Close()
	rpc := grpc.NewServer(grpc.UnknownServiceHandler(func(_ any, stream grpc.ServerStream) error {
		var m emptypb.Empty // keeps the whole request as unknown fields
		if err := stream.RecvMsg(&m); err != nil {
			return err
		}
		headers, _ := metadata.FromIncomingContext(stream.Context())
		fmt.Fprintln(&overGRPC, headers.Get("key"), string(m.ProtoReflect().GetUnknown()))
		return stream.SendMsg(&emptypb.Empty{})
	}))
	defer rpc.Stop()
	listener := harness.Listen(t)
	go func() { _ = rpc.Serve(listener) }()
	for received, variables := range map[*harness.Buffer][]string{
		&overHTTP: {"EXPORTER_OTLP_ENDPOINT=" + web.URL},
		&overGRPC: {deadEndpoint, "EXPORTER_OTLP_TRACES_ENDPOINT=http://" + listener.Addr().String(), "EXPORTER_OTLP_PROTOCOL=grpc"},
	} {
		log := export(t, append(variables, "SERVICE_NAME=the-service", "RESOURCE_ATTRIBUTES=pod=the-pod", "EXPORTER_OTLP_HEADERS=key=the-key")...)
		for _, want := range []string{"the-span", "the-service", "the-pod", "the-key", "v1.2.3", "node-7"} {
			if !received.Contains(want) {
				t.Errorf("%s: got %q, want %q; the log is %s", variables, received, want, log)
			}
		}
	}
}

func TestStart_StaysOffSilently(t *testing.T) {
	for _, v := range []string{"EXPORTER_OTLP_ENDPOINT=", "TRACES_EXPORTER=none", "SDK_DISABLED=TRUE"} {
		if provider, _, log := start(t, deadEndpoint, v); provider != nil || log.String() != "" {
			t.Errorf("%s: got the provider %v and the log %q, want neither", v, provider, log)
		}
	}
}

func TestStart_InvalidValueTurnsTracingOff(t *testing.T) {
	for _, v := range []string{
		"TRACES_SAMPLER=traceidration", "TRACES_SAMPLER_ARG=1%", "TRACES_SAMPLER_ARG=2", "TRACES_SAMPLER_ARG=NaN",
		"TRACES_EXPORTER=zipkin", "SDK_DISABLED=yes", "RESOURCE_ATTRIBUTES=secret", "BSP_MAX_QUEUE_SIZE=-1", "BSP_MAX_EXPORT_BATCH_SIZE=-1",
		"EXPORTER_OTLP_PROTOCOL=udp", "EXPORTER_OTLP_COMPRESSION=zip", "EXPORTER_OTLP_TIMEOUT=1s",
		"EXPORTER_OTLP_HEADERS=Authorization: secret", "EXPORTER_OTLP_HEADERS=key=secret%", "EXPORTER_OTLP_TRACES_HEADERS=Basic secret==",
		"EXPORTER_OTLP_ENDPOINT=user:secret@host:4317", "EXPORTER_OTLP_ENDPOINT=http://user:secret%@host", "EXPORTER_OTLP_ENDPOINT=http://user:1/secret@host",
		"EXPORTER_OTLP_CERTIFICATE=missing.crt", "EXPORTER_OTLP_CLIENT_KEY=secret",
	} {
		for _, protocol := range []string{protocolGRPC, protocolHTTP} {
			provider, _, log := start(t, deadEndpoint, "EXPORTER_OTLP_PROTOCOL="+protocol, "TRACES_SAMPLER=traceidratio", v)
			if provider != nil || !log.Contains("level=WARN") || log.Contains("secret") {
				t.Errorf("%s over %s: got the provider %v and the log %q, want only a warning without the secret", v, protocol, provider, log)
			}
		}
	}
}

func TestStart_ExportErrorsHoldNoSecrets(t *testing.T) {
	web := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		http.Error(w, "invalid: "+strings.ReplaceAll(r.Header.Get("Authorization"), "=", `\u003d`), http.StatusUnauthorized)
	}))
	defer web.Close()
	log := export(t, "EXPORTER_OTLP_ENDPOINT=http://user:password@"+web.Listener.Addr().String(), "EXPORTER_OTLP_HEADERS=authorization=Bearer%20secret==")
	if !log.Contains("401 Unauthorized") || log.Contains("secret") || log.Contains("password") {
		t.Errorf("got %q, want the status and no secret", log)
	}
}

func TestStart_Samples(t *testing.T) {
	sampled := trace.NewSpanContext(trace.SpanContextConfig{TraceID: trace.TraceID{1}, SpanID: trace.SpanID{1}, TraceFlags: trace.FlagsSampled})
	const requests = 100_000
	for _, c := range []struct {
		sampler   string
		caller    trace.SpanContext
		low, high int
	}{
		{"", trace.SpanContext{}, 20, 200}, // The mean is 100, and the standard deviation is 10.
		{"", sampled, requests, requests},
		{"", sampled.WithTraceFlags(0), 0, 0},
		{"always_off", sampled, 0, 0},
	} {
		provider, _, _ := start(t, deadEndpoint, "TRACES_SAMPLER="+c.sampler)
		ctx, n := trace.ContextWithRemoteSpanContext(t.Context(), c.caller), 0
		for range requests {
			if _, span := provider.Tracer("test").Start(ctx, "request"); span.IsRecording() {
				n++
			}
		}
		if n < c.low || n > c.high {
			t.Errorf("%+v: got %d sampled requests", c, n)
		}
	}
}

func TestProtocol_DefaultsToGRPCOnItsPort(t *testing.T) {
	if _, _, log := start(t, "EXPORTER_OTLP_ENDPOINT=http://127.0.0.1:4317/"); !log.Contains("protocol=grpc") {
		t.Errorf("got %q, want protocol=grpc", log)
	}
}
