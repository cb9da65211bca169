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
	conns    *connTable
	http     chan net.Conn
	stopping context.Context

	wrongProtocol *refusalLog

	authorities func() *x509.CertPool // of clients, now; nil = certificates are not checked again
	recheck     time.Duration
	log         *slog.Logger
}

func newPort(c Config, conns *connTable, stopping context.Context) *port {
	return &port{
		TransportCredentials: insecure.NewCredentials(), tls: c.TLS, conns: conns, http: make(chan net.Conn), stopping: stopping,
		authorities: c.ClientCAs, recheck: c.Recheck, log: c.Log,
		wrongProtocol: newRefusalLog(c.Log, "refused requests on the wrong protocol"),
	}
}

// ServerHandshake returns the connection of a gRPC client. For an
// HTTP client it returns when the HTTP server has finished with the connection: only
// then may gRPC change the deadline of raw, and gRPC's shutdown waits for HTTP requests.
func (p *port) ServerHandshake(raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	// Shutdown does not wait for clients that have asked nothing.
	keepOpen := context.AfterFunc(p.stopping, func() { raw.Close() })
	c := p.conns.add(raw)
	isHTTP, err := p.handshake(c)
	keepOpen()
	if err == nil && isHTTP {
		err = raw.SetDeadline(time.Time{}) // the HTTP server sets its own
	}
	if err != nil {
		c.Close()
		return nil, nil, err
	}
	if !isHTTP && p.tls == nil && len(c.head) == 0 {
		// gRPC reads faster and with less memory from the socket itself.
		return raw, c, nil
	}
	if !isHTTP {
		return c, c, nil
	}
	select {
	case p.http <- c:
		<-c.served
	case <-p.stopping.Done():
		c.Close()
	}
	return nil, nil, credentials.ErrConnDispatched
}

// handshake does the TLS handshake and finds out which protocol the client speaks.
func (p *port) handshake(c *conn) (isHTTP bool, err error) {
	if p.tls != nil {
		secure := tls.Server(c.raw, p.tls)
		if err := secure.Handshake(); err != nil {
			return false, err
		}
		state := secure.ConnectionState()
		c.Conn, c.certificate = secure, certificateCaller(&state)
		if chain := state.PeerCertificates; len(chain) > 0 && p.authorities != nil {
			ctx, stop := context.WithCancel(context.Background())
			c.stop = stop
			go p.watchCertificate(ctx, secure, chain)
		}
		if state.NegotiatedProtocol != "" {
			return state.NegotiatedProtocol != "h2", nil
		}
	}
	first := make([]byte, len(http2Method))
	peeked, err := peek(c.Conn, first)
	if !peeked {
		_, err = io.ReadFull(c.Conn, first)
		c.head = first
	}
	return string(first) != http2Method, err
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
