package guard

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"io"
	"log/slog"
	"net"
	"time"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
)

// Protocols is what the port offers in ALPN, best first. Browsers and HTTP libraries
// offer both and get HTTP/1.1; gRPC clients offer h2 only.
var Protocols = []string{"http/1.1", "h2"}

// http2Method is how the HTTP/2 preface begins. No HTTP/1.1 request does (RFC 9113, 11.6).
const http2Method = "PRI"

// A port tells gRPC and HTTP connections apart. gRPC accepts all connections and calls
// ServerHandshake for each, in a goroutine of its own. A port passes those of HTTP on to
// the HTTP server, whose listener it is.
type port struct {
	credentials.TransportCredentials // the rest of the interface, for clients

	tls      *tls.Config // nil = plaintext
	http     chan net.Conn
	stopping context.Context

	authorities func() *x509.CertPool // of clients, now; nil = certificates are not checked again
	recheck     time.Duration
	log         *slog.Logger
}

func newPort(c Config, stopping context.Context) *port {
	return &port{
		TransportCredentials: insecure.NewCredentials(), tls: c.TLS, http: make(chan net.Conn), stopping: stopping,
		authorities: c.ClientCAs, recheck: c.Recheck, log: c.Log,
	}
}

// ServerHandshake returns the connection and the certificates of a gRPC client. For an
// HTTP client it returns when the HTTP server has finished with the connection: only
// then may gRPC change the deadline of raw, and gRPC's shutdown waits for HTTP requests.
func (p *port) ServerHandshake(raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	// Shutdown does not wait for clients that have asked nothing.
	attended := context.AfterFunc(p.stopping, func() { raw.Close() })
	c, isHTTP, err := p.accept(raw)
	attended()
	if err != nil {
		return nil, nil, err
	}
	if !isHTTP {
		if c.head == nil && c.stop == nil {
			return c.Conn, c.info, nil // gRPC reads from a *net.TCPConn faster and with less memory
		}
		return c, c.info, nil
	}
	if err := raw.SetDeadline(time.Time{}); err != nil { // the HTTP server sets its own
		return nil, nil, err
	}
	select {
	case p.http <- c:
		<-c.served
	case <-p.stopping.Done():
		c.Close()
	}
	return nil, nil, credentials.ErrConnDispatched
}

// accept does the TLS handshake and finds out which protocol the client speaks.
func (p *port) accept(raw net.Conn) (c *conn, isHTTP bool, err error) {
	c = &conn{Conn: raw, served: make(chan struct{})}
	protocol := ""
	if p.tls != nil {
		secure := tls.Server(raw, p.tls)
		if err := secure.Handshake(); err != nil {
			return nil, false, err
		}
		state := secure.ConnectionState()
		protocol = state.NegotiatedProtocol
		c.Conn, c.info = secure, credentials.TLSInfo{State: state, CommonAuthInfo: credentials.CommonAuthInfo{SecurityLevel: credentials.PrivacyAndIntegrity}}
		if shown := state.PeerCertificates; len(shown) > 0 && p.authorities != nil {
			ctx, stop := context.WithCancel(context.Background())
			c.stop = stop
			go p.follow(ctx, secure, shown)
		}
	}
	if protocol != "" {
		return c, protocol != "h2", nil
	}
	first := make([]byte, len(http2Method))
	peeked, err := peek(c.Conn, first)
	if !peeked {
		_, err = io.ReadFull(c.Conn, first)
		c.head = first
	}
	if err != nil {
		c.Close()
		return nil, false, err
	}
	return c, string(first) != http2Method, nil
}

// Accept returns the next HTTP connection.
func (p *port) Accept() (net.Conn, error) {
	select {
	case c := <-p.http:
		return c, nil
	case <-p.stopping.Done():
		return nil, net.ErrClosed
	}
}

// Close does nothing: gRPC closes the listener.
func (p *port) Close() error { return nil }

// Addr returns no address: a port may have several.
func (p *port) Addr() net.Addr { return &net.TCPAddr{} }

// A conn is the connection of a client whose protocol is known.
type conn struct {
	net.Conn                      // plaintext or TLS
	head     []byte               // already read from Conn; Read returns it first
	info     credentials.AuthInfo // nil = plaintext
	stop     func()               // ends the goroutine that follows the client's certificate; nil = there is none
	served   chan struct{}        // closed when the HTTP server has finished with the connection
}

func (c *conn) Read(b []byte) (int, error) {
	if len(c.head) == 0 {
		return c.Conn.Read(b)
	}
	n := copy(b, c.head)
	c.head = c.head[n:]
	return n, nil
}

func (c *conn) Close() error {
	if c.stop != nil {
		c.stop()
	}
	return c.Conn.Close()
}

// CloseWrite lets the client read the last answer, for example that its headers are too
// large, while it is still sending.
func (c *conn) CloseWrite() error {
	if half, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return nil
}
