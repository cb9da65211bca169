package guard

import (
	"context"
	"errors"
	"math/rand/v2"
	"net/http"
	"sync"
	"time"
)

// ageJitter is the maximum random variation in a connection's lifetime, as a fraction of
// Config.MaxConnectionAge. It equals gRPC's built-in jitter.
const ageJitter = 0.1

// drainTimeout is how long a client has to read its remaining responses after gRPC has closed an old
// connection.
const drainTimeout = time.Minute

// isOld reports whether c is older than the maximum connection age multiplied by 1+jitter.
func (p *port) isOld(c *conn, jitter float64) bool {
	return p.maxAge > 0 && float64(time.Since(c.acceptedAt)) >= float64(p.maxAge)*(1+jitter)
}

func randomJitter() float64 { return ageJitter * (2*rand.Float64() - 1) }

// renewHTTP wraps a handler so that the connection is closed after the response if it is past its maximum
// age, or if the server is stopping. Closing the connection while it is idle would race with the client's
// next request.
func (p *port) renewHTTP(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if c := connOf(r.Context()); p.isOld(c, c.jitter) || p.stopping.Err() != nil {
			w.Header().Set("Connection", "close")
		}
		next.ServeHTTP(w, r)
	})
}

// A grpcConn wraps a gRPC connection to keep the last response from being lost when the connection is closed
// for its age.
//
// gRPC closes such a connection one second after writing the last response to the socket. On a slow link,
// that response may still be in the send buffer. The client's next flow control update would then reset the
// connection and discard the rest. So the first Close of an old connection only shuts down the sending side.
// gRPC calls Close again when the client has disconnected.
type grpcConn struct {
	*conn
	port *port
	// frames is nil once the connection has an owner. Only Read uses it.
	frames *frameReader

	mu sync.Mutex
	// endDrain closes the connection. It is nil until the sending side has been shut down. Guarded by mu.
	endDrain context.CancelFunc
}

// Read reads through c.frames for as long as the connection is anonymous.
func (c *grpcConn) Read(b []byte) (int, error) {
	if c.frames != nil && c.frames.pending.Len() == 0 && c.owner.Load() != nil {
		c.frames = nil
	}
	if c.frames == nil {
		return c.conn.Read(b)
	}
	n, err := c.frames.Read(b)
	if errors.Is(err, errMalformedFrames) {
		c.port.wrongProtocol.add(c.peer.address, "", errMalformedFrames)
		// Close would let an old connection drain, and keep the queued errors in memory.
		c.raw.Close()
	}
	return n, err
}

func (c *grpcConn) Close() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.endDrain != nil {
		c.endDrain()
		return nil
	}
	if !c.port.isOld(c.conn, -ageJitter) {
		return c.conn.Close()
	}
	var draining context.Context
	draining, c.endDrain = context.WithTimeout(c.port.stopping, drainTimeout)
	context.AfterFunc(draining, func() { c.conn.Close() })
	// Half-close the raw socket instead of the TLS connection, whose close_notify alert would block while the
	// send buffer is full. The alert is not needed, because HTTP/2 marks the end of each response.
	if socket, ok := c.raw.(interface{ CloseWrite() error }); !ok || socket.CloseWrite() != nil {
		c.endDrain()
	}
	return nil
}
