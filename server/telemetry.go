package server

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"github.com/pemba-authz/pemba/cluster"
	"github.com/pemba-authz/pemba/internal/api/guard"
	"github.com/pemba-authz/pemba/internal/authz"
	"github.com/pemba-authz/pemba/internal/telemetry"
)

// TelemetryConfig configures metrics, probes and traces.
type TelemetryConfig struct {
	// AdminAddr is the address, HOST:PORT, for /metrics, /healthz, /readyz and, only from this
	// machine, /debug/pprof/ over plain HTTP. "" = they are not served.
	AdminAddr string

	// AdminOptional lets the node start without AdminAddr if another process uses it.
	AdminOptional bool

	// OTLPEndpoint is the OTLP/gRPC endpoint for traces, http://HOST:PORT or https. "" = no traces.
	OTLPEndpoint string

	// TraceRatio is the share of requests to trace, from 0 to 1, in addition to those that callers
	// trace.
	TraceRatio float64
}

func (c *TelemetryConfig) validate() error {
	if c.OTLPEndpoint != "" {
		if err := telemetry.CheckEndpoint(c.OTLPEndpoint); err != nil {
			return fmt.Errorf("--otlp-endpoint %q: %w", c.OTLPEndpoint, err)
		}
	}
	if !(c.TraceRatio >= 0 && c.TraceRatio <= 1) {
		return fmt.Errorf("--trace-ratio %g: it must be between 0 and 1", c.TraceRatio)
	}
	return nil
}

// A monitor has the metrics, probes and traces of a node.
type monitor struct {
	meter    *telemetry.Meter            // nil = there are no readers
	syncs    prometheus.Histogram        // of the Raft log
	tracer   *telemetry.Tracer           // nil = off
	flush    func(context.Context) error // of traces; nil = off
	admin    *http.Server                // nil = off
	log      *slog.Logger
	measured atomic.Pointer[measured] // nil = the node is starting
	serving  context.Context          // ends when the node begins to stop
}

// openMonitor starts the admin listener and traces; the caller closes the monitor. When ctx ends, probes
// report that the node is stopping.
func (s *Server) openMonitor(ctx context.Context) (*monitor, error) {
	c, m := &s.config.Telemetry, &monitor{log: s.log, serving: ctx}
	m.syncs = prometheus.NewHistogram(prometheus.HistogramOpts{
		Name: "pemba_disk_sync_duration_seconds", Help: "Time to write and sync log entries, the term or the vote.",
		Buckets: prometheus.ExponentialBuckets(0.000125, 2, 17), // up to 8 s
	})
	if c.OTLPEndpoint != "" {
		var err error
		m.tracer, m.flush, err = telemetry.Export(context.Background(), telemetry.ExportConfig{
			Endpoint: c.OTLPEndpoint, Ratio: c.TraceRatio, Version: s.config.Version, NodeID: s.config.NodeID, Log: s.log,
		})
		if err != nil {
			return nil, err
		}
	}
	listener, err := c.listenAdmin(s.log)
	if err != nil {
		m.close()
		return nil, err
	}
	if listener != nil {
		m.meter = &telemetry.Meter{}
		metrics := prometheus.NewRegistry()
		metrics.MustRegister(m, m.syncs, collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
		m.admin = serveAdmin(listener, metrics, m.notReady, s.log)
		s.adminAddr = listener.Addr().String()
		s.log.Info("serving metrics and probes", "addr", s.adminAddr)
	}
	return m, nil
}

// observeSync records the duration of a disk sync.
func (m *monitor) observeSync(d time.Duration) { m.syncs.Observe(d.Seconds()) }

// Describe names no metrics: which there are depends on the configuration.
func (m *monitor) Describe(chan<- *prometheus.Desc) {}

// Collect reads the counters, once the node has started.
func (m *monitor) Collect(out chan<- prometheus.Metric) {
	if node := m.measured.Load(); node != nil {
		node.collect(out)
	}
}

// notReady returns why the node is not ready, "" = it is.
func (m *monitor) notReady() string {
	node := m.measured.Load()
	switch {
	case node == nil:
		return "the node is starting"
	case m.serving.Err() != nil:
		return "the node is stopping"
	case !node.service.Ready():
		if err := node.joining(); err != nil {
			return "the node waits for its cluster: " + err.Error()
		}
		return "the node is catching up"
	case !node.service.Serving():
		return "the node has had no contact with a leader for too long"
	}
	return ""
}

// part traces the parts of requests below the front door.
func (m *monitor) part(node *cluster.Node) authz.StartSpan {
	if m.tracer == nil {
		return nil
	}
	return func(ctx context.Context, name string) (context.Context, func(error)) {
		if !m.tracer.Traces(ctx) {
			return ctx, func(error) {}
		}
		if name == "propose" && node.Status().State != "Leader" {
			name = "forward" // to the leader, with the answer
		}
		ctx, span := m.tracer.Part(ctx, name)
		return ctx, func(err error) {
			if err != nil {
				span.Failed("")
			}
			span.End()
		}
	}
}

// healthInterval is how often a server's health is updated.
const healthInterval = 100 * time.Millisecond

// updateHealth returns a function that updates the gRPC health of a server. During a shutdown, the server
// does that itself.
func updateHealth(service *authz.Service, guardServer *guard.Server) func() {
	was := service.Serving()
	guardServer.SetReady(was)
	return func() {
		if is := service.Serving(); is != was {
			guardServer.SetReady(is)
			was = is
		}
	}
}

// close ends m and sends the remaining traces.
func (m *monitor) close() {
	m.measured.Store(nil)
	if m.admin != nil {
		closeAdmin(m.admin)
	}
	if m.flush != nil {
		ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
		defer cancel()
		if err := m.flush(ctx); err != nil {
			m.log.Warn("the last traces were not sent", "err", err)
		}
	}
}
