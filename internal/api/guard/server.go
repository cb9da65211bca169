// Package guard serves the client port: gRPC and HTTP/1.1 on one address. Front doors
// provide gRPC services and HTTP handlers; the guard puts the same rules around both.
package guard

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/peer"
)

const (
	connectTimeout   = 10 * time.Second // for the handshakes of a new connection, and for the headers of an HTTP request
	keepaliveTime    = 2 * time.Minute  // an idle gRPC connection is probed after this; one of HTTP is closed
	keepaliveTimeout = 20 * time.Second // a connection is closed when a probe is not answered
	keepaliveMinimum = 10 * time.Second // connections of clients that probe more often are closed
	maxConnStreams   = 1024             // requests in progress on one gRPC connection; more wait in the client

	// streamWindow is what a client may send on a stream before its handler reads, and about what gRPC
	// queues for a client that does not read. By default, gRPC would raise the first to 16 MiB.
	streamWindow = 64 << 10
	connWindow   = 16 << 20 // holds no memory: gRPC renews it when data arrives

	// streamWorkers is the number of permanent goroutines that handle requests. Their stacks are
	// already large enough for a walk; growing those of new goroutines took 17 % of the process's
	// time. If there are more requests at the same time, the others get new goroutines.
	streamWorkers = 128
)

// A Server serves what front doors register, and gRPC health, on any number of
// listeners. Register and Handle come before Serve; the other methods may be called
// from any goroutine.
type Server struct {
	Config // with defaults; front doors use its Log, Meter and Tracer

	SlowLog *SlowLog // for requests that the guard cannot see; nil = off

	methods                    map[string]*method // the table of rules, by name
	pools                      pools
	conns                      *connTable
	unauthenticated, overLimit *refusalLog
	origins                    *http.CrossOriginProtection

	port           *port
	grpc           *grpc.Server
	http           *http.Server
	paths          *http.ServeMux
	health         *health.Server
	healthServices []string // of the services that health knows, "" included

	// stopping is cancelled when Shutdown begins; it ends what has no end of its own.
	stopping context.Context
	stop     context.CancelFunc
}

// New makes a Server. Its health is NOT_SERVING until SetReady(true).
func New(c Config) *Server {
	c = c.withDefaults()
	s := &Server{Config: c, health: health.NewServer(), paths: http.NewServeMux()}
	s.stopping, s.stop = context.WithCancel(context.Background())
	s.methods, s.pools = map[string]*method{}, newPools(c)
	s.unauthenticated = newRefusalLog(c.Log, "refused requests without a valid key")
	s.overLimit = newRefusalLog(c.Log, "refused requests above a limit")
	s.conns = newConnTable(c.MaxConnections, s.overLimit)
	s.SlowLog = newSlowLog(c.Log, c.LogSlow)
	s.port = newPort(c, s.conns, s.stopping)
	options := []grpc.ServerOption{
		grpc.StaticStreamWindowSize(streamWindow),
		grpc.StaticConnWindowSize(connWindow),
		grpc.MaxHeaderListSize(uint32(maxHeaderBytes + c.MaxTokenBytes)),
		grpc.MaxConcurrentStreams(maxConnStreams),
		grpc.ConnectionTimeout(connectTimeout),
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: keepaliveTime, Timeout: keepaliveTimeout}),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: keepaliveMinimum, PermitWithoutStream: true}),
		grpc.WaitForHandlers(true),
		grpc.NumStreamWorkers(streamWorkers),
		grpc.ForceServerCodecV2(outgoingCodec{}),
		grpc.Creds(s.port),
	}
	if c.MaxTokenBytes > 0 {
		options = append(options, grpc.InTapHandle(s.limitAnonymousHeaders))
	}
	s.grpc = grpc.NewServer(options...)
	s.http = &http.Server{
		Handler:           s.port.refuseGRPC(s.paths),
		ReadHeaderTimeout: connectTimeout,
		ReadTimeout:       c.MaxStall,
		WriteTimeout:      2 * c.MaxStall, // from the end of the headers, so with the time for the answer
		IdleTimeout:       keepaliveTime,
		MaxHeaderBytes:    maxHeaderBytes + c.MaxTokenBytes - 4<<10, // net/http reads 4 to 8 KiB more
		ErrorLog:          slog.NewLogLogger(c.Log.Handler(), slog.LevelDebug),
		// Both assertions hold because the server's only listener is s.port.
		ConnContext: func(ctx context.Context, c net.Conn) context.Context {
			return peer.NewContext(ctx, &peer.Peer{Addr: c.RemoteAddr(), LocalAddr: c.LocalAddr(), AuthInfo: c.(*conn)})
		},
		ConnState: func(c net.Conn, state http.ConnState) {
			if state == http.StateClosed {
				close(c.(*conn).served)
			}
		},
	}
	s.allowOrigins(c.AllowOrigins)
	healthService := Service{Desc: &healthpb.Health_ServiceDesc, Impl: s.health, Rules: healthRules, Bare: true, MaxRequestBytes: 1 << 10}
	s.grpc.RegisterService(s.wrapService(healthService), s.health)
	s.addHealthService("")
	s.Handle(unknownPath)
	return s
}

var healthRules = Rules{
	"Check": {Kind: KindCheck, Auth: AuthProbe},
	"List":  {Kind: KindCheck, Auth: AuthProbe},
	"Watch": {Kind: KindLongStream, Auth: AuthProbe},
}

func (s *Server) addHealthService(name string) {
	s.healthServices = append(s.healthServices, name)
	s.health.SetServingStatus(name, healthpb.HealthCheckResponse_NOT_SERVING)
}

// ServeHealth answers an HTTP request with the state of gRPC health: status 200 or 503.
func (s *Server) ServeHealth(w http.ResponseWriter, r *http.Request) {
	state, _ := s.health.Check(r.Context(), &healthpb.HealthCheckRequest{}) // "" is a known service
	w.Header().Set("Content-Type", "application/json")
	if state.GetStatus() != healthpb.HealthCheckResponse_SERVING {
		w.WriteHeader(http.StatusServiceUnavailable)
	}
	fmt.Fprintf(w, `{"status":%q}`, state.GetStatus())
}

// Register adds gRPC services. It panics if a method has no valid rule.
func (s *Server) Register(services ...Service) {
	for _, service := range services {
		s.grpc.RegisterService(s.wrapService(service), service.Impl)
		s.addHealthService(service.Desc.ServiceName)
	}
}

// GetServiceInfo describes the gRPC services, for reflection.
func (s *Server) GetServiceInfo() map[string]grpc.ServiceInfo { return s.grpc.GetServiceInfo() }

// Handle adds routes for HTTP/1.1. It panics if one has no valid rule.
func (s *Server) Handle(handlers ...Handler) {
	for _, h := range handlers {
		s.paths.Handle(h.Pattern, s.handlerRoute(h))
	}
}

// Serve accepts connections until Shutdown, and then returns nil, or until lis
// fails. It closes lis.
func (s *Server) Serve(lis net.Listener) error {
	go func() { _ = s.http.Serve(s.port) }() // ends with Shutdown
	if err := s.grpc.Serve(lis); err != nil && !errors.Is(err, grpc.ErrServerStopped) {
		return err
	}
	return nil
}

// SetReady tells gRPC health, for every service, whether this node answers.
// Requests are not refused by it: a node that is not ready refuses them itself.
func (s *Server) SetReady(ready bool) {
	state := healthpb.HealthCheckResponse_NOT_SERVING
	if ready {
		state = healthpb.HealthCheckResponse_SERVING
	}
	for _, name := range s.healthServices {
		s.health.SetServingStatus(name, state)
	}
}

// Shutdown reports NOT_SERVING, refuses new requests and waits for those in progress. If ctx ends
// first, it cancels them and returns ctx's error.
func (s *Server) Shutdown(ctx context.Context) error {
	s.health.Shutdown()
	s.stop()
	go func() { _ = s.http.Shutdown(ctx) }()
	done := make(chan struct{})
	go func() {
		s.grpc.GracefulStop() // waits for HTTP connections, too: see port
		close(done)
	}()
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		s.http.Close()
		s.grpc.Stop()
		<-done
		return ctx.Err()
	}
}
