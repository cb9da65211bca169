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

// Protocols lists the ALPN protocols that the server offers, in order of preference. Browsers and HTTP
// libraries support HTTP/1.1, so they get that protocol. gRPC clients support only h2.
var Protocols = []string{"http/1.1", "h2"}

// http2Method is the beginning of the HTTP/2 preface. No HTTP/1.1 request begins like this (RFC 9113, 11.6).
const http2Method = "PRI"

// A port lets gRPC and HTTP/1.1 share one listening address. The gRPC server accepts every connection. It
// uses the port as its transport credentials, so it calls ServerHandshake for each connection, in a new
// goroutine. ServerHandshake detects the protocol and hands HTTP connections to the HTTP server, which uses
// the port as its net.Listener.
type port struct {
	// TransportCredentials supplies the other methods of the interface.
	credentials.TransportCredentials

	// tls is nil if connections are plaintext.
	tls   *tls.Config
	conns *connTable
	// http passes connections from ServerHandshake to Accept.
	http chan net.Conn
	// stopping is canceled when shutdown begins.
	stopping context.Context
	// maxAge is Config.MaxConnectionAge.
	maxAge time.Duration
	// maxHeaders limits the header size of a gRPC call, in bytes.
	maxHeaders int

	// wrongProtocol logs gRPC requests that arrive over HTTP/1, and connections that a frameReader closes.
	wrongProtocol *rejectionLog

	// cas returns the CAs that are currently trusted for client certificates. If it is nil, certificates are
	// verified only during the handshake.
	cas func() *x509.CertPool
	// recheck is the interval at which a connection's client certificate is verified again.
	recheck time.Duration
	log     *slog.Logger
}

func newPort(c Config, conns *connTable, stopping context.Context) *port {
	return &port{
		TransportCredentials: insecure.NewCredentials(),
		tls:                  c.TLS,
		conns:                conns,
		http:                 make(chan net.Conn),
		stopping:             stopping,
		cas:                  c.ClientCAs,
		recheck:              c.Recheck,
		log:                  c.Log,
		maxAge:               c.MaxConnectionAge,
		maxHeaders:           maxHeaderBytes + c.MaxTokenBytes,
		wrongProtocol:        newRejectionLog(c.Log, "rejected requests on the wrong protocol"),
	}
}

// ServerHandshake detects the protocol of a new connection, and returns the connection to gRPC if the client
// speaks gRPC. For an HTTP client, it blocks until the HTTP server has finished with the connection. Blocking
// keeps gRPC from changing the connection's deadline, and makes gRPC's shutdown wait for HTTP requests.
func (p *port) ServerHandshake(raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	// Close the connection if shutdown begins during the handshake, so that a silent client cannot delay it.
	keepOpen := context.AfterFunc(p.stopping, func() { raw.Close() })
	c := p.conns.add(raw)
	isHTTP, err := p.handshake(c)
	keepOpen()
	if err == nil && isHTTP {
		err = raw.SetDeadline(time.Time{}) // the HTTP server sets its own deadlines
	}
	if err != nil {
		c.Close()
		return nil, nil, err
	}
	if !isHTTP {
		return &grpcConn{conn: c, port: p, frames: p.newFrameReader(c)}, c, nil
	}
	select {
	case p.http <- c:
		<-c.served
	case <-p.stopping.Done():
		c.Close()
	}
	return nil, nil, credentials.ErrConnDispatched
}

// handshake waits until c may be read, does the TLS handshake, and finds out which protocol the client speaks.
func (p *port) handshake(c *conn) (isHTTP bool, err error) {
	if err := p.conns.await(p.stopping, c); err != nil {
		return false, err
	}
	if p.tls != nil {
		secure := tls.Server(c.raw, p.tls)
		if err := secure.Handshake(); err != nil {
			return false, err
		}
		state := secure.ConnectionState()
		c.Conn = secure
		c.certificate = certificateCaller(&state)
		if chain := state.PeerCertificates; len(chain) > 0 && p.cas != nil {
			ctx, stop := context.WithCancel(context.Background())
			c.stop = stop
			go p.watchCertificate(ctx, secure, chain)
		}
		if state.NegotiatedProtocol != "" {
			return state.NegotiatedProtocol != "h2", nil
		}
	}
	// Without ALPN, detect the protocol from the client's first bytes.
	c.head = make([]byte, len(http2Method))
	_, err = io.ReadFull(c.Conn, c.head)
	return string(c.head) != http2Method, err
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

// Close does nothing, because gRPC closes the real listener.
func (p *port) Close() error { return nil }

// Addr returns an empty address, because a port may serve several listeners.
func (p *port) Addr() net.Addr { return &net.TCPAddr{} }
