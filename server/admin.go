package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/pprof"
	"net/url"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/pemba-authz/pemba/internal/system"
	"github.com/pemba-authz/pemba/internal/system/descriptors"
)

// listenAdmin opens the admin listener. It returns nil, nil if AdminAddr is empty.
//
// If AdminOptional is set, a failure to listen is only logged, and the result is also nil, nil. This lets a
// second node start on the same machine.
func (c *TelemetryConfig) listenAdmin(log *slog.Logger) (net.Listener, error) {
	if c.AdminAddr == "" {
		return nil, nil
	}
	listener, err := net.Listen("tcp", c.AdminAddr)
	if err == nil {
		return descriptors.Limit(listener, descriptors.Peers, log), nil
	}
	err = fmt.Errorf("--admin-addr: listen on %s: %w", c.AdminAddr, system.RootCause(err))
	if c.AdminOptional {
		log.Info("metrics are not available because the admin address cannot be used; choose another with --admin-addr", "err", err)
		return nil, nil
	}
	return nil, err
}

// serveAdmin starts serving metrics, probes and profiles over plain HTTP. The readiness probe calls notReady,
// which must return the reason why the node is not ready, or "" if it is ready.
func serveAdmin(listener net.Listener, metrics prometheus.Gatherer, notReady func() string, log *slog.Logger) *http.Server {
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", promhttp.HandlerFor(metrics, promhttp.HandlerOpts{
		ErrorLog:            slog.NewLogLogger(log.Handler(), slog.LevelError),
		MaxRequestsInFlight: 4,
		Timeout:             time.Minute,
	}))

	mux.HandleFunc("GET /healthz", serveLiveness)
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, _ *http.Request) {
		if why := notReady(); why != "" {
			http.Error(w, why, http.StatusServiceUnavailable)
			return
		}
		fmt.Fprintln(w, "ok")
	})

	mux.HandleFunc("/debug/pprof/", loopbackOnly(pprof.Index))
	// Do not serve /debug/pprof/cmdline, because the command line may contain a database password.
	mux.HandleFunc("/debug/pprof/profile", loopbackOnly(pprof.Profile))
	mux.HandleFunc("/debug/pprof/symbol", loopbackOnly(pprof.Symbol))
	mux.HandleFunc("/debug/pprof/trace", loopbackOnly(pprof.Trace))

	server := &http.Server{
		Handler:           mux,
		ReadHeaderTimeout: 10 * time.Second,
		IdleTimeout:       2 * time.Minute,
		MaxHeaderBytes:    64 << 10,
		ErrorLog:          slog.NewLogLogger(log.Handler(), slog.LevelDebug),
	}
	go func() {
		if err := server.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
			log.Error("the admin listener failed", "err", err)
		}
	}()
	return server
}

// serveLiveness serves the liveness probe. It always succeeds.
func serveLiveness(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "ok") }

// closeAdmin shuts down the admin server. Open requests have one second to finish.
func closeAdmin(server *http.Server) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	if server.Shutdown(ctx) != nil {
		server.Close()
	}
}

// loopbackOnly wraps h so that only clients on this machine can use it. It protects the profiles,
// which take CPU time and reveal how the program works.
//
// The handler also requires the Host header to name a loopback address. Otherwise a web page could
// make its own name resolve to loopback and read the response in a browser on this machine (DNS
// rebinding).
func loopbackOnly(h http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		remoteHost, _, err := net.SplitHostPort(r.RemoteAddr)
		requestedHost := (&url.URL{Host: r.Host}).Hostname() // without port and brackets
		if err != nil || !system.IsLoopback(remoteHost) || !system.IsLoopback(requestedHost) {
			http.Error(w, "profiles are available only at a loopback address, for example http://localhost; use a tunnel from other machines", http.StatusForbidden)
			return
		}
		h(w, r)
	}
}
