package guard

import (
	"net/http"
	"strconv"
	"strings"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// errGRPCOverHTTP1 is the error for a gRPC request that arrives over HTTP/1, typically from a misconfigured
// proxy. The opposite mistake, a non-gRPC request over HTTP/2, is rejected by gRPC itself with status 415.
var errGRPCOverHTTP1 = &authz.Error{
	Reason:  apierr.InvalidRequest,
	Detail:  apierr.Case("grpc_over_http1"),
	Message: "this gRPC request arrived over HTTP/1",
	Fix:     `give the proxy a backend for gRPC that uses only HTTP/2 (nginx: grpc_pass; HAProxy: "alpn h2" or "proto h2" on the server line)`,
}

// isGRPC reports whether contentType is a gRPC content type. It reports false for gRPC-Web.
func isGRPC(contentType string) bool {
	rest, ok := strings.CutPrefix(contentType, "application/grpc")
	return ok && (rest == "" || rest[0] == '+' || rest[0] == ';')
}

// rejectGRPC returns a handler that rejects gRPC requests with errGRPCOverHTTP1 and passes all other requests
// to next.
func (p *port) rejectGRPC(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !isGRPC(r.Header.Get("Content-Type")) {
			next.ServeHTTP(w, r)
			return
		}
		e := errGRPCOverHTTP1
		h := w.Header()
		p.wrongProtocol.add(connOf(r.Context()).peer.address, "", e)
		// Close the connection, or else net/http would wait for the client's stream to end.
		h.Set("Connection", "close")
		// If a proxy has dropped the TE header, it will drop the gRPC status too. Send a plain HTTP error
		// instead. gRPC clients show the body of such a response in their error message.
		if r.Header.Get("Te") != "trailers" {
			WriteError(w, e)
			return
		}
		h.Set("Content-Type", "application/grpc")
		h.Set("Grpc-Status", strconv.Itoa(int(GRPCCode(e.Code()))))
		h.Set("Grpc-Message", string(e.Reason)+": "+e.Message+": "+e.Fix)
	})
}
