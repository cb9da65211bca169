package guard

import (
	"bytes"
	"io"
	"math"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"

	"github.com/pemba-authz/pemba/internal/audit"
	"github.com/pemba-authz/pemba/internal/authz"
	"github.com/pemba-authz/pemba/internal/system"
	"github.com/pemba-authz/pemba/internal/telemetry"
)

// A Handler answers HTTP requests for a front door. The context of a request is like that
// of a gRPC call: it has the headers as incoming metadata, the client as peer, and Caller.
type Handler struct {
	Pattern string // of http.ServeMux
	Handler http.Handler

	// Refuse writes a refusal of the guard in the front door's format; nil = WriteError.
	Refuse func(http.ResponseWriter, *authz.Error)

	// SelfAuthenticating means that the handler authenticates its callers itself, or that they
	// need no credentials.
	SelfAuthenticating bool

	// MaxRequestBytes bounds the body; 0 = Config.MaxRequestBytes. Reading more ends with an
	// *http.MaxBytesError if the client has not told the length in advance.
	MaxRequestBytes int
}

// httpService is the service of HTTP requests in metrics and traces.
const httpService = "http"

// handler returns h guarded.
func (g guard) handler(h Handler) http.Handler {
	open := g.clients == nil
	g = g.of(&h)
	measured := g.meter.Method(httpService, h.Pattern, false)
	admit := g.admissionTo(h.Pattern, false)
	return http.HandlerFunc(func(to http.ResponseWriter, r *http.Request) {
		call, w := measured.Begin(), &response{ResponseWriter: to}
		ctx, slow := g.slow.Begin(audit.WithCall(metadata.NewIncomingContext(r.Context(), headersOf(r))))
		var span telemetry.Span
		var caller Client
		defer func() {
			g.record(ctx, caller, h.Pattern, w.code(), w.err)
			if span.Traced() {
				span.Int("http.response.status_code", int64(w.status))
				span.End()
			}
			slow.End(ctx, h.Pattern, codeOf(w.status))
			call.End(uint32(codeOf(w.status)))
		}()
		err := g.foreign(r, open)
		if err == nil {
			ctx, caller, err = admit(ctx)
		}
		if err == nil {
			if ctx, span = g.tracer.Request(ctx, httpService, h.Pattern); span.Traced() {
				span.Text("rpc.system", httpService)
				span.Text("pemba.caller", caller.Name)
			}
			err = g.serve(h.Handler, w, r.WithContext(ctx))
		}
		if err != nil {
			g.refuse(h, w, span, domainError(err))
		}
	})
}

// of returns g with the rules of h, and sets the defaults of h.
func (g guard) of(h *Handler) guard {
	if h.SelfAuthenticating {
		// The bytes of a body count before it arrives. Anybody can announce one and never send it.
		g.clients, g.changes = nil, g.strangers
	}
	if h.MaxRequestBytes > 0 {
		g.most = h.MaxRequestBytes
	}
	if h.Refuse == nil {
		h.Refuse = WriteError
	}
	return g
}

// serve calls a handler with the bytes of the request's body counted. It returns why it
// does not, or the handler's panic.
func (g guard) serve(h http.Handler, w *response, r *http.Request) (err error) {
	defer recovered(&err)
	give, err := g.hold(w, r)
	if err != nil {
		return err
	}
	defer give()
	h.ServeHTTP(w, r)
	return nil
}

// hold bounds the body of a request and counts its bytes until give is called.
func (g guard) hold(w http.ResponseWriter, r *http.Request) (give func(), err error) {
	n := int(r.ContentLength)
	if n < 0 { // unknown; small ones must not count as the largest
		head := make([]byte, smallRequest)
		if n, err = io.ReadFull(r.Body, head); err == nil {
			n = g.most
		}
		r.Body = struct {
			io.Reader
			io.Closer
		}{io.MultiReader(bytes.NewReader(head[:min(n, len(head))]), r.Body), r.Body}
	}
	if n > g.most {
		return nil, tooLarge(n, g.most)
	}
	held := g.changes.weight(n)
	if !g.changes.take(r.Context(), held) {
		return nil, g.changes.exhausted()
	}
	r.Body = http.MaxBytesReader(w, r.Body, int64(g.most))
	return func() { g.changes.give(r.Context(), held) }, nil
}

// recovered sets err to a handler's panic. Functions defer it.
func recovered(err *error) {
	if p := recover(); p == http.ErrAbortHandler {
		panic(p)
	} else if p != nil {
		*err = Panicked(p)
	}
}

// refuse writes err, unless the handler had begun to answer before it panicked. Then it
// closes the connection, so that the client does not take the answer for a complete one.
func (g guard) refuse(h Handler, w *response, span telemetry.Span, err *authz.Error) {
	span.Failed(err.Reason)
	if err.Code == authz.Internal {
		g.log.Error("request failed", "method", h.Pattern, "error", err, "cause", err.Err)
	}
	if w.status != 0 {
		w.status = http.StatusInternalServerError // for metrics
		panic(http.ErrAbortHandler)
	}
	Failed(w, err)
	h.Refuse(w, err)
}

func headersOf(r *http.Request) metadata.MD {
	headers := make(metadata.MD, len(r.Header))
	for name, values := range r.Header {
		headers[strings.ToLower(name)] = values
	}
	return headers
}

// foreign refuses requests of web pages from other origins: any page can send requests to its
// visitor's machine. Without keys, it also refuses foreign names in the Host header, because a page
// could make its own name resolve to loopback (DNS rebinding).
func (g guard) foreign(r *http.Request, open bool) error {
	if err := g.origins.Check(r); err != nil {
		return &authz.Error{Code: authz.PermissionDenied, Reason: "FOREIGN_ORIGIN", Message: "the request comes from a web page of another origin",
			Fix: "send it from a program or from a page of this server, or start the server with --allow-origin", Err: err}
	}
	if !open {
		return nil
	}
	asked := (&url.URL{Host: r.Host}).Hostname() // without port and brackets
	if p, ok := peer.FromContext(r.Context()); !ok || asked == "" || system.IsLoopback(asked) || !isLoopback(p.LocalAddr) {
		return nil
	}
	return &authz.Error{Code: authz.PermissionDenied, Reason: "FOREIGN_HOST", Message: "the Host header does not name this machine",
		Fix: "without keys, a loopback address answers only as localhost or by its IP address; start the server with --keys-file to use other names"}
}

func isLoopback(a net.Addr) bool {
	host, _, err := net.SplitHostPort(a.String())
	return err == nil && system.IsLoopback(host)
}

// A response remembers its status.
type response struct {
	http.ResponseWriter
	status int           // 0 = nothing has been written
	err    *authz.Error  // see Failed
	retry  time.Duration // when the client may try again, after a refusal for too many requests
}

// Failed tells the audit trail why a handler refuses a request. WriteError calls it; handlers that
// write errors in another way call it themselves.
func Failed(w http.ResponseWriter, err *authz.Error) {
	if r, ok := w.(*response); ok {
		r.err = err
	}
}

// code returns the gRPC code of the error, or else of the status.
func (w *response) code() codes.Code {
	if w.err != nil {
		for _, row := range statuses {
			if row.domain == w.err.Code {
				return row.grpc
			}
		}
	}
	return codeOf(w.status)
}

func (w *response) WriteHeader(status int) {
	if w.err != nil && w.err.Reason == wrongMethod { // the Connect protocol has no code for it
		status = http.StatusMethodNotAllowed
	}
	if status == http.StatusTooManyRequests && w.Header().Get("Retry-After") == "" {
		if w.err != nil {
			w.retry = w.err.Retry
		}
		w.Header().Set("Retry-After", strconv.Itoa(max(1, int(math.Ceil(w.retry.Seconds())))))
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
	return w.ResponseWriter.Write(b)
}

// Unwrap is for http.ResponseController.
func (w *response) Unwrap() http.ResponseWriter { return w.ResponseWriter }
