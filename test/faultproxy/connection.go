package faultproxy

import (
	"bytes"
	"context"
	"net"
	"sync"
	"time"

	"github.com/pemba-authz/pemba/internal/wait"
)

type direction int

const (
	requests direction = iota
	responses
)

// A connection joins one client to one target. It ends when either side closes.
type connection struct {
	proxy  *Proxy
	client net.Conn
	ctx    context.Context
	cancel context.CancelFunc
	// headers is nil unless the connection is recorded.
	headers *headerDecoder
}

// serve connects a client to its target, and forwards data until the connection ends. index identifies the
// listener that accepted the client.
func (p *Proxy) serve(client net.Conn, index int) {
	c := &connection{proxy: p, client: client}
	c.ctx, c.cancel = context.WithCancel(p.ctx)
	defer c.cancel()
	context.AfterFunc(c.ctx, func() { client.Close() })

	p.mu.Lock()
	p.conns[c] = struct{}{}
	dial := p.dial
	addr := p.targets[index%len(p.targets)]
	if len(p.interceptors) > 0 {
		dial, addr = dialTCP, p.interceptors[index].Listener.Addr().String()
	}
	if p.isRecording {
		c.headers = newHeaderDecoder(&p.recorded[requests])
	}
	p.mu.Unlock()
	defer p.locked(func() { delete(p.conns, c) })

	target, err := dial(c.ctx, addr)
	if err != nil {
		return
	}
	context.AfterFunc(c.ctx, func() { target.Close() })
	p.workers.Go(func() { c.forward(target, client, requests) })
	c.forward(client, target, responses)
}

func (c *connection) reset() {
	if tcp, ok := c.client.(*net.TCPConn); ok {
		_ = tcp.SetLinger(0) // This only fails if the connection is already closed.
	}
	c.client.Close()
	c.cancel()
}

// forward copies data in direction d until reading fails or the connection is cut. It then closes the
// connection.
func (c *connection) forward(to, from net.Conn, d direction) {
	defer c.cancel()

	type packet struct {
		data []byte
		due  time.Time
	}
	// Queue the delayed packets, so that one packet's delay does not hold up reading the next.
	queue := make(chan packet, 1024)
	var inFlight sync.WaitGroup
	defer inFlight.Wait()
	defer close(queue)
	c.proxy.workers.Go(func() {
		for p := range queue {
			if wait.Sleep(c.ctx, time.Until(p.due)) {
				_, _ = to.Write(p.data) // If the peer is gone, the other direction notices and ends the connection.
			}
			inFlight.Done()
		}
	})

	buffer := make([]byte, 32<<10)
	for {
		n, err := from.Read(buffer)
		data, isCut := c.inspect(bytes.Clone(buffer[:n]), d)
		for c.awaitResume(d) && len(data) > 0 {
			size := len(data)
			delay := time.Duration(0)
			if d == responses {
				size, delay = c.transmit(size)
			}

			inFlight.Add(1)
			queue <- packet{data[:size], time.Now().Add(delay)}
			data = data[size:]
			if delay == 0 {
				// Wait for the write, so that a slow receiver exerts backpressure on the sender.
				inFlight.Wait()
			}
		}

		if err != nil || isCut {
			return
		}
	}
}

// inspect records a chunk of data and passes request chunks to the OnRequest hook. It returns the part of the
// chunk to forward. isCut is true if the connection must be closed after that part.
func (c *connection) inspect(chunk []byte, d direction) (_ []byte, isCut bool) {
	p := c.proxy
	p.mu.Lock()
	if c.headers != nil {
		p.recorded[d].Write(chunk)
		if d == requests {
			c.headers.decode(chunk)
		}
	}
	if d == responses && p.cutAfter > 0 && c.ctx.Err() == nil {
		chunk = chunk[:min(len(chunk), p.cutAfter)]
		p.cutAfter -= len(chunk)
		isCut = p.cutAfter == 0
	}
	hook := p.onRequest
	p.mu.Unlock()
	if d == requests && hook != nil && len(chunk) > 0 {
		hook(chunk)
	}
	return chunk, isCut
}

// awaitResume blocks while the proxy holds back the data in direction d. It returns false if the connection
// has ended.
func (c *connection) awaitResume(d direction) bool {
	for {
		resumed := c.proxy.resumed.Changed()
		var isHung bool
		c.proxy.locked(func() { isHung = c.proxy.isHung[d] })
		if !isHung {
			return c.ctx.Err() == nil
		}
		select {
		case <-resumed:
		case <-c.ctx.Done():
			return false
		}
	}
}

// transmit simulates sending up to n response bytes over the throttled link, and sleeps until they are sent.
// It returns the number of bytes sent, and how much longer their delivery must be delayed.
func (c *connection) transmit(n int) (int, time.Duration) {
	p := c.proxy
	p.mu.Lock()
	var sendTime time.Duration
	if p.rate > 0 {
		// Send at most 20 ms of data at a time, so that connections share the bandwidth.
		n = min(n, max(p.rate/50, 1))
		sendTime = max(time.Until(p.busyUntil), 0) + time.Duration(n)*time.Second/time.Duration(p.rate)
		p.busyUntil = time.Now().Add(sendTime)
	}
	p.responseBytes += n
	delay := p.delay
	p.mu.Unlock()
	wait.Sleep(c.ctx, sendTime)
	return n, delay
}
