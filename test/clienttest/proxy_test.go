//go:build external

package clienttest

import (
	"bytes"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/test/harness"
)

// A proxy forwards the TCP connections of one client to the nodes, and loses their responses on demand.
type proxy struct {
	// addrs has one address for each node.
	addrs []string

	// mu guards the fields below.
	mu    sync.Mutex
	conns []net.Conn
	// nodes has the target of each of addrs.
	nodes []string
	// requests has the bytes that the client has sent since the last call of takeRequests.
	requests strings.Builder
	// responses has the bytes that the nodes have sent.
	responses bytes.Buffer
	isMuted   bool
	// cutAfter is the number of bytes of responses after which the proxy closes a connection. It is 0 if there is no limit.
	cutAfter int
	// pace is the pause after each byte of a response. It is 0 if responses pass at full speed.
	pace time.Duration
	// onRequest, if it is not nil, sees each piece of a request before the piece is forwarded.
	onRequest func([]byte)
}

func startProxy(t *testing.T, nodes []string) *proxy {
	p := &proxy{nodes: nodes}
	t.Cleanup(p.cut)
	for i := range nodes {
		listener := harness.Listen(t)
		p.addrs = append(p.addrs, listener.Addr().String())
		go func() {
			for {
				conn, err := listener.Accept()
				if err != nil {
					return
				}
				go p.forward(conn, i)
			}
		}()
	}
	return p
}

func (p *proxy) forward(client net.Conn, i int) {
	p.mu.Lock()
	addr := p.nodes[i]
	p.mu.Unlock()
	node, err := net.Dial("tcp", addr)
	if err != nil {
		client.Close()
		return
	}
	p.mu.Lock()
	p.conns = append(p.conns, client, node)
	p.mu.Unlock()
	go p.pipe(node, client, func(data []byte) (bool, bool) {
		p.requests.Write(data)
		if p.onRequest != nil {
			p.onRequest(data)
		}
		return true, false
	})
	p.pipe(pacedConn{client, p}, node, func(data []byte) (bool, bool) {
		p.responses.Write(data)
		isOver := p.cutAfter > 0 && len(data) >= p.cutAfter
		p.cutAfter = max(p.cutAfter-len(data), 0)
		return !p.isMuted, isOver
	})
}

// pipe copies until one side ends. It calls inspect, with mu locked, to learn what to do with each piece.
func (p *proxy) pipe(to, from net.Conn, inspect func([]byte) (passes, cuts bool)) {
	defer to.Close()
	defer from.Close()
	buffer := make([]byte, 4096)
	for {
		n, err := from.Read(buffer)
		p.mu.Lock()
		passes, cuts := inspect(buffer[:n])
		p.mu.Unlock()
		if err != nil || cuts {
			return
		}
		if passes {
			_, _ = to.Write(buffer[:n]) // After an error, the other direction ends both.
		}
	}
}

// A pacedConn writes at the pace of its proxy.
type pacedConn struct {
	net.Conn
	proxy *proxy
}

func (c pacedConn) Write(data []byte) (int, error) {
	c.proxy.mu.Lock()
	pace := c.proxy.pace
	c.proxy.mu.Unlock()
	if pace == 0 {
		return c.Conn.Write(data)
	}
	for i := range data {
		if _, err := c.Conn.Write(data[i : i+1]); err != nil {
			return i, err
		}
		<-time.After(pace)
	}
	return len(data), nil
}

// configure calls set with mu locked.
func (p *proxy) configure(set func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	set()
}

// redirect closes all connections, and forwards new ones to other nodes.
func (p *proxy) redirect(nodes []string) {
	p.configure(func() { p.nodes = nodes })
	p.cut()
}

// mute drops all responses until cut is called. Requests still reach the nodes.
func (p *proxy) mute() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.isMuted = true
}

// cut closes all connections. New ones work normally.
func (p *proxy) cut() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, conn := range p.conns {
		conn.Close()
	}
	p.conns, p.isMuted = nil, false
}

// cutResponse closes one connection after n more bytes of responses. The result reports whether that has happened.
func (p *proxy) cutResponse(n int) (wasCut func() bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.cutAfter = n
	return func() bool {
		p.mu.Lock()
		defer p.mu.Unlock()
		return p.cutAfter == 0
	}
}

func (p *proxy) hasResponded(text string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return bytes.Contains(p.responses.Bytes(), []byte(text))
}

func (p *proxy) takeRequests() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	defer p.requests.Reset()
	return p.requests.String()
}
