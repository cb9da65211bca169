// Package server assembles a node: it opens the data directory, serves clients and other
// nodes, and shuts down in order. "pemba serve" is this package behind flags.
package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"time"

	"github.com/pemba-authz/pemba/check"
	"github.com/pemba-authz/pemba/cluster"
	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/internal/api/authzen"
	"github.com/pemba-authz/pemba/internal/api/console"
	"github.com/pemba-authz/pemba/internal/api/guard"
	"github.com/pemba-authz/pemba/internal/api/native"
	"github.com/pemba-authz/pemba/internal/api/openfga"
	"github.com/pemba-authz/pemba/internal/api/spicedb"
	"github.com/pemba-authz/pemba/internal/authz"
	"github.com/pemba-authz/pemba/internal/decisionlog"
	"github.com/pemba-authz/pemba/internal/iam/catalogue"
	"github.com/pemba-authz/pemba/internal/iam/credential"
	"github.com/pemba-authz/pemba/internal/system"
	"github.com/pemba-authz/pemba/internal/system/descriptors"
)

// ErrFailed ends a server whose node cannot continue, for example because its disk failed. End
// the process, too: a write that hangs may still land, and the data directory stays locked.
var ErrFailed = errors.New("the node stops because it cannot continue")

// ErrNotReady is the error of Open if its context ended while the node waited for others.
var ErrNotReady = errors.New("the node has not become ready")

// A Server is a running node. Its methods may be called from any goroutine.
type Server struct {
	config Config // with defaults
	log    *slog.Logger

	// What config names, loaded.
	tls       *reloader[tlsServer]  // of clients; nil = plaintext
	callers   *callers              // who clients are and what they may do; nil = they need no key
	nodeTLS   *reloader[nodeTLS]    // nil = plaintext
	master    *credential.MasterKey // nil = no IAM layer
	oldMaster *credential.MasterKey
	policy    *policy          // to write before the node is ready; nil = none
	decisions *decisionlog.Log // nil = none

	jobs    *jobs         // they end after the node
	reloads chan struct{} // capacity 1; see Reload

	addr      string        // of clients; this and adminAddr are set before ready is closed
	adminAddr string        // "" = nowhere
	ready     chan struct{} // closed when Open may return
	stop      context.CancelCauseFunc
	done      chan struct{} // closed when run has returned
	err       error         // of run; set before done is closed
}

// Open starts a node and returns when it is ready; a node of a cluster has then found the
// others and caught up. ctx bounds only the start. The caller closes the server.
func Open(ctx context.Context, c Config) (*Server, error) {
	s := newServer(c)
	running, stop := context.WithCancelCause(context.Background())
	s.stop = stop
	go func() {
		defer close(s.done)
		if s.err = s.run(running, false); errors.Is(s.err, cluster.ErrRestoreDue) {
			s.jobs = newJobs()
			s.err = s.run(running, true)
		}
	}()
	select {
	case <-s.ready:
		return s, nil
	case <-ctx.Done():
		stop(context.Cause(ctx))
	case <-s.done:
	}
	if err := s.Close(); err != nil {
		return nil, err
	}
	return nil, fmt.Errorf("%w: %w", ErrNotReady, context.Cause(ctx))
}

func newServer(c Config) *Server {
	c = c.withDefaults()
	return &Server{config: c, log: c.Log, jobs: newJobs(), reloads: make(chan struct{}, 1), ready: make(chan struct{}), done: make(chan struct{})}
}

// Addr is the address, HOST:PORT, at which the server answers clients.
func (s *Server) Addr() string { return s.addr }

// ConsoleURL is the address of the web console.
func (s *Server) ConsoleURL() string {
	if u := s.config.publicURL(); u != nil {
		return u.String() + console.Path
	}
	scheme := "http://"
	if s.config.TLSCert != "" {
		scheme = "https://"
	}
	host, port, _ := net.SplitHostPort(s.addr) // of a listener
	if ip, err := netip.ParseAddr(host); err == nil && ip.IsUnspecified() {
		host = "localhost"
	}
	return scheme + net.JoinHostPort(host, port) + console.Path
}

// AdminAddr is the address of metrics and probes, "" = they are not served.
func (s *Server) AdminAddr() string { return s.adminAddr }

// Done is closed when the server has ended, by Close or because it cannot continue.
func (s *Server) Done() <-chan struct{} { return s.done }

// Close lets requests finish for Config.ShutdownTimeout, and stops the node. If the server has
// ended before, it returns why: ErrFailed if the node has failed.
func (s *Server) Close() error {
	s.stop(nil)
	<-s.done
	return s.err
}

// run is the life of a server: it returns nil after ctx has ended, or why the server cannot continue.
// With restore, it first creates the data directory from a backup.
func (s *Server) run(ctx context.Context, restore bool) (err error) {
	if err := s.config.validate(); err != nil {
		return err
	}
	if err := checkDataDir(s.config.DataDir); err != nil {
		return err
	}
	if err := guard.ProbeGRPC(); err != nil {
		return err
	}
	defer s.jobs.stop()
	if err := s.load(); err != nil {
		return err
	}
	m, err := s.openMonitor(ctx)
	if err != nil {
		return err
	}
	defer m.close()
	if restore { // now, so that liveness probes are answered
		if err := s.restore(ctx); ctx.Err() != nil {
			return nil
		} else if err != nil {
			return err
		}
	}
	// A second server started by mistake fails at once.
	listener, err := s.listen()
	if err != nil {
		return err
	}
	if s.decisions, err = s.config.DecisionLog.open(s.log); err != nil {
		listener.Close()
		return err
	}
	defer func() {
		if errors.Is(err, ErrFailed) { // its disk may hang
			return
		}
		if err := s.decisions.Close(); err != nil {
			s.log.Warn("the decision log is incomplete", "err", err)
		}
	}()
	node, err := s.openNode(ctx, listener, m)
	if err != nil {
		listener.Close()
		return err
	}
	if s.config.Cluster.RaftAddr == "" {
		listener = nil
	}
	return s.serve(ctx, node, m, listener)
}

// load reads the files that the configuration names.
func (s *Server) load() (err error) {
	c := &s.config
	if s.master, s.oldMaster, err = c.IAM.loadKeys(); err != nil {
		return err
	}
	if c.TLSCert != "" {
		if s.tls, err = loadTLS(s.log, c.TLSCert, c.TLSKey, c.TLSClientCA); err != nil {
			return err
		}
		if err := s.tls.current().refusesNodes(); err != nil && len(c.Cluster.Join) > 0 {
			s.log.Warn("nodes with the same --tls-client-ca refuse this node when it joins; add the authority of --tls-cert to that file", "certificate", c.TLSCert, "err", err)
		}
	}
	if s.callers, err = openCallers(s.log, c); err != nil {
		return err
	}
	if c.Load != "" {
		s.policy, err = readPolicy(s.log, c.Load)
	}
	return err
}

func (s *Server) listen() (net.Listener, error) {
	listener, err := net.Listen("tcp", s.config.Addr)
	if err != nil {
		return nil, fmt.Errorf("--listen: listen on %s: %w", s.config.Addr, system.RootCause(err))
	}
	return descriptors.Limit(listener, descriptors.Clients, s.log), nil
}

// openNode opens the data directory. For a single node, it closes listener and returns when
// the node is ready: no other node looks for it, and clients get a clear error until then.
func (s *Server) openNode(ctx context.Context, listener net.Listener, m *monitor) (*cluster.Node, error) {
	o := &s.config
	c := cluster.Config{
		NodeID: o.NodeID, DataDir: o.DataDir, HistoryRetention: o.HistoryRetention, MemoryLimit: o.MemoryLimit,
		AuditKeep: o.AuditKeep, AuditSize: o.AuditSize,
		Version: o.Version, MaxDepth: o.MaxDepth, RoleCatalogue: catalogue.Number, Logger: s.log,
		CheckBootstrap: o.checkBootstrap(), Restores: o.restores(), OnSync: m.observeSync,
	}
	if err := s.join(&c, listener.Addr().String()); err != nil {
		return nil, err
	}
	start := cluster.Start
	if c.RaftAddr == "" {
		listener.Close()
		start = func(c cluster.Config) (*cluster.Node, error) { return cluster.Open(ctx, c) }
	}
	node, err := startNode(ctx, c, start)
	if err != nil {
		return nil, o.openError(err)
	}
	return node, nil
}

// startNode is start, but returns as soon as ctx ends. A node that is opened later is closed.
func startNode(ctx context.Context, c cluster.Config, start func(cluster.Config) (*cluster.Node, error)) (*cluster.Node, error) {
	type result struct {
		node *cluster.Node
		err  error
	}
	opened := make(chan result)
	go func() {
		node, err := start(c)
		select {
		case opened <- result{node, err}:
		case <-ctx.Done():
			if err == nil {
				node.Close()
			}
		}
	}()
	select {
	case r := <-opened:
		return r.node, r.err
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

// serve serves node until ctx ends (nil), the node fails or the listener
// breaks. It closes the node, unless that has failed: then the process must end
// at once. A nil listener is made once the node is ready.
func (s *Server) serve(ctx context.Context, node *cluster.Node, m *monitor, listener net.Listener) (err error) {
	c := &s.config
	defer func() {
		if errors.Is(err, ErrFailed) {
			return
		}
		if closeErr := node.Close(); err == nil && closeErr != nil {
			err = fmt.Errorf("close %s: %w", c.DataDir, closeErr)
		}
	}()
	stopWatching := s.watchFiles(node.KeysChanged)
	defer stopWatching()
	checker, err := check.New(check.Options{MaxCost: c.CacheSize})
	if err != nil {
		return fmt.Errorf("create the cache: %w", err)
	}
	defer checker.Close()
	// Clients repeat a write whose connection closes, so it must get its answer before that.
	retries, endRetries := context.WithCancel(context.WithoutCancel(ctx))
	defer endRetries()
	defer context.AfterFunc(ctx, func() { time.AfterFunc(c.ShutdownTimeout/2, endRetries) })()
	service := authz.New(node, checker, authz.Options{
		StartSpan: m.part(node), SchemaCache: c.SchemaCacheSize, Limits: graph.Limits{Depth: c.MaxDepth},
		Caller: guard.SchedulingCaller, MaxStaleness: c.MaxStaleness, ReportAge: guard.ReportAge,
		MinReplicaVersion: c.MinReplicaVersion, ForeignTokensLatest: c.ForeignTokens == "latest",
		DecisionLog: s.decisions, Origin: originOf, Retries: retries,
	})
	if listener == nil { // the node is alone and ready; its first client finds the policy
		if err := s.loadPolicy(ctx, service); err != nil && ctx.Err() == nil {
			return err
		}
		if listener, err = s.listen(); err != nil {
			return err
		}
	}
	defer listener.Close()
	s.addr = listener.Addr().String()
	iamLayer := s.openIAM(node, service)
	guardConfig := guard.Config{
		Log: s.log, TLS: tlsConfig(s.tls), ClientCAs: clientCAs(s.tls), Authenticator: s.callers.clients(), Meter: m.meter, Tracer: m.tracer,
		Refused: node.Refused, AllowOrigins: c.AllowOrigins, PublicURL: c.publicURL(), LogSlow: c.LogSlow, MaxTokenBytes: c.OIDC.maxTokenBytes(),
	}.WithMemory(c.MemoryLimit)
	if c.Testing {
		guardConfig.Authenticator = (&testTenants{service: service}).find
	}
	guardConfig.MaxConnections = min(guardConfig.MaxConnections, descriptors.MaxClients())
	guardServer := c.newGuard(guardConfig)
	guardServer.Handle(guard.Handler{Pattern: "GET /healthz", Handler: http.HandlerFunc(guardServer.ServeHealth), Rule: guard.Rule{Kind: guard.KindCheck, Auth: guard.AuthProbe}})
	native.Register(guardServer, native.Config{Service: service, Version: c.Version, BackupRecord: node.BackupRecord})
	spicedb.Register(guardServer, spicedb.Config{Service: service, Version: c.Version})
	openfga.Register(guardServer, openfga.Config{Service: service, ListLimit: c.OpenFGAListLimit})
	authzen.Register(guardServer, authzen.Config{Service: service, PublicURL: c.publicURL()})
	console.Register(guardServer)
	if c.Playground != nil {
		c.Playground.Register(guardServer, service)
	}
	iamLayer.register(guardServer, s.publicAddr())
	m.measured.Store(&measured{
		version: c.Version, meter: m.meter, guard: guardServer, service: service, checker: checker, store: node.Store(), iamLayer: iamLayer, tls: s.tls, nodeTLS: s.nodeTLS, callers: s.callers,
		backups: node.BackupRecord, joining: node.JoinError, decisions: s.decisions,
	})
	s.jobs.every(healthInterval, updateHealth(service, guardServer))
	scheduled := newJobs() // backups, which need the node
	defer func() {
		if errors.Is(err, ErrFailed) {
			return
		}
		if err != nil {
			ended, cancel := context.WithCancel(ctx)
			cancel()
			_ = guardServer.Shutdown(ended) // cuts the connections
		}
		iamLayer.jobs.stop()
		scheduled.stop()
	}()
	return s.acceptRequests(ctx, guardServer, node, listener, func() error {
		if err := s.loadPolicy(ctx, service); err != nil {
			return err
		}
		b := &backups{config: c.Backup, version: c.Version, node: node, service: service, log: s.log, pace: backupPace}
		scheduled.start(b.run)
		return iamLayer.start(ctx)
	})
}

// acceptRequests accepts requests until ctx ends (nil), the node fails or the listener breaks. It calls start
// when the node has caught up, before the server is ready. At the end, requests may finish, except on
// a node that has failed: a late write may still land.
func (s *Server) acceptRequests(ctx context.Context, guardServer *guard.Server, node *cluster.Node, listener net.Listener, start func() error) error {
	served := make(chan error, 1)
	go func() { served <- guardServer.Serve(listener) }()
	if err := node.AwaitReady(ctx); err != nil && node.Err() == nil && ctx.Err() == nil {
		return err
	}
	if node.Ready() {
		if err := start(); err != nil && ctx.Err() == nil {
			return err
		}
		close(s.ready)
	}
	select {
	case <-ctx.Done():
	case <-node.Failed():
		return fmt.Errorf("%w: %w", ErrFailed, node.Err())
	case err := <-served:
		return fmt.Errorf("serve on %s: %w", s.addr, err)
	}
	// Not ctx, which has ended: open requests may finish.
	drain, cancel := context.WithTimeout(context.WithoutCancel(ctx), s.config.ShutdownTimeout)
	defer cancel()
	drained := make(chan error, 1)
	go func() { drained <- guardServer.Shutdown(drain) }()
	select {
	case <-node.Failed():
		return fmt.Errorf("%w: %w", ErrFailed, node.Err())
	case err := <-drained:
		if err != nil {
			s.log.Warn("canceled the remaining requests", "after", max(s.config.ShutdownTimeout, 0))
		}
	}
	return nil
}
