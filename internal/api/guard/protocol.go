package guard

import (
	"bytes"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
	"time"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"

	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/authz"
)

// A proxy with one backend for the port sends some requests on the wrong protocol.
var (
	errGRPCOverHTTP1 = &authz.Error{Reason: apierr.WrongProtocol, Message: "this gRPC request arrived over HTTP/1",
		Fix: `give the proxy a backend for gRPC that uses only HTTP/2 (nginx: grpc_pass; HAProxy: "alpn h2" or "proto h2" on the server line)`}
	errHTTPOverHTTP2 = &authz.Error{Reason: apierr.WrongProtocol, Message: "this request arrived over HTTP/2, which is only for gRPC",
		Fix: `use HTTP/1.1; give a proxy a second backend for it (nginx: proxy_pass; HAProxy: "alpn http/1.1" and no "proto h2" on the server line)`}
)

// isGRPC reports whether a content type is that of gRPC, and not of gRPC-Web.
func isGRPC(contentType string) bool {
	rest, ok := strings.CutPrefix(contentType, "application/grpc")
	return ok && (rest == "" || rest[0] == '+' || rest[0] == ';')
}

// refuseGRPC answers gRPC requests with errGRPCOverHTTP1, and passes others to next.
func (p *port) refuseGRPC(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !isGRPC(r.Header.Get("Content-Type")) {
			next.ServeHTTP(w, r)
			return
		}
		e, h := errGRPCOverHTTP1, w.Header()
		p.wrongProtocol.add(connOf(r.Context()).address, "", e)
		h.Set("Connection", "close")          // or net/http would wait for the end of a client's stream
		if r.Header.Get("Te") != "trailers" { // such a proxy would not pass a status on; clients quote a body
			WriteError(w, e)
			return
		}
		h.Set("Content-Type", "application/grpc")
		h.Set("Grpc-Status", strconv.Itoa(int(GRPCCode(e.Code()))))
		h.Set("Grpc-Message", string(e.Reason)+": "+e.Message+": "+e.Fix)
	})
}

// A checkedConn is an HTTP/2 connection that ends with errHTTPOverHTTP2 if its first request is not gRPC.
// gRPC itself would answer 415 without a body, and has no hook for that. The check cannot be part of the
// handshake, because many clients send no request before they have gRPC's settings.
type checkedConn struct {
	*conn
	refusals *refusalLog
	frames   *http2.Framer // reads into pending; nil = the check is over
	pending  bytes.Buffer  // what gRPC reads next
	preface  int           // bytes of the client's preface that have not been read
}

const maxFrameBytes = 16 << 10 // HTTP/2's default

// hasNoSettings reports whether c is a socket that begins with an empty SETTINGS frame, as those of Go's gRPC
// clients do. Proxies and HTTP libraries send settings.
func hasNoSettings(c net.Conn) bool {
	start := make([]byte, len(http2.ClientPreface)+3) // with the length of the first frame
	peeked, err := peek(c, start)
	return peeked && err == nil && string(start) == http2.ClientPreface+"\x00\x00\x00"
}

func (p *port) checkFirstRequest(c *conn) *checkedConn {
	checked := &checkedConn{conn: c, refusals: p.wrongProtocol, preface: len(http2.ClientPreface)}
	checked.frames = http2.NewFramer(nil, io.TeeReader(c, &checked.pending))
	checked.frames.SetMaxReadFrameSize(maxFrameBytes)
	return checked
}

func (c *checkedConn) Read(b []byte) (int, error) {
	if c.preface > 0 {
		n, err := c.conn.Read(b[:min(len(b), c.preface)])
		c.preface -= n
		return n, err
	}
	if c.frames != nil && c.pending.Len() == 0 {
		frame, err := c.frames.ReadFrame()
		headers, isRequest := frame.(*http2.HeadersFrame)
		if isRequest || err != nil { // gRPC meets the same error, and handles it
			c.frames = nil
		}
		if isRequest && isPlainHTTP(headers) {
			c.refuse(headers.StreamID)
			return 0, io.EOF
		}
	}
	if c.pending.Len() > 0 {
		return c.pending.Read(b)
	}
	return c.conn.Read(b)
}

// isPlainHTTP reports whether the first request of a connection is certainly not gRPC.
func isPlainHTTP(f *http2.HeadersFrame) bool {
	found := false
	_, err := hpack.NewDecoder(4096, func(h hpack.HeaderField) {
		found = found || h.Name == "content-type" && isGRPC(h.Value)
	}).Write(f.HeaderBlockFragment())
	return err == nil && f.HeadersEnded() && !found
}

// refuse answers a request and waits for the client to close the connection, so that the answer is not lost.
// gRPC has written no headers yet, and writes only whole frames.
func (c *checkedConn) refuse(stream uint32) {
	e := errHTTPOverHTTP2
	c.refusals.add(c.address, "", e)
	var block, out bytes.Buffer // writes to them do not fail
	encoder, frames := hpack.NewEncoder(&block), http2.NewFramer(&out, nil)
	_ = encoder.WriteField(hpack.HeaderField{Name: ":status", Value: strconv.Itoa(statusOf(e))})
	_ = encoder.WriteField(hpack.HeaderField{Name: "content-type", Value: "application/json"})
	_ = frames.WriteHeaders(http2.HeadersFrameParam{StreamID: stream, BlockFragment: block.Bytes(), EndHeaders: true})
	_ = frames.WriteData(stream, true, fmt.Appendf(nil, `{"reason":%q,"message":%q,"fix":%q}`+"\n", e.Reason, e.Message, e.Fix))
	_ = frames.WriteGoAway(stream, http2.ErrCodeNo, nil)

	_ = c.SetDeadline(time.Now().Add(time.Second)) // these fail only if the client is gone
	_, _ = c.Write(out.Bytes())
	_, _ = io.Copy(io.Discard, c.conn)
}
