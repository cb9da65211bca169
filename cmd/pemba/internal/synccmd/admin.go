package synccmd

import (
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/pemba-authz/pemba/dbsync"
	"github.com/pemba-authz/pemba/internal/system"
)

// serveAdmin serves a handler on addr until stop is called.
func serveAdmin(addr string, handler http.Handler, log *slog.Logger) (stop func(), err error) {
	listener, err := net.Listen("tcp", addr)
	if err != nil {
		return nil, fmt.Errorf("--admin-addr: listen on %s: %w", addr, system.RootCause(err))
	}
	log.Info("serving metrics and probes", "addr", listener.Addr().String())
	server := &http.Server{
		Handler:           handler,
		ReadHeaderTimeout: 10 * time.Second,
		WriteTimeout:      time.Minute,
		IdleTimeout:       2 * time.Minute,
		MaxHeaderBytes:    64 << 10,
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		if err := server.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
			log.Error("the admin listener failed", "err", err)
		}
	}()
	return func() {
		_ = server.Close() // The process is about to end.
		<-done
	}, nil
}

// newAdminHandler returns the HTTP handler that serves metrics and health probes for "pemba sync follow".
func newAdminHandler(name string, status func() dbsync.Status, otherMetrics ...prometheus.Collector) http.Handler {
	registry := prometheus.NewRegistry()
	registry.MustRegister(otherMetrics...)
	prometheus.WrapRegistererWith(prometheus.Labels{"sync": name}, registry).MustRegister(prometheus.CollectorFunc(func(out chan<- prometheus.Metric) {
		collect(status(), out)
	}))
	mux := http.NewServeMux()
	mux.Handle("GET /metrics", promhttp.HandlerFor(registry, promhttp.HandlerOpts{MaxRequestsInFlight: 4}))
	// The liveness probe always succeeds, because the follower retries by itself and a restart would not
	// help.
	mux.HandleFunc("GET /healthz", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "ok") })
	// Report a standby follower as ready. During a rolling update, the new follower stays on standby until
	// the old one stops, and the old one is not stopped until the new one is ready.
	mux.HandleFunc("GET /readyz", func(w http.ResponseWriter, _ *http.Request) {
		state := status().State
		if state == dbsync.StateStarting || state == dbsync.StateFailing {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
		fmt.Fprintln(w, state)
	})
	return mux
}

var states = []dbsync.State{dbsync.StateStarting, dbsync.StateStandby, dbsync.StateLeading, dbsync.StateReleased, dbsync.StateFailing}

// collect sends the metrics that describe s.
func collect(s dbsync.Status, out chan<- prometheus.Metric) {
	send := func(kind prometheus.ValueType, name, help string, value float64, labels prometheus.Labels) {
		out <- prometheus.MustNewConstMetric(prometheus.NewDesc(name, help, nil, labels), kind, value)
	}
	const gauge, counter = prometheus.GaugeValue, prometheus.CounterValue
	for _, state := range states {
		send(gauge, "pemba_sync_follower_state", "1 for the follower's state, otherwise 0.", oneIf(s.State == state), prometheus.Labels{"state": string(state)})
	}
	for _, kind := range dbsync.FaultKinds() {
		has := slices.ContainsFunc(s.Faults, func(f dbsync.Fault) bool { return f.Kind == kind })
		send(gauge, "pemba_sync_follower_fault", "1 while the sync has a fault of this kind, otherwise 0.", oneIf(has), prometheus.Labels{"kind": string(kind)})
	}
	send(gauge, "pemba_sync_follower_lag_seconds", "Time since the follower's last complete round; 0 on a standby.", s.Lag.Seconds(), nil)
	send(gauge, "pemba_sync_follower_invalid_rows", "Rows that cannot be tuples.", float64(s.BadRows), nil)
	send(counter, "pemba_sync_follower_rounds_total", "Finished rounds.", float64(s.Rounds), nil)
	send(counter, "pemba_sync_follower_comparisons_total", "Finished comparisons of all tuples.", float64(s.Comparisons), nil)
	send(counter, "pemba_sync_follower_written_tuples_total", "Tuples that were written or deleted.", float64(s.Written), nil)
	send(counter, "pemba_sync_follower_drift_tuples_total", "Differences without a mark that periodic comparisons have found.", float64(s.Drift), nil)
	send(counter, "pemba_sync_follower_errors_total", "Errors after which the follower started again.", float64(s.Errors), nil)
}

func oneIf(condition bool) float64 {
	if condition {
		return 1
	}
	return 0
}
