package guard

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/pemba-authz/pemba/test/testcerts"
)

// A fixture is a running Server with a gRPC client and an HTTP client.
type fixture struct {
	*Server
	addr string
	url  string
	// tls is the clients' configuration. It is nil in plaintext.
	tls  *tls.Config
	grpc *grpc.ClientConn
	http *http.Client
}

// withAndWithoutTLS runs a test twice, on a server in plaintext and on a server with TLS. If prepare is not
// nil, it is called before each server starts, to register what the test needs.
func withAndWithoutTLS(t *testing.T, c Config, prepare func(*Server), test func(t *testing.T, s *fixture)) {
	t.Helper()
	c.Log = discard
	run := func(name, scheme string, c Config, client *tls.Config) {
		t.Run(name, func(t *testing.T) {
			s := &fixture{Server: New(c), tls: client}
			if prepare != nil {
				prepare(s.Server)
			}
			s.addr = serve(t, s.Server)
			s.url = scheme + "://" + s.addr
			transport := &http.Transport{TLSClientConfig: client, ForceAttemptHTTP2: true}
			t.Cleanup(transport.CloseIdleConnections)
			s.http = &http.Client{Transport: transport, Timeout: 20 * time.Second}
			secure := insecure.NewCredentials()
			if client != nil {
				secure = credentials.NewTLS(client)
			}
			s.grpc = dial(t, s.addr, secure)
			test(t, s)
		})
	}
	run("plaintext", "http", c, nil)
	ca := testcerts.New(t)
	pool := x509.NewCertPool()
	pem, err := os.ReadFile(ca.File)
	if err != nil {
		t.Fatal(err)
	}
	pool.AppendCertsFromPEM(pem)
	issue := func(name string, serial int64) []tls.Certificate {
		pair, err := tls.LoadX509KeyPair(ca.Issue(name, serial))
		if err != nil {
			t.Fatal(err)
		}
		return []tls.Certificate{pair}
	}
	c.TLS = &tls.Config{Certificates: issue("server", 2), NextProtos: Protocols, ClientCAs: pool, ClientAuth: tls.VerifyClientCertIfGiven}
	run("TLS", "https", c, &tls.Config{RootCAs: pool, ServerName: "localhost", Certificates: issue("billing", 3)})
}

// connect opens a connection that offers these protocols in ALPN.
func (f *fixture) connect(t *testing.T, protocols ...string) net.Conn {
	t.Helper()
	c, err := net.Dial("tcp", f.addr)
	if err != nil {
		t.Fatal(err)
	}
	if f.tls != nil {
		config := f.tls.Clone()
		config.NextProtos = protocols
		c = tls.Client(c, config)
	}
	t.Cleanup(func() { c.Close() })
	if err := c.SetDeadline(time.Now().Add(20 * time.Second)); err != nil {
		t.Fatal(err)
	}
	return c
}

const (
	// http2Start is the preface of HTTP/2, followed by an empty SETTINGS frame.
	http2Start = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\x00\x00\x00\x04\x00\x00\x00\x00\x00"
	getPath    = "GET /none HTTP/1.1\r\nHost: localhost\r\n\r\n"
)

func write(t *testing.T, c net.Conn, text string) {
	t.Helper()
	if _, err := io.WriteString(c, text); err != nil {
		t.Fatal(err)
	}
}

func TestPort_DetectsTheProtocol(t *testing.T) {
	withAndWithoutTLS(t, Config{}, nil, func(t *testing.T, s *fixture) {
		if _, err := healthpb.NewHealthClient(s.grpc).Check(deadline(t), &healthpb.HealthCheckRequest{}); err != nil {
			t.Errorf("gRPC: %v", err)
		}
		// This client offers HTTP/2, but the server prefers HTTP/1.1.
		if r, err := s.http.Get(s.url + "/none"); err != nil || r.StatusCode != http.StatusNotFound || r.ProtoMajor != 1 {
			t.Errorf("HTTP: got %v, %v, want status 404 over HTTP/1", r, err)
		}
		// Without ALPN, the first bytes decide, even if they arrive one by one.
		for start, want := range map[string]string{getPath: "HTTP/1.1 404", http2Start: "\x00\x00"} {
			c := s.connect(t)
			write(t, c, start[:1])
			write(t, c, start[1:2])
			write(t, c, start[2:])
			reply := make([]byte, len(want))
			if _, err := io.ReadFull(c, reply); err != nil || string(reply) != want {
				t.Errorf("%.10q: got %q, %v, want %q", start, reply, err, want)
			}
		}
	})
}

// pipeListener is a listener whose connections are in memory, for tests with a fake clock.
type pipeListener struct {
	conns chan net.Conn
	done  chan struct{}
	close sync.Once
}

func (p *pipeListener) Accept() (net.Conn, error) {
	select {
	case c := <-p.conns:
		return c, nil
	case <-p.done:
		return nil, net.ErrClosed
	}
}
func (p *pipeListener) Close() error   { p.close.Do(func() { close(p.done) }); return nil }
func (p *pipeListener) Addr() net.Addr { return &net.TCPAddr{} }

func (p *pipeListener) connect() net.Conn {
	client, server := net.Pipe()
	p.conns <- server
	return client
}

// Clients that send nothing, or that send their headers slowly, are disconnected. They do not delay others.
func TestPort_SlowClientsAreCutOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, lis := New(Config{Log: discard}), &pipeListener{conns: make(chan net.Conn), done: make(chan struct{})}
		served := make(chan error, 1)
		go func() { served <- s.Serve(lis) }()
		began := time.Now()
		slow := map[string]chan error{}
		for _, start := range []string{"", "G", "PRI * HT", "GET /none HTTP/1.1\r\nHost: loc"} {
			c, ended := lis.connect(), make(chan error, 1)
			go func() {
				_, err := io.Copy(io.Discard, c)
				ended <- err
			}()
			write(t, c, start)
			slow[start] = ended
		}
		quick := lis.connect()
		write(t, quick, getPath)
		if r, err := http.ReadResponse(bufio.NewReader(quick), nil); err != nil || r.StatusCode != http.StatusNotFound || time.Since(began) != 0 {
			t.Errorf("beside slow clients: got %v, %v after %v, want status 404 at once", r, err, time.Since(began))
		}
		quick.Close()
		for start, ended := range slow {
			if err := <-ended; err != nil || time.Since(began) < connectTimeout || time.Since(began) > connectTimeout+time.Second {
				t.Errorf("%q: the connection ended after %v with %v, want no error after %v", start, time.Since(began), err, connectTimeout)
			}
		}
		if err := errors.Join(s.Shutdown(t.Context()), <-served); err != nil {
			t.Error(err)
		}
	})
}

// In both protocols, a connection is closed when the CA of its client certificate is removed.
func TestPort_ConnectionsEndWithTheirCertificate(t *testing.T) {
	var cas atomic.Pointer[x509.CertPool]
	c := Config{ClientCAs: cas.Load, Recheck: 10 * time.Millisecond}
	withAndWithoutTLS(t, c, func(s *Server) {
		if s.TLS != nil {
			cas.Store(s.TLS.ClientCAs)
		}
	}, func(t *testing.T, s *fixture) {
		if s.tls == nil {
			t.Skip("there are no certificates")
		}
		conns := map[string]net.Conn{http2Start: s.connect(t, "h2"), getPath: s.connect(t, "http/1.1")}
		for start, c := range conns {
			write(t, c, start)
			if _, err := io.ReadFull(c, make([]byte, 9)); err != nil {
				t.Fatal(err)
			}
		}
		cas.Store(x509.NewCertPool())
		for start, c := range conns {
			if _, err := io.Copy(io.Discard, c); errors.Is(err, os.ErrDeadlineExceeded) {
				t.Errorf("%.10q: the connection outlives the authority", start)
			}
		}
	})
}

// A client cannot know that the server is stopping, so it may send a request on an idle connection.
func TestShutdown_ServesOneMoreRequestOnAnIdleHTTPConnection(t *testing.T) {
	withAndWithoutTLS(t, Config{KeepAliveGrace: time.Hour}, nil, func(t *testing.T, s *fixture) {
		c := s.connect(t)
		replies := bufio.NewReader(c)
		get := func() *http.Response {
			t.Helper()
			if _, err := io.WriteString(c, getPath); err != nil {
				t.Fatal(err)
			}
			reply, err := http.ReadResponse(replies, nil)
			if err != nil {
				t.Fatalf("got %v, want a response", err)
			}
			reply.Body.Close()
			return reply
		}
		if get().Close {
			t.Fatal("the first response closes the connection")
		}

		ended := make(chan error, 1)
		go func() { ended <- s.Shutdown(deadline(t)) }()
		<-s.stopping.Done()
		if !get().Close {
			t.Fatal(`the response during shutdown lacks "Connection: close"`)
		}
		if err := <-ended; err != nil {
			t.Errorf("Shutdown: got %v, want it to end with the last connection", err)
		}
	})
}

func TestShutdown_ClosesIdleHTTPConnectionsAfterTheGrace(t *testing.T) {
	withAndWithoutTLS(t, Config{KeepAliveGrace: time.Millisecond}, nil, func(t *testing.T, s *fixture) {
		c := s.connect(t)
		if _, err := io.WriteString(c, getPath); err != nil {
			t.Fatal(err)
		}
		if _, err := http.ReadResponse(bufio.NewReader(c), nil); err != nil {
			t.Fatal(err)
		}
		if err := s.Shutdown(deadline(t)); err != nil {
			t.Errorf("Shutdown: got %v, want it to close the idle connection", err)
		}
	})
}

// Shutdown closes connections that have sent nothing, and waits for requests in progress. When its context
// ends, it cancels these requests. In either case, it returns only after their handlers have returned.
func TestShutdown_WaitsForRequests(t *testing.T) {
	for _, cut := range []bool{false, true} {
		var begun, finish chan struct{}
		var running atomic.Int32
		work := func(ctx context.Context) {
			running.Add(1)
			defer running.Add(-1)
			begun <- struct{}{}
			if cut {
				<-ctx.Done()
			} else {
				<-finish
			}
		}

		withAndWithoutTLS(t, Config{}, func(s *Server) {
			begun, finish = make(chan struct{}), make(chan struct{})
			s.Handle(Handler{Pattern: "/work", Rule: writeRule, Handler: http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { work(r.Context()) })})
			s.Register(serviceWith("a.Service", func(ctx context.Context) error { work(ctx); return nil }))
			s.Transcode(testTranscoding)
		}, func(t *testing.T, s *fixture) {
			silent, responses := s.connect(t), make(chan error, 3)
			go func() { responses <- invoke(deadline(t), s.grpc, "a.Service") }()
			<-begun
			for _, path := range []string{"/work", "/json/do"} {
				go func() {
					r, err := s.http.Post(s.url+path, "", nil)
					if err == nil {
						r.Body.Close()
						if r.StatusCode != http.StatusOK {
							err = errors.New(r.Status)
						}
					}
					responses <- err
				}()
				<-begun
			}

			ctx, cancel := context.WithCancel(t.Context())
			ended := make(chan error)
			go func() {
				err := s.Shutdown(ctx)
				if n := running.Load(); n != 0 {
					t.Errorf("%d handlers outlive Shutdown", n)
				}
				ended <- err
			}()
			if _, err := io.Copy(io.Discard, silent); errors.Is(err, os.ErrDeadlineExceeded) {
				t.Error("a silent connection outlives the server")
			}

			if cut {
				cancel()
			} else {
				close(finish)
			}
			for range 3 {
				if err := <-responses; (err != nil) != cut {
					t.Errorf("a request: got %v, want failure = %v", err, cut)
				}
			}
			if err := <-ended; (err != nil) != cut {
				t.Errorf("Shutdown: got %v, want failure = %v", err, cut)
			}
			cancel()
		})
	}
}
