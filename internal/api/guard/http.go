package guard

import (
	"bytes"
	"cmp"
	"io"
	"math"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"

	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/authz"
	"github.com/pemba-authz/pemba/internal/system"
)

// A Handler answers HTTP requests for a front door. The context of a request is like that
// of a gRPC call: it has the headers as incoming metadata, the client as peer, and Caller.
type Handler struct {
	Pattern string // of http.ServeMux
	Handler http.Handler
	Rule    Rule

	// Refuse writes a refusal of the guard in the front door's format; nil = WriteError.
	Refuse func(http.ResponseWriter, *authz.Error)

	// Subject verifies callers of a route with AuthFrontDoor. nil = all count as anonymous.
	Subject SubjectFunc
}

// PublicRoute is the rule of pages that everybody may read.
var PublicRoute = Rule{Kind: KindCheck, Auth: AuthNone}

// httpService is the service of HTTP requests in metrics and traces.
const httpService = "http"

// wrapHandler returns h guarded.
func (s *Server) wrapHandler(h Handler) http.Handler {
	m := s.addMethod(&method{
		Method:  Method{Rule: h.Rule, Name: h.Pattern, IsRoute: true, IsStream: h.Rule.Kind == KindLongStream || h.Rule.Interruptible},
		service: httpService, shortName: h.Pattern, subject: h.Subject,
	})
	if h.Refuse == nil {
		h.Refuse = WriteError
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		c := s.newHTTPCall(w, r, m)
		ctx, err := c.begin()
		defer func() { c.end(ctx, c.http.code(), c.http.err) }()
		if m.Tenant != "" {
			c.slow.SetTenant(r.PathValue(m.Tenant))
		}
		if err == nil {
			err = c.serveHTTP(h.Handler, c.http, r.WithContext(ctx))
		}
		if aborted := c.aborted.Load(); aborted != nil {
			err = aborted
		}
		if err != nil {
			c.refuseHTTP(err, h.Refuse)
		}
	})
}

func (s *Server) newHTTPCall(w http.ResponseWriter, r *http.Request, m *method) *call {
	c := s.newCall(metadata.NewIncomingContext(r.Context(), headersOf(r)), m)
	c.http = &response{ResponseWriter: w, call: c, request: r, begun: time.Now()}
	return c
}

// serveHTTP calls a handler with the bytes of the request's body counted. It returns why it
// does not, or the handler's panic.
func (c *call) serveHTTP(h http.Handler, w http.ResponseWriter, r *http.Request) (err error) {
	defer recoverPanic(&err)
	size := int(r.ContentLength)
	if size < 0 { // unknown; small ones must not count as the largest
		head := make([]byte, smallMessage)
		if size, err = io.ReadFull(r.Body, head); err == nil {
			size = c.method.MaxRequestBytes
		}
		r.Body = struct {
			io.Reader
			io.Closer
		}{io.MultiReader(bytes.NewReader(head[:min(size, len(head))]), r.Body), r.Body}
	}
	if _, err := c.holdRequest(size, false); err != nil {
		return err
	}
	r.Body = http.MaxBytesReader(c.http, r.Body, int64(c.method.MaxRequestBytes))
	if c.method.IsStream {
		// net/http notices that the client is gone only after the end of the body.
		body, err := io.ReadAll(r.Body)
		if err != nil {
			return malformed("the body is incomplete or too long")
		}
		r.Body = io.NopCloser(bytes.NewReader(body))
		disableBuffering(w)
		defer c.startWatchdog()()
	}
	h.ServeHTTP(w, r)
	return nil
}

// noBufferingHeader, with the value "no", tells proxies to pass on each message of a stream at once.
const noBufferingHeader = "X-Accel-Buffering"

func disableBuffering(w http.ResponseWriter) { w.Header().Set(noBufferingHeader, "no") }

// recoverPanic sets err to a handler's panic. Functions defer it.
func recoverPanic(err *error) {
	if p := recover(); p == http.ErrAbortHandler {
		panic(p)
	} else if p != nil {
		*err = PanicError(p)
	}
}

// refuseHTTP writes err, unless the handler has begun to answer. Then it closes the connection, so
// that the client does not take the response for a complete one.
func (c *call) refuseHTTP(err error, write func(http.ResponseWriter, *authz.Error)) {
	LogInternal(c.server.Log, err, "method", c.method.Name)
	c.http.err = DomainError(err)
	if c.http.status != 0 {
		panic(http.ErrAbortHandler)
	}
	write(c.http, c.http.err)
}

func headersOf(r *http.Request) metadata.MD {
	headers := make(metadata.MD, len(r.Header))
	for name, values := range r.Header {
		headers[strings.ToLower(name)] = values
	}
	return headers
}

// checkOrigin refuses requests of web pages from other origins: any page can send requests to its
// visitor's machine. Without keys, it also refuses foreign names in the Host header, because a page
// could make its own name resolve to loopback (DNS rebinding).
func (s *Server) checkOrigin(r *http.Request) error {
	if err := s.origins.Check(r); err != nil {
		return &authz.Error{Reason: apierr.ForeignOrigin, Message: "the request comes from a web page of another origin",
			Fix: "send it from a program or from a page of this server, or start the server with --allow-origin; behind a proxy, set --public-url", Err: err}
	}
	if s.Clients != nil {
		return nil
	}
	host := (&url.URL{Host: r.Host}).Hostname() // without port and brackets
	if s.PublicURL != nil && strings.EqualFold(host, s.PublicURL.Hostname()) {
		return nil
	}
	if p, ok := peer.FromContext(r.Context()); !ok || host == "" || system.IsLoopback(host) || !isLoopback(p.LocalAddr) {
		return nil
	}
	return &authz.Error{Reason: apierr.ForeignHost, Message: "the Host header does not name this machine",
		Fix: "without keys, a loopback address answers only as localhost or by its IP address; start the server with --public-url or --keys-file to use other names"}
}

func isLoopback(a net.Addr) bool {
	host, _, err := net.SplitHostPort(a.String())
	return err == nil && system.IsLoopback(host)
}

// A response remembers its status, and limits the time of each write.
type response struct {
	http.ResponseWriter
	call    *call
	request *http.Request
	begun   time.Time
	status  int          // 0 = nothing has been written
	err     *authz.Error // see Failed
	retry   atomic.Int64 // Error.Retry of a transcoded call
}

// SetError tells the audit trail and the metrics why a handler refuses a request. WriteError calls it;
// handlers that write errors in another way call it themselves.
func SetError(w http.ResponseWriter, err *authz.Error) {
	if r, ok := w.(*response); ok {
		r.err = err
	}
}

// code returns the gRPC code of the error, or else of the status.
func (w *response) code() codes.Code {
	if w.err != nil {
		return GRPCCode(w.err.Code())
	}
	return codeOf(w.status)
}

func (w *response) WriteHeader(status int) {
	if w.err != nil && w.err.Reason == apierr.WrongMethod { // the Connect protocol has no code for it
		status = http.StatusMethodNotAllowed
	}
	if status == http.StatusTooManyRequests && w.Header().Get("Retry-After") == "" {
		retry := time.Duration(w.retry.Load())
		if w.err != nil {
			retry = w.err.Retry
		}
		w.Header().Set("Retry-After", strconv.Itoa(max(1, int(math.Ceil(retry.Seconds())))))
	}
	if w.status == 0 && status >= http.StatusOK {
		w.status = status
	}
	w.ResponseWriter.WriteHeader(status)
}

func (w *response) Write(b []byte) (int, error) {
	if w.status == 0 {
		w.status = http.StatusOK
	}
	// Streams may take longer than net/http's limit for a response, which is twice MaxStall.
	if now := time.Now(); now.Sub(w.begun) > w.call.server.MaxStall {
		if err := http.NewResponseController(w).SetWriteDeadline(now.Add(w.call.method.maxStall)); err != nil {
			return 0, err
		}
	}
	w.call.sends.Add(1)
	defer w.call.sends.Add(1)
	return w.ResponseWriter.Write(b)
}

// FlushError is for http.ResponseController.
func (w *response) FlushError() error {
	w.status = cmp.Or(w.status, http.StatusOK)
	w.call.sends.Add(1)
	defer w.call.sends.Add(1)
	return http.NewResponseController(w.ResponseWriter).Flush()
}

// Unwrap is for http.ResponseController.
func (w *response) Unwrap() http.ResponseWriter { return w.ResponseWriter }
