// Package guard serves the client port, which speaks gRPC and HTTP/1.1 on one address.
// This package is not part of the supported API and may change in any version.
//
// Each API is implemented by an adapter package, which registers its gRPC services and HTTP handlers here
// with a Rule for each method. The guard is the middleware in front of all of them. It handles
// authentication, limits, deadlines, metrics, traces, auditing and shutdown uniformly, so a client cannot
// bypass a rule by switching protocols.
//
// Memory, connections and concurrency are limited by budgets (see work.Budget). Each call is charged to an
// owner, such as a tenant, a key or an address, and each owner may use only a share of a budget.
package guard

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/peer"
)

const (
	// connectTimeout limits the handshakes of a new connection, and the time for an HTTP request's headers.
	connectTimeout = 10 * time.Second
	// After keepaliveTime without traffic, a gRPC connection is pinged and an HTTP connection is closed.
	keepaliveTime = 2 * time.Minute
	// keepaliveTimeout is how long a client has to acknowledge a ping before its connection is closed.
	keepaliveTimeout = 20 * time.Second
	// keepaliveMinimum is the shortest allowed time between a client's pings. If a client pings more often,
	// its connection is closed.
	keepaliveMinimum = 10 * time.Second
	// maxConnStreams limits the concurrent requests on one gRPC connection. Additional requests wait in the
	// client.
	maxConnStreams = 1024

	// streamWindow is the flow control window of a stream: how many bytes a client may send before the
	// handler reads them. It is fixed, because gRPC would otherwise grow it to 16 MiB. gRPC also queues about
	// this many bytes for a client that is not reading.
	streamWindow = 64 << 10
	// connWindow is the flow control window of a connection. It can be large, because it has no effect on
	// memory use. gRPC replenishes this window as soon as data arrives, whether or not a handler reads the
	// data.
	connWindow = 16 << 20

	// streamWorkers is the number of long-lived goroutines that handle gRPC requests. Reusing goroutines
	// avoids growing a new stack for every check, which took 17% of the server's CPU time. If all workers are
	// busy, a request gets a new goroutine.
	streamWorkers = 128
)

// A Server serves the methods that API adapters register, along with gRPC's health service, on any number of
// listeners. Register, Handle, Transcode and Gateway must be called before Serve. The other methods are safe
// for concurrent use.
type Server struct {
	// Config is the server's configuration with defaults filled in. API adapters use its Log and Meter.
	Config

	// slowLog is nil if Config.SlowRequestThreshold is 0.
	slowLog *slowLog

	// methods holds all registered methods and routes, keyed by Method.Name.
	methods map[string]*method
	pools   pools
	conns   *connTable
	// readers tracks the open streams that read data. It maps each stream's *call to its start time.
	readers                    sync.Map
	unauthenticated, overLimit *rejectionLog
	origins                    *http.CrossOriginProtection
	// withIgnoredFields counts the requests in which a GatewayCodec has ignored unknown fields.
	withIgnoredFields atomic.Uint64

	port   *port
	grpc   *grpc.Server
	http   *http.Server
	paths  *http.ServeMux
	health *health.Server
	// healthServices lists the names that the health service knows, including "" for the whole server.
	healthServices []string

	// stopping is canceled when Shutdown begins. That ends long streams and unfinished handshakes.
	stopping context.Context
	stop     context.CancelFunc
}

// New returns a Server. Its health is NOT_SERVING until SetReady(true) is called.
func New(config Config) *Server {
	config = config.withDefaults()
	server := &Server{Config: config, health: health.NewServer(), paths: http.NewServeMux()}
	server.stopping, server.stop = context.WithCancel(context.Background())
	server.methods = map[string]*method{}
	server.pools = newPools(config)
	server.unauthenticated = newRejectionLog(config.Log, "rejected requests without a valid key")
	server.overLimit = newRejectionLog(config.Log, "rejected requests above a limit")
	server.conns = newConnTable(config.MaxConnections, config.TrustedProxies, server.overLimit)
	if config.MaxTokenBytes > 0 {
		// With long headers, an anonymous connection can take about twice as much memory.
		server.conns.maxAnonymous = max(server.conns.maxAnonymous/2, 2)
	}
	server.slowLog = newSlowLog(config.Log, config.SlowRequestThreshold)
	server.port = newPort(config, server.conns, server.stopping)

	// The gRPC server accepts all connections, and server.port hands the HTTP ones to the HTTP server.
	server.grpc = grpc.NewServer(
		grpc.StaticStreamWindowSize(streamWindow),
		grpc.StaticConnWindowSize(connWindow),
		grpc.MaxHeaderListSize(uint32(server.port.maxHeaders)),
		grpc.MaxConcurrentStreams(maxConnStreams),
		grpc.ConnectionTimeout(connectTimeout),
		// Without MaxConnectionAgeGrace, the streams of an old connection may stay open forever.
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: keepaliveTime, Timeout: keepaliveTimeout, MaxConnectionAge: config.MaxConnectionAge}),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: keepaliveMinimum, PermitWithoutStream: true}),
		grpc.WaitForHandlers(true),
		grpc.NumStreamWorkers(streamWorkers),
		grpc.ForceServerCodecV2(outgoingCodec{}),
		grpc.Creds(server.port),
		grpc.InTapHandle(server.admitHeaders),
	)

	server.http = &http.Server{
		Handler:           server.port.renewHTTP(server.port.rejectGRPC(rejectLongURLs(server.paths))),
		ReadHeaderTimeout: connectTimeout,
		ReadTimeout:       config.MaxStall,
		WriteTimeout:      2 * config.MaxStall, // includes the time to read the body and compute the response
		IdleTimeout:       keepaliveTime,
		MaxHeaderBytes:    httpHeaderBytes(config.MaxTokenBytes) - 4<<10, // net/http reads 4 to 8 KiB more
		ErrorLog:          slog.NewLogLogger(config.Log.Handler(), slog.LevelDebug),
		// The type assertions below cannot fail, because every connection comes from server.port.
		ConnContext: func(ctx context.Context, c net.Conn) context.Context {
			return peer.NewContext(ctx, &peer.Peer{Addr: c.RemoteAddr(), LocalAddr: c.LocalAddr(), AuthInfo: c.(*conn)})
		},
		ConnState: func(c net.Conn, state http.ConnState) {
			if state == http.StateClosed {
				close(c.(*conn).served)
			}
		},
	}

	// Set up the parts that every server has: the allowed origins, the health service and the handler for
	// unknown paths.
	server.allowOrigins(config.CORSAllowedOrigins)
	healthService := Service{Desc: &healthpb.Health_ServiceDesc, Impl: server.health, Rules: healthRules, Bare: true, MaxRequestBytes: 1 << 10}
	server.grpc.RegisterService(server.wrapService(healthService), server.health)
	server.addHealthService("")
	server.Handle(unknownPath)
	return server
}

var healthRules = Rules{
	"Check": {Kind: KindCheck, Auth: AuthProbe, OnEdge: true},
	"List":  {Kind: KindCheck, Auth: AuthProbe, OnEdge: true},
	"Watch": {Kind: KindLongStream, Auth: AuthProbe, OnEdge: true},
}

func (s *Server) addHealthService(name string) {
	s.healthServices = append(s.healthServices, name)
	s.health.SetServingStatus(name, healthpb.HealthCheckResponse_NOT_SERVING)
}

// ServeHealth responds to an HTTP request with the state of gRPC's health service. The status is 200 if the
// server is serving, and 503 otherwise.
func (s *Server) ServeHealth(w http.ResponseWriter, r *http.Request) {
	state, _ := s.health.Check(r.Context(), &healthpb.HealthCheckRequest{}) // fails only for unknown services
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

// GetServiceInfo describes the registered gRPC services. gRPC's reflection service calls it.
func (s *Server) GetServiceInfo() map[string]grpc.ServiceInfo { return s.grpc.GetServiceInfo() }

// Handle adds routes for HTTP/1.1. It panics if one has no valid rule.
func (s *Server) Handle(handlers ...Handler) {
	for _, h := range handlers {
		s.paths.Handle(h.Pattern, s.handlerRoute(h))
	}
}

// Serve accepts connections on lis, and closes lis before it returns. It returns nil after Shutdown, or an
// error if lis fails.
func (s *Server) Serve(lis net.Listener) error {
	go func() { _ = s.http.Serve(s.port) }() // ends with Shutdown
	if err := s.grpc.Serve(lis); err != nil && !errors.Is(err, grpc.ErrServerStopped) {
		return err
	}
	return nil
}

// SetReady sets the health status of every service. It does not block requests, because a node that is not
// ready rejects them itself.
func (s *Server) SetReady(ready bool) {
	state := healthpb.HealthCheckResponse_NOT_SERVING
	if ready {
		state = healthpb.HealthCheckResponse_SERVING
	}
	for _, name := range s.healthServices {
		s.health.SetServingStatus(name, state)
	}
}

// Shutdown reports NOT_SERVING, stops accepting connections, asks clients to disconnect, and waits for running
// requests to finish. If ctx is done first, Shutdown cancels the running requests and returns ctx's error.
func (s *Server) Shutdown(ctx context.Context) error {
	s.health.Shutdown()
	s.stop()
	done := make(chan struct{})
	go func() {
		// HTTP/1.1 has no GOAWAY. Closing an idle connection fails the request that its client is about to
		// send, so first let busy clients learn from a response that they must reconnect.
		select {
		case <-time.After(s.KeepAliveGrace):
		case <-done:
		}
		_ = s.http.Shutdown(ctx)
	}()
	go func() {
		s.grpc.GracefulStop() // also waits for HTTP connections; see port.ServerHandshake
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
