package opscmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/internal/authz"
	"github.com/pemba-authz/pemba/internal/system/gc"
	"github.com/pemba-authz/pemba/server"
)

// serveOptions are the flags of a node: its configuration, and the flags whose values differ from those
// of the configuration. See complete.
type serveOptions struct {
	server.Config
	addrFile        string
	memory          cli.ByteSize
	cacheSize       cli.ByteSize
	schemas         cli.ByteSize
	auditSize       cli.ByteSize
	maxDepth        depthLimit
	horizon         time.Duration
	shutdownTimeout time.Duration
	logLevel        LogLevel
	logFormat       logFormat
	sources         flagSources
}

func NewServeCommand(stdio *cli.IO) *cobra.Command {
	var o *serveOptions
	cmd := &cobra.Command{
		Use:   "serve",
		Short: "Run a node",
		Long: `Run a node, which keeps all data in memory and on disk and serves gRPC. When it is
ready, it prints its address and that of the web console. On SIGINT or SIGTERM, it
finishes open requests and stops; a second signal stops it immediately. On SIGHUP, it
reloads its keys file and certificates. It refuses to start with damaged data.`,
		Example: `  pemba serve
  pemba serve --load examples/docs.yaml
  pemba serve --data-dir /var/lib/pemba --grpc-addr 127.0.0.1:50051
  pemba serve --config /etc/pemba/pemba.yaml`,
		Args: cli.ExactArgs(0),
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := o.complete(o.sources.has); err != nil {
				return err
			}
			return runServe(cmd.Context(), stdio, o)
		},
	}
	o = addNodeFlags(cmd)
	return cmd
}

// addNodeFlags adds the flags of a node. The options are complete when the command runs.
func addNodeFlags(cmd *cobra.Command) *serveOptions {
	o := &serveOptions{cacheSize: 64 << 20, schemas: authz.DefaultSchemaCache, auditSize: 4 << 30, sources: flagSources{}}
	f := cmd.Flags()
	f.StringVar(&o.DataDir, "data-dir", "./pemba-data", "directory for the log and snapshots")
	f.StringVar(&o.Addr, "grpc-addr", "127.0.0.1:50051", "client address, `HOST:PORT`, for gRPC; port 0 selects a free port")
	f.StringVar(&o.addrFile, "addr-file", "", "write the client address to this `FILE` when the node is ready")
	f.StringVar(&o.Load, "load", "", "write the schema and tuples of this validation `FILE` before the node is ready, if the default tenant has no schema yet")
	f.StringVar(&o.NodeID, "node-id", "n1", "ID of the node; it cannot change for a data directory")
	f.Var(&o.memory, "memory-limit", "maximum memory of the node; 0 = 90 % of the memory of the container or machine")
	f.Var(&o.cacheSize, "cache-size", "memory for cached decisions, by default at most 1/16 of --memory-limit; 0 = no cache")
	f.Var(&o.schemas, "schema-cache-size", "memory for compiled schemas, about 25 times the size of their text; tenants with the same text share one; by default at most an eighth of --memory-limit")
	f.Var(&o.maxDepth, "max-depth", "maximum `NUMBER` of steps from object to object in a check or list, 1 to 500; use the same on all nodes")
	f.StringVar(&o.MinReplicaVersion, "min-replica-version", "", "oldest `VERSION` of pemba with which programs may copy tenants to answer checks, such as v1.2.3 (default: any)")
	f.DurationVar(&o.horizon, "horizon", time.Hour, "how long old revisions stay readable")
	f.DurationVar(&o.MaxStaleness, "max-staleness", authz.DefaultMaxStaleness, "how long a node that has lost the leader answers requests with consistency any or at least, at most 24h; such answers miss recent writes, including revocations")
	f.StringVar(&o.ForeignTokens, "foreign-tokens", "error", "`MODE` for requests with at least whose token is of a write that was lost in a restore, or of another cluster: error, or latest to answer from the newest data")
	f.DurationVar(&o.AuditKeep, "audit-keep", 90*24*time.Hour, "how long to keep records of the audit trail")
	f.Var(&o.auditSize, "audit-size", "maximum size of the audit trail on disk; the oldest records are deleted first")
	f.DurationVar(&o.shutdownTimeout, "shutdown-timeout", 10*time.Second, "time for open requests to finish when the node stops")
	f.Var(&o.logLevel, "log-level", "minimum `LEVEL` to log: debug, info, warn or error")
	f.DurationVar(&o.LogSlow, "log-slow", 0, "log requests that take at least this long, for example 100ms; at most 10 in 10 seconds")
	f.Var(&o.logFormat, "log-format", "`FORMAT` of the log: text or json")
	addAccessFlags(cmd, &o.Config)
	addTelemetryFlags(cmd, &o.Telemetry)
	addClusterFlags(cmd, &o.Cluster)
	addBackupFlags(cmd, &o.Backup)
	addRestoreFlags(cmd, &o.Restore)
	addIAMFlags(cmd, &o.IAM)
	cli.FromEnv(cmd, "data-dir", "grpc-addr", "addr-file", "load", "node-id", "memory-limit", "cache-size", "schema-cache-size", "max-depth", "min-replica-version", "horizon", "max-staleness", "foreign-tokens", "audit-keep", "audit-size", "shutdown-timeout", "log-level", "log-format", "log-slow")
	addConfig(cmd, o.sources)
	return o
}

// complete sets the fields of the configuration whose values differ from those of the flags.
func (o *serveOptions) complete(isGiven func(flag string) bool) (err error) {
	switch {
	case o.horizon <= 0:
		return fmt.Errorf("--horizon %s: it must be positive, for example 1h", o.horizon)
	case o.AuditKeep <= 0:
		return fmt.Errorf("--audit-keep %s: it must be positive, for example 2160h", o.AuditKeep)
	case o.auditSize < 64<<20:
		return fmt.Errorf("--audit-size %s: use at least 64MiB", &o.auditSize)
	case o.LogSlow < 0:
		return fmt.Errorf("--log-slow %s: it must not be negative; 0 logs none", o.LogSlow)
	case o.shutdownTimeout < 0:
		return fmt.Errorf("--shutdown-timeout %s: it must not be negative; 0 cancels open requests immediately", o.shutdownTimeout)
	}
	// In the configuration, 0 means the default, and a negative number what 0 means in a flag.
	orNone := func(n int64) int64 { return cmp.Or(n, -1) }
	o.HistoryRetention, o.ShutdownTimeout = o.horizon, time.Duration(orNone(int64(o.shutdownTimeout)))
	o.MemoryLimit, o.MaxDepth = cmp.Or(int64(o.memory), int64(gc.MemoryLimit())), o.maxDepth.steps()
	if isGiven("schema-cache-size") {
		o.SchemaCacheSize = max(int64(o.schemas), 1)
	}
	if isGiven("cache-size") {
		o.CacheSize = orNone(int64(o.cacheSize))
	}
	o.Telemetry.AdminOptional = !isGiven("admin-addr")
	if o.Telemetry.AdminAddr == "off" {
		o.Telemetry.AdminAddr = ""
	}
	if o.Backup.Keep < 0 {
		return fmt.Errorf("--backup-keep %d: it must not be negative; 0 keeps all", o.Backup.Keep)
	}
	o.Backup.Keep = int(orNone(int64(o.Backup.Keep)))
	o.AuditSize = int64(o.auditSize)
	o.Version = cli.VersionText()
	if o.IAM.MasterKeyFile == "" {
		o.IAM.MasterKey, err = cli.LookupEnv(masterKeyVariable)
	}
	return err
}

// runServe runs a node until ctx ends or the node fails.
func runServe(ctx context.Context, stdio *cli.IO, o *serveOptions) error {
	o.Log = newLogger(stdio, o)
	gc.Tune(uint64(o.MemoryLimit))
	hangups := make(chan os.Signal, 1)
	signal.Notify(hangups, syscall.SIGHUP) // also while the node starts
	defer signal.Stop(hangups)
	node, err := server.Open(ctx, o.Config)
	if errors.Is(err, server.ErrNotReady) {
		return nil // it was asked to stop while it waited for other nodes
	}
	if err != nil {
		return err
	}
	if o.addrFile != "" {
		if err := cli.ReplaceFile(o.addrFile, node.Addr()+"\n"); err != nil {
			return errors.Join(err, node.Close())
		}
	}
	fmt.Fprintf(stdio.Out, "pemba serves gRPC on %s, data in %s\nconsole: %s\n", node.Addr(), o.DataDir, node.ConsoleURL())
	for {
		select {
		case <-hangups:
			node.Reload()
		case <-ctx.Done():
			return node.Close()
		case <-node.Done():
			return node.Close()
		}
	}
}

// newLogger returns the log of a node.
func newLogger(stdio *cli.IO, o *serveOptions) *slog.Logger {
	options := &slog.HandlerOptions{Level: o.logLevel}
	if o.logFormat == "json" {
		return slog.New(slog.NewJSONHandler(stdio.Err, options))
	}
	return slog.New(slog.NewTextHandler(stdio.Err, options))
}

// logFormat is text, also if it is empty, or json.
type logFormat string

func (l *logFormat) String() string { return cmp.Or(string(*l), "text") }

func (l *logFormat) Type() string { return "FORMAT" }

func (l *logFormat) Set(s string) error {
	if s != "text" && s != "json" {
		return errors.New("expected text or json")
	}
	*l = logFormat(s)
	return nil
}

// LogLevel is the flag of a slog.Level; its zero value is info.
type LogLevel slog.Level

var logLevels = map[string]LogLevel{
	"debug": LogLevel(slog.LevelDebug), "info": LogLevel(slog.LevelInfo),
	"warn": LogLevel(slog.LevelWarn), "error": LogLevel(slog.LevelError),
}

func (l LogLevel) Level() slog.Level { return slog.Level(l) }

func (l LogLevel) String() string { return strings.ToLower(l.Level().String()) }

func (l LogLevel) Type() string { return "LEVEL" }

func (l *LogLevel) Set(s string) error {
	level, ok := logLevels[strings.ToLower(s)]
	if !ok {
		return errors.New("expected debug, info, warn or error")
	}
	*l = level
	return nil
}

// depthLimit is the flag of a depth limit; its zero value is the default.
type depthLimit int

func (d depthLimit) String() string { return strconv.Itoa(d.steps()) }

func (d depthLimit) Type() string { return "NUMBER" }

func (d depthLimit) steps() int { return cmp.Or(int(d), graph.DefaultDepth) }

func (d *depthLimit) Set(s string) error {
	n, err := strconv.Atoi(s)
	if err != nil || n < 1 || n > graph.MaxDepth {
		return fmt.Errorf("expected a number from 1 to %d", graph.MaxDepth)
	}
	*d = depthLimit(n)
	return nil
}
