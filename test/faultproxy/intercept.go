package faultproxy

import (
	"context"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
)

// ServePage simulates a load balancer during an outage. It resets the open connections, and responds to every
// later HTTP or gRPC request with an HTML page. Call Intercept(nil) to resume forwarding.
func (p *Proxy) ServePage(status int, body string) {
	p.Intercept(func(w http.ResponseWriter, _ *http.Request) bool {
		w.Header().Set("Content-Type", "text/html")
		w.WriteHeader(status)
		_, _ = io.WriteString(w, body)
		return true
	})
}

// Intercept resets the open connections, and passes every later HTTP or gRPC request to the given handler.
// The handler is called concurrently and may block. If it returns false, the proxy forwards the request, or
// responds with status 502 if the target is unreachable. Intercept(nil) restores plain TCP forwarding.
func (p *Proxy) Intercept(handle func(http.ResponseWriter, *http.Request) (isHandled bool)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.resetLocked()
	for _, server := range p.interceptors {
		// Unlike server.Close, this does not wait for handlers, which may be blocked.
		server.Config.Close()
	}
	p.interceptors = nil
	if handle == nil {
		return
	}
	for i := range p.listeners {
		server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if !handle(w, r) {
				p.forwardRequest(w, r, i)
			}
		}))
		server.Config.Protocols = new(http.Protocols)
		server.Config.Protocols.SetHTTP1(true)
		server.Config.Protocols.SetUnencryptedHTTP2(true)
		server.Start()
		p.interceptors = append(p.interceptors, server)
	}
}

// forwardRequest forwards r to the target with the given index. It opens a new connection and keeps the
// client's HTTP version.
func (p *Proxy) forwardRequest(w http.ResponseWriter, r *http.Request, index int) {
	transport := &http.Transport{
		Protocols:          new(http.Protocols),
		DisableKeepAlives:  true,
		DisableCompression: true,
		DialContext:        func(ctx context.Context, _, addr string) (net.Conn, error) { return p.dial(ctx, addr) },
	}
	transport.Protocols.SetHTTP1(r.ProtoMajor == 1)
	transport.Protocols.SetUnencryptedHTTP2(r.ProtoMajor == 2)
	// Without full duplex, an early response would close the request body while the transport is still
	// reading it.
	_ = http.NewResponseController(w).EnableFullDuplex()
	proxy := httputil.ReverseProxy{
		Transport: transport,
		ErrorLog:  log.New(io.Discard, "", 0),
		Rewrite: func(r *httputil.ProxyRequest) {
			r.Out.URL.Scheme = "http"
			p.locked(func() { r.Out.URL.Host = p.targets[index%len(p.targets)] })
		},
	}
	proxy.ServeHTTP(w, r)
}
