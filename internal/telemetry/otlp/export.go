// Package otlp exports spans to a collector, as configured by OpenTelemetry's standard environment variables.
// Only the binary uses it, because it replaces the SDK's global logger and error handler.
package otlp

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/go-logr/logr"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracegrpc"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
	"go.opentelemetry.io/otel/sdk/resource"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/trace"
)

const (
	// defaultRatio is the fraction of requests that are traced if neither the caller nor OTEL_TRACES_SAMPLER decides.
	defaultRatio = 0.001
	// flushTimeout limits how long an unresponsive collector can delay a shutdown.
	flushTimeout = 3 * time.Second
)

// Start returns a provider that exports spans in the background, and a function that flushes and stops it. If the
// collector does not keep up, spans are dropped, so requests never wait.
//
// The provider is nil if tracing is off. An invalid setting logs a warning and turns tracing off. An empty nodeID
// defaults to the host name and the process ID.
func Start(log *slog.Logger, version, nodeID string) (_ trace.TracerProvider, stop func()) {
	if !isEnabled() {
		return nil, func() {}
	}
	provider, err := newProvider(version, nodeID)
	if err != nil {
		log.Warn("tracing is off because an OTEL_* environment variable is invalid; correct it and restart the node", "err", err)
		return nil, func() {}
	}
	// An error may quote the collector's response, which may quote our headers.
	redactor := headerRedactor()
	var loggedAt atomic.Int64
	onSDKError(func(err error) {
		// If the collector is down, every batch fails. Log at most one error per second.
		if now := time.Now().Unix(); loggedAt.Swap(now) != now {
			log.Warn("failed to export traces", "err", redactor.Replace(err.Error()))
		}
	})
	log.Info("exporting traces", "protocol", protocol())
	return provider, func() {
		ctx, cancel := context.WithTimeout(context.Background(), flushTimeout)
		defer cancel()
		if err := provider.Shutdown(ctx); err != nil {
			otel.Handle(err)
		}
	}
}

func newProvider(version, nodeID string) (*sdktrace.TracerProvider, error) {
	if err := checkVariables(); err != nil {
		return nil, err
	}

	// The SDK only reports an invalid value, and continues with a default. For the sampler, that traces everything.
	var invalid atomic.Pointer[error]
	onSDKError(func(err error) { invalid.CompareAndSwap(nil, &err) })

	ctx := context.Background()
	host, _ := os.Hostname() // The process ID is enough if this fails.
	node, err := resource.New(ctx, resource.WithTelemetrySDK(), resource.WithAttributes(
		attribute.String("service.name", "pemba"),
		attribute.String("service.version", version),
		attribute.String("service.instance.id", cmp.Or(nodeID, fmt.Sprintf("%s-%d", host, os.Getpid()))),
	), resource.WithFromEnv())
	if err != nil {
		return nil, errors.New("OTEL_RESOURCE_ATTRIBUTES must be a comma-separated list of KEY=VALUE pairs")
	}

	var exporter *otlptrace.Exporter
	if protocol() == protocolGRPC {
		exporter, err = otlptracegrpc.New(ctx)
	} else {
		exporter, err = otlptracehttp.New(ctx)
	}
	if err != nil {
		return nil, fmt.Errorf("create the exporter: %w", err)
	}

	options := []sdktrace.TracerProviderOption{sdktrace.WithBatcher(exporter), sdktrace.WithResource(node)}
	if variable("OTEL_TRACES_SAMPLER") == "" {
		options = append(options, sdktrace.WithSampler(sdktrace.ParentBased(sdktrace.TraceIDRatioBased(defaultRatio))))
	}
	provider := sdktrace.NewTracerProvider(options...)
	if err := invalid.Load(); err != nil {
		return nil, errors.Join(*err, provider.Shutdown(ctx))
	}
	return provider, nil
}

// onSDKError sends the errors of the SDK to report. The SDK has two global destinations for them.
func onSDKError(report func(error)) {
	otel.SetErrorHandler(otel.ErrorHandlerFunc(report))
	otel.SetLogger(logr.New(errorSink(report)))
}

// An errorSink is a logr.LogSink that reports only the constant message of each error, such as "parse headers". It
// drops the details, because they quote malformed headers and URLs.
type errorSink func(error)

func (report errorSink) Error(_ error, message string, _ ...any) {
	report(errors.New("the OpenTelemetry SDK failed to " + strings.TrimPrefix(message, "failed to ")))
}

func (errorSink) Init(logr.RuntimeInfo)                 {}
func (errorSink) Enabled(int) bool                      { return false }
func (errorSink) Info(int, string, ...any)              {}
func (report errorSink) WithValues(...any) logr.LogSink { return report }
func (report errorSink) WithName(string) logr.LogSink   { return report }
