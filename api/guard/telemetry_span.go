package guard

import (
	"cmp"
	"context"
	"log/slog"
	"net/http"
	"strings"

	rpccode "google.golang.org/genproto/googleapis/rpc/code"
	"google.golang.org/grpc/codes"

	"github.com/pemba-authz/pemba/internal/telemetry"
)

// Spans follow OpenTelemetry's semantic conventions for gRPC and HTTP servers. They omit url.path, url.query and
// the client's address, which may identify objects and users.

// startSpan starts the span of a request, if it is sampled. A caller can force sampling with a header, so only
// callers with valid credentials get a span, unless the server requires none.
func (c *call) startSpan(ctx context.Context) (context.Context, telemetry.Span) {
	s := c.server
	isTrusted := s.Authenticator == nil || c.isAuthenticated || c.pool == s.pools.clients
	if s.Tracer == nil || !isTrusted {
		return ctx, telemetry.Span{}
	}

	if c.protocol != protocolHTTP {
		ctx, span := s.Tracer.Request(ctx, c.method.Name)
		describeRPC(span, c.method.Name)
		return ctx, span
	}

	// A route's pattern may begin with an HTTP method.
	pattern := cmp.Or(c.method.Route, c.method.shortName)
	route := pattern[strings.IndexByte(pattern, ' ')+1:]
	verb, prefix := "_OTHER", "HTTP"
	switch m := c.http.request.Method; m {
	case http.MethodGet, http.MethodHead, http.MethodPost, http.MethodPut, http.MethodPatch, http.MethodDelete,
		http.MethodConnect, http.MethodOptions, http.MethodTrace:
		verb, prefix = m, m
	}

	ctx, span := s.Tracer.Request(ctx, prefix+" "+route)
	span.Text("http.request.method", verb)
	span.Text("http.route", route)
	if s.TLS != nil {
		span.Text("url.scheme", "https")
	} else {
		span.Text("url.scheme", "http")
	}
	return ctx, span
}

func describeRPC(span telemetry.Span, method string) {
	span.Text("rpc.system.name", "grpc")
	span.Text("rpc.method", method)
}

func describeRPCStatus(span telemetry.Span, code codes.Code) {
	if span.Traced() {
		span.Text("rpc.response.status_code", rpccode.Code(code).String())
	}
}

// describeStatus adds the status that the client receives to the call's span. HTTP requests ignore the argument.
func (c *call) describeStatus(sent codes.Code) {
	if c.protocol == protocolGRPC {
		describeRPCStatus(c.observation.span, sent)
	}
	if c.protocol == protocolHTTP {
		c.observation.span.Int("http.response.status_code", int64(cmp.Or(c.http.status, http.StatusOK)))
	}
}

func (o *Observation) endSpanLocked() {
	for _, field := range o.fieldsLocked() {
		if field.Value.Kind() == slog.KindInt64 {
			o.span.Int("pemba."+field.Key, field.Value.Int64())
		} else {
			o.span.Text("pemba."+field.Key, field.Value.String())
		}
	}
	o.span.Int("pemba.worked_us", o.worked.Microseconds())
	if out := &o.outcome; out.isServerError() {
		o.span.Failed(cmp.Or(string(out.reason), rpccode.Code(out.code).String()))
	}
	o.span.End()
}

// isServerError reports whether the request failed through no fault of its caller. The codes are those of the
// conventions for gRPC, and correspond to HTTP's 5xx statuses.
func (out *outcome) isServerError() bool {
	switch out.code {
	case codes.DeadlineExceeded, codes.Unimplemented, codes.DataLoss:
		return true
	case codes.Unknown, codes.Unavailable:
		// A canceled write, such as a losing hedge, has an unknown outcome.
		return !out.isCanceled
	case codes.Internal:
		// gRPC also uses this code for malformed requests. pemba's own errors have a reason.
		return out.reason != "" || callOf(out.ctx).protocol == protocolHTTP
	}
	return false
}
