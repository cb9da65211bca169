package guard

import (
	"cmp"
	"context"
	"math"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/internal/system"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// A Handler describes an HTTP route of an API adapter. The request's context works like the context of a gRPC
// call: it carries the headers as incoming metadata and the client as the peer, and it can be passed to
// functions such as CallerOf.
type Handler struct {
	// Pattern selects the requests, in the syntax of http.ServeMux.
	Pattern string
	Handler http.Handler
	Rule    Rule

	// Body is the format of the request's body. The guard reads the body and checks its limits before
	// it calls Handler. By default, Handler gets no body.
	Body BodyFormat

	// Reject writes the error response, in the API's own format, when the guard rejects a request. The
	// default is WriteError.
	Reject func(http.ResponseWriter, *authz.Error)
}

// PublicRoute is the rule for routes that anyone may read without credentials.
var PublicRoute = Rule{Kind: KindCheck, Auth: AuthNone, OnEdge: true}

// httpService is the service name under which HTTP requests appear in metrics.
const httpService = "http"

// A route is an http.Handler that serves one HTTP path under the guard's control. Handle, Transcode and
// Gateway all work by creating routes.
type route struct {
	server *Server
	method *method

	// prepare returns the format of the request's body. It receives a copy of the request, which it may
	// modify.
	prepare func(*http.Request) BodyFormat
	// serve handles an admitted request whose body has been read. If it returns an error, it must not have
	// written a response.
	serve func(*exchange, *http.Request) error
	// reject writes an error response in the API's own format. It receives the original, unmodified request.
	reject func(http.ResponseWriter, *http.Request, *authz.Error)
}

// handlerRoute registers the rule of h and returns its route.
func (s *Server) handlerRoute(h Handler) *route {
	m := s.addMethod(&method{
		Method:    Method{Rule: h.Rule, Name: h.Pattern, IsRoute: true, IsStream: h.Rule.Kind == KindLongStream || h.Rule.Interruptible},
		service:   httpService,
		shortName: h.Pattern,
	})
	if h.Reject == nil {
		h.Reject = WriteError
	}
	return &route{
		server:  s,
		method:  m,
		prepare: func(*http.Request) BodyFormat { return h.Body },
		serve: func(x *exchange, r *http.Request) error {
			h.Handler.ServeHTTP(x, r)
			return nil
		},
		reject: func(w http.ResponseWriter, _ *http.Request, e *authz.Error) { h.Reject(w, e) },
	}
}

// ServeHTTP admits a request and passes it to the route's handler. Every HTTP route is served through this
// method.
func (rt *route) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	c := rt.server.newCall(metadata.NewIncomingContext(r.Context(), headersOf(r)), rt.method, protocolHTTP)
	c.http = &exchange{ResponseWriter: w, call: c, route: rt, request: r, begun: time.Now()}
	_ = c.dispatch(c.serveHTTP) // writes the error itself
}

// serveHTTP reads the body of an admitted request and passes the request to its route.
func (c *call) serveHTTP(ctx context.Context) error {
	x := c.http
	// Modify only a copy of the request. net/http inspects the original's Body to decide whether it can reuse
	// the connection.
	r := x.request.WithContext(ctx)
	if wildcard := c.method.Tenant; wildcard != "" {
		c.observation.setTenant(r.PathValue(wildcard))
	}

	format := x.route.prepare(r)
	body, err := c.readBody(r, format)
	if err != nil {
		return err
	}
	if format != BodyNone {
		x.body = body
	}
	x.bodyReader.Reset(x.body)
	r.Body = &x.bodyReader

	if c.method.IsStream {
		disableBuffering(x)
		defer c.startWatchdog()()
	}

	t := c.beginWork(len(body))
	if !c.method.isBridge {
		c.endDecoding(t)
	} else if err := c.prepareDecoding(t, len(body)); err != nil {
		// The body is decoded before the gRPC method is called, so wait for the scheduler here. The method's
		// call releases the scheduler slot.
		return err
	}
	return x.route.serve(x, r)
}

// noBufferingHeader is the response header that controls buffering in proxies. The value "no" makes them
// forward each message of a stream immediately.
const noBufferingHeader = "X-Accel-Buffering"

func disableBuffering(w http.ResponseWriter) { w.Header().Set(noBufferingHeader, "no") }

// headersOf returns the headers of a request as gRPC metadata.
func headersOf(r *http.Request) metadata.MD {
	headers := make(metadata.MD, len(r.Header))
	for name, values := range r.Header {
		headers[strings.ToLower(name)] = values
	}
	return headers
}

// checkOrigin rejects cross-origin requests from browsers, because any web page can send requests to its
// visitor's machine. An unauthenticated server on a loopback address also rejects Host headers that name
// another host, to prevent DNS rebinding attacks.
func (s *Server) checkOrigin(r *http.Request) error {
	if err := s.origins.Check(r); err != nil {
		return &authz.Error{
			Reason:  apierr.OriginNotAllowed,
			Message: "the request comes from a web page of another origin",
			Fix: "send it from a non-browser client or from a page of this server, or start the server with --cors-allowed-origins; " +
				"behind a proxy, set --public-url",
			Err: err,
		}
	}
	if s.Authenticator != nil && !s.AcceptsAnyKey {
		return nil
	}
	host := (&url.URL{Host: r.Host}).Hostname() // without port and brackets
	if s.PublicURL != nil && strings.EqualFold(host, s.PublicURL.Hostname()) {
		return nil
	}
	if p, ok := peer.FromContext(r.Context()); !ok || host == "" || system.IsLoopback(host) || !isLoopback(p.LocalAddr) {
		return nil
	}
	return &authz.Error{
		Reason:  apierr.OriginNotAllowed,
		Detail:  apierr.Case("host_header"),
		Message: "the Host header does not name this machine",
		Fix: "without keys, a loopback address answers only as localhost or by its IP address; " +
			"to use other names, start the server with --keys-file, or with --public-url and --allow-unauthenticated",
	}
}

func isLoopback(a net.Addr) bool {
	host, _, err := net.SplitHostPort(a.String())
	return err == nil && system.IsLoopback(host)
}

// An exchange holds an HTTP request and its response. It is also an http.ResponseWriter that records the
// status and applies a deadline to writes.
type exchange struct {
	http.ResponseWriter
	call  *call
	route *route
	// request is the request as the client sent it.
	request *http.Request
	begun   time.Time

	body       []byte
	bodyReader bodyReader

	// status is the status of the response. It is 0 until the response has begun.
	status int
	// err is the reason why the request has failed. See SetError.
	err *authz.Error

	// The following fields are used only if the route forwards the request to a gRPC method.

	// isForwarded is true once a gRPC method has been called.
	isForwarded bool
	// retry is the retry delay from the gRPC method's error, as a time.Duration. It is used for the
	// Retry-After header.
	retry atomic.Int64
	// translation is the response writer for a request that a Transcoding serves.
	translation translation
	// hasPipe is true once a Gateway has started a stream handler. The request's goroutine then keeps
	// decoding and encoding messages while the handler runs.
	hasPipe bool
	// streams waits for the stream handlers that a Gateway has started.
	streams sync.WaitGroup
}

// SetError records why a handler has rejected a request, for the audit trail and the metrics. WriteError
// calls it automatically. A handler that writes its errors in another way must call SetError itself, passing
// the ResponseWriter that it received.
func SetError(w http.ResponseWriter, err *authz.Error) {
	if x, ok := w.(*exchange); ok {
		x.err = err
	}
}

// code returns the gRPC code under which metrics count the response.
func (e *exchange) code() codes.Code {
	if e.err != nil {
		return GRPCCode(e.err.Code())
	}
	return codeOf(e.status)
}

func (e *exchange) WriteHeader(status int) {
	// Use status 405 for an unsupported HTTP method. Connect has no error code for this case, so it picks the
	// wrong status.
	if e.err != nil && e.err.Reason == apierr.MethodNotAllowed {
		status = http.StatusMethodNotAllowed
	}
	if status == http.StatusTooManyRequests && e.Header().Get("Retry-After") == "" {
		retry := time.Duration(e.retry.Load())
		if e.err != nil {
			retry = e.err.RetryDelay
		}
		e.Header().Set("Retry-After", strconv.Itoa(max(1, int(math.Ceil(retry.Seconds())))))
	}
	if e.status == 0 && status >= http.StatusOK {
		e.status = status
	}
	e.ResponseWriter.WriteHeader(status)
}

func (e *exchange) Write(b []byte) (int, error) {
	if e.hasPipe {
		defer e.call.task.Suspend().Resume(e.call)
	} else {
		// The response is ready. End the task, so that time spent waiting for a slow client is not charged as
		// work.
		e.call.task.End()
	}
	if e.status == 0 {
		e.status = http.StatusOK
	}
	// The server's write timeout is 2*MaxStall for the whole response, which is too short for a stream. Once
	// the request is older than MaxStall, extend the deadline on every write.
	if now := time.Now(); now.Sub(e.begun) > e.call.server.MaxStall {
		if err := http.NewResponseController(e).SetWriteDeadline(now.Add(e.call.method.maxStall)); err != nil {
			return 0, err
		}
	}
	e.call.sends.Add(1)
	defer e.call.sends.Add(1)
	return e.ResponseWriter.Write(b)
}

// FlushError sends buffered data to the client. http.ResponseController calls it.
func (e *exchange) FlushError() error {
	defer e.call.task.Suspend().Resume(e.call)
	e.status = cmp.Or(e.status, http.StatusOK)
	e.call.sends.Add(1)
	defer e.call.sends.Add(1)
	return http.NewResponseController(e.ResponseWriter).Flush()
}

// Unwrap lets http.ResponseController reach the underlying writer.
func (e *exchange) Unwrap() http.ResponseWriter { return e.ResponseWriter }
