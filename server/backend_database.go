package server

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"os"
	"reflect"
	"strings"
	"time"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/iam"
	"github.com/pemba-authz/pemba/iam/catalog"
	"github.com/pemba-authz/pemba/internal/system/faulty"
	"github.com/pemba-authz/pemba/pglog"
	"github.com/pemba-authz/pemba/store"
)

// DatabaseConfig makes a node store its tenants in PostgreSQL instead of a data directory. Such a node needs
// no disk, and loads tenants on demand.
type DatabaseConfig struct {
	// URL is the database's connection URL, for example postgres://pemba@db.example.com/pemba. If it lists
	// several hosts, the node uses one that accepts writes.
	URL string
	// URLFile names a file that contains the URL, which keeps the password off the command line. It cannot be
	// combined with URL.
	URLFile string
	// Schema is the PostgreSQL schema that holds the tables. The default is "pemba_log". Installations that
	// share a database must use different schemas.
	Schema string
	// PreloadTenants holds patterns such as "shop-*". The node loads the matching tenants before it is ready, and evicts
	// them last.
	PreloadTenants []string
	// EvictImmediately makes the node evict each tenant as soon as it has been loaded. It is only for tests.
	EvictImmediately bool
}

// IsEnabled reports whether c names a database.
func (c *DatabaseConfig) IsEnabled() bool { return c.URL != "" || c.URLFile != "" }

// validateDatabase checks the database settings, and rejects options that do not fit the chosen kind of
// storage.
func (c *Config) validateDatabase() error {
	d := &c.Database
	switch {
	case !d.IsEnabled() && len(d.PreloadTenants) > 0:
		return errors.New("--preload-tenants requires --database; without it, a node keeps all tenants in memory")
	case !d.IsEnabled() && d.Schema != "":
		return errors.New("--database-schema requires --database")
	case !d.IsEnabled():
		return nil
	case c.DataDir != "":
		return errors.New("--database excludes --data-dir, because the node keeps nothing on disk")
	case c.VerifyInterval != 0:
		return errors.New("--database excludes --verify-interval, because the node has no files and compares no hashes")
	case !reflect.ValueOf(c.Cluster).IsZero():
		return errors.New("--database excludes the flags of a cluster; start any number of nodes with the same database instead")
	case c.Backup.To != "" || c.Backup.BootstrapEmpty || c.Restore.From != "":
		return errors.New("--database excludes --backup-to, --bootstrap-empty and --restore-from; back up and restore the database itself")
	}
	for _, pattern := range d.PreloadTenants {
		if err := pglog.CheckPattern(pattern); err != nil {
			return fmt.Errorf("--preload-tenants %w", err)
		}
	}
	return pglog.Location{URL: d.URL, File: d.URLFile, Schema: d.Schema}.Validate()
}

// disklessNodeID returns the default ID for a node that has no data directory. The ID combines the machine's
// host name with the port in addr, so that nodes with identical flags get different IDs.
func disklessNodeID(addr string) string {
	host, err := os.Hostname()
	host, _, _ = strings.Cut(host, ".")
	if err != nil || CheckNodeID(host) != nil {
		host = "node"
	}
	_, port, err := net.SplitHostPort(addr)
	if err != nil || port == "0" {
		port = strings.ToLower(rand.Text()[:5])
	}
	// Keep the end of a long host name, because Kubernetes pod names differ in their suffix.
	return host[max(len(host)-58, 0):] + "-" + port
}

// openDatabase connects to the database, and loads the reserved and preloaded tenants.
func (s *Server) openDatabase(ctx context.Context) (backend, error) {
	c := &s.config
	node, err := pglog.Open(ctx, pglog.Config{
		URL:                c.Database.URL,
		URLFile:            c.Database.URLFile,
		Schema:             c.Database.Schema,
		NodeID:             c.NodeID,
		PreloadTenants:     c.Database.PreloadTenants,
		Reserved:           []string{iam.Tenant, authz.QuotasTenant},
		RecoveryRecords:    map[string]func(string) []store.RecordUpdate{iam.Tenant: iam.RestoredRecords},
		HistoryRetention:   c.HistoryRetention,
		MemoryLimit:        c.MemoryLimit,
		Version:            c.Version,
		MaxDepth:           c.MaxDepth,
		RoleCatalogVersion: catalog.Number,
		Keys:               s.callers.keySource(),
		AuditRetention:     c.AuditRetention,
		AuditMaxSize:       c.AuditMaxSize,
		EvictImmediately:   c.Database.EvictImmediately || faulty.Setting("EVICT_AT_ONCE") != "",
		Log:                s.log,
	})
	if err != nil && ctx.Err() != nil {
		return nil, fmt.Errorf("%w: %w", ErrNotReady, context.Cause(ctx))
	}
	if err != nil {
		return nil, fmt.Errorf("--database: %w", err)
	}
	return databaseBackend{node}, nil
}

// databaseBackend stores one log per tenant in PostgreSQL. It is ready as soon as it is open.
type databaseBackend struct{ *pglog.Node }

func (b databaseBackend) AwaitReady(context.Context) error { return nil }
func (b databaseBackend) JoinError() error                 { return nil }
func (b databaseBackend) BackupRecord() []byte             { return nil }

func (b databaseBackend) Shutdown(time.Time) error {
	b.Close()
	return nil
}

func (b databaseBackend) forwardsWrites() bool                                { return false }
func (b databaseBackend) runBackups(context.Context, *Server, *authz.Service) {}

func (b databaseBackend) upstream() commitlog.Upstream { return commitlog.Database }
func (b databaseBackend) collect(w metricWriter)       { w.database(b.Activity()) }

func (b databaseBackend) problems() []commitlog.Problem {
	if b.HasLeader() {
		return nil
	}
	return []commitlog.Problem{commitlog.NewProblem(commitlog.ProblemDatabaseUnavailable, b.Health().NodeID, "The database does not confirm the node's commits.")}
}

func (b databaseBackend) updateAlarms() {
	tenant := b.FullTenant()
	b.Alarms().Set(commitlog.AlarmMemoryFull, tenant != "", fmt.Sprintf("The tenant %q is as large as the smallest node allows, "+
		"so its writes that add data can fail. Delete data, or raise --memory-limit.", tenant))
}
