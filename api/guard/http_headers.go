package guard

import (
	"context"
	"net/http"
	"reflect"
	"slices"
	"syscall"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/tap"
)

const (
	// maxHeaderBytes limits the total header size of one request. Config.MaxTokenBytes is added to it. The
	// limit is low because HTTP/2 compression makes large headers cheap to send, while every open request
	// keeps its headers in memory.
	maxHeaderBytes = 16 << 10
	// callBytes estimates the memory that gRPC keeps for a call, apart from its headers.
	callBytes = 1 << 10
	// maxPendingCallBytes limits how much memory a client can tie up by starting calls without reading their
	// responses.
	maxPendingCallBytes = 64 << 10
	// minStallAtShutdown is how long a write may block during shutdown before its connection is closed.
	minStallAtShutdown = time.Second
)

// httpHeaderBytes returns the limit on the header size of an HTTP request. It includes maxTokenBytes only if
// net/http also limits the number of headers, as it does in Go 1.27.3. Otherwise an anonymous client could fill
// that space with tiny headers, each of which takes far more memory than it took to send.
func httpHeaderBytes(maxTokenBytes int) int {
	if _, limitsCount := reflect.TypeFor[http.Server]().FieldByName("MaxHeaderValueCount"); !limitsCount {
		return maxHeaderBytes
	}
	return maxHeaderBytes + maxTokenBytes
}

// rejectLongURLs returns a handler that rejects a request whose method, host and URL together exceed
// maxHeaderBytes. They must not use the extra space for tokens, because redirects and error messages hold
// several escaped copies of them, even for an anonymous request.
func rejectLongURLs(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if len(r.Method)+len(r.Host)+len(r.RequestURI) > maxHeaderBytes {
			w.Header().Set("Connection", "close")
			http.Error(w, "the method, host and URL together exceed 16 KiB", http.StatusRequestURITooLong)
			return
		}
		next.ServeHTTP(w, r)
	})
}

// admitHeaders enforces the limits on the headers of a gRPC call as soon as they have arrived. It runs in the
// goroutine that reads from the connection.
func (s *Server) admitHeaders(ctx context.Context, call *tap.Info) (context.Context, error) {
	size := headerBytes(call.Header)
	c := connOf(ctx)
	// callBytes leaves room for the headers that gRPC does not pass on, such as the path.
	c.unseenCallBytes = max(c.unseenCallBytes-size-callBytes, 0)
	// Stop accepting new calls from a client that is not reading. gRPC keeps even a rejected call in memory
	// until its status has been written, and no budget limits that memory.
	c.pendingCallBytes += callBytes + size
	if c.pendingCallBytes > maxPendingCallBytes {
		c.awaitWrite(s.stopping)
		c.pendingCallBytes = 0
	}
	if slices.ContainsFunc(call.Header[TenantHeader], isOtherTenant) || slices.ContainsFunc(call.Header[prefixedTenantHeader], isOtherTenant) {
		c.hasNamedOtherTenant.Store(true)
	}
	if size > smallMessage {
		ctx = context.WithValue(ctx, headerBytesKey{}, size)
	}
	if size <= maxHeaderBytes {
		return ctx, nil
	}
	// Config.MaxTokenBytes allows larger headers only for authenticated methods. Anyone can call the other
	// methods, and could tie up memory by leaving such calls open.
	if m := s.methodAt(call.FullMethodName); m != nil && m.Auth == AuthKey {
		return ctx, nil
	}
	return nil, status.Errorf(codes.InvalidArgument,
		"the headers have %d bytes, and the limit of this method is %d; it needs no ID token", size, maxHeaderBytes)
}

// headerBytesKey is the context key for the size of a call's headers. It is set only if the headers are
// large.
type headerBytesKey struct{}

// requestWeight returns how many units a call takes from the budget of open requests. A call with large
// headers takes several units, because it keeps the headers in memory.
func requestWeight(ctx context.Context) int64 {
	size, _ := ctx.Value(headerBytesKey{}).(int) // 0 for small headers
	return int64(1 + size/smallMessage)
}

// UnchargedBytes estimates how much memory a client can tie up with the request in ctx while the Authenticator runs.
// No budget covers the request yet, so an Authenticator that blocks must limit that memory itself.
func UnchargedBytes(ctx context.Context) int {
	// In a map, small headers take about three times their size.
	const headerFactor = 3

	if c := callOf(ctx); c != nil && c.http != nil {
		return len(c.http.request.RequestURI) + headerFactor*headerBytes(metadata.MD(c.http.request.Header))
	}

	// gRPC accepts a window of data before the handler reads any.
	return streamWindow + headerFactor*smallMessage*int(requestWeight(ctx))
}

// headerBytes returns the size of headers as HTTP/2 counts it (RFC 9113, 6.5.2).
func headerBytes(headers metadata.MD) (size int) {
	const fieldOverhead = 32
	for name, values := range headers {
		for _, value := range values {
			size += len(name) + len(value) + fieldOverhead
		}
	}
	return size
}

// awaitWrite blocks until no write to the socket is in progress. It usually returns at once. If a write is
// still blocked at shutdown, awaitWrite closes the socket. Otherwise gRPC's reader goroutine would be stuck
// here and shutdown could not finish.
func (c *conn) awaitWrite(stopping context.Context) {
	socket, ok := c.raw.(syscall.Conn)
	if !ok {
		return
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return
	}
	done := make(chan struct{})
	defer close(done)
	timer := time.AfterFunc(minStallAtShutdown, func() {
		select {
		case <-stopping.Done():
			c.raw.Close()
		case <-done:
		}
	})
	defer timer.Stop()
	// Acquire the socket's write lock without writing anything. This fails only if the socket is closed.
	_ = raw.Write(func(uintptr) bool { return true })
}
