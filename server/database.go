package server

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/pemba-authz/pemba/internal/authz"
	"github.com/pemba-authz/pemba/internal/iam"
	"github.com/pemba-authz/pemba/internal/iam/catalogue"
	"github.com/pemba-authz/pemba/internal/pglog"
	"github.com/pemba-authz/pemba/internal/system"
	"github.com/pemba-authz/pemba/internal/system/faulty"
	"github.com/pemba-authz/pemba/store"
)

// DatabaseConfig makes a node keep its tenants in PostgreSQL instead of a data directory. Such a node has no
// disk, and loads the tenants that it is asked for.
type DatabaseConfig struct {
	// URL names the database, for example postgres://pemba@db.example.com/pemba. It may list several hosts,
	// of which the node uses one that accepts writes.
	URL string
	// URLFile names a file with the URL, which keeps a password out of the command line. It excludes URL.
	URLFile string
	// Keep holds patterns such as "shop-*". The node loads the matching tenants before it is ready, and never
	// evicts them.
	Keep []string
	// EvictAtOnce makes the node evict each tenant as soon as it has been loaded. It is only for tests.
	EvictAtOnce bool
}

// IsEnabled reports whether c names a database.
func (c *DatabaseConfig) IsEnabled() bool { return c.URL != "" || c.URLFile != "" }

// validateDatabase refuses the settings that contradict a database, or that need one.
func (c *Config) validateDatabase() error {
	d := &c.Database
	switch {
	case !d.IsEnabled() && len(d.Keep) > 0:
		return errors.New("--keep requires --database; without it, a node keeps all tenants in memory")
	case !d.IsEnabled():
		return nil
	case d.URL != "" && d.URLFile != "":
		return errors.New("--database and --database-file cannot be used together")
	case c.DataDir != "":
		return errors.New("--database excludes --data-dir, because the node keeps nothing on disk")
	case c.Cluster.RaftAddr != "":
		return errors.New("--database excludes the flags of a cluster; start any number of nodes with the same database instead")
	case c.Backup.To != "" || c.Restore.From != "":
		return errors.New("--database excludes --backup-to and --restore-from; back up and restore the database itself")
	}
	return nil
}

// readURL returns the URL of the database.
func (c *DatabaseConfig) readURL() (string, error) {
	if c.URLFile == "" {
		return c.URL, nil
	}
	if strings.Contains(c.URLFile, "://") || strings.Contains(c.URLFile, "=") {
		// The error must not quote the text, which may contain a password.
		return "", errors.New("--database-file: this is a URL, not the name of a file; use --database")
	}
	data, err := system.ReadFile(c.URLFile)
	if err != nil {
		return "", fmt.Errorf("--database-file: %w", err)
	}
	url := strings.TrimSpace(string(data))
	if url == "" {
		return "", fmt.Errorf("--database-file %s: the file is empty", c.URLFile)
	}
	return url, nil
}

// openDatabase connects to the database, and loads the tenants that the node keeps.
func (s *Server) openDatabase(ctx context.Context) (backend, error) {
	c := &s.config
	url, err := c.Database.readURL()
	if err != nil {
		return nil, err
	}
	node, err := pglog.Open(ctx, pglog.Config{
		URL:              url,
		NodeID:           c.NodeID,
		Keep:             c.Database.Keep,
		Reserved:         []string{iam.Tenant, authz.LimitsTenant},
		RecoveryRecords:  map[string]func(string) []store.RecordUpdate{iam.Tenant: iam.RestoredRecords},
		HistoryRetention: c.HistoryRetention,
		MemoryLimit:      c.MemoryLimit,
		Version:          c.Version,
		MaxDepth:         c.MaxDepth,
		RoleCatalogue:    catalogue.Number,
		AuditKeep:        c.AuditKeep,
		AuditSize:        c.AuditSize,
		EvictAtOnce:      c.Database.EvictAtOnce || faulty.Setting("EVICT_AT_ONCE") != "",
		Log:              s.log,
	})
	if err != nil {
		return nil, fmt.Errorf("--database: %w", err)
	}
	return databaseBackend{node}, nil
}

// databaseBackend has one log for each tenant in PostgreSQL. It is ready when it has been opened.
type databaseBackend struct{ *pglog.Node }

func (b databaseBackend) AwaitReady(context.Context) error { return nil }
func (b databaseBackend) JoinError() error                 { return nil }
func (b databaseBackend) BackupRecord() []byte             { return nil }

func (b databaseBackend) Shutdown(time.Time) error {
	b.Close()
	return nil
}

func (b databaseBackend) directory() authz.Directory                          { return databaseDirectory(b) }
func (b databaseBackend) stats() store.Stats                                  { return b.Stats() }
func (b databaseBackend) forwardsWrites() bool                                { return false }
func (b databaseBackend) runBackups(context.Context, *Server, *authz.Service) {}

// databaseDirectory implements authz.Directory, whose types package pglog cannot name.
type databaseDirectory struct{ *pglog.Node }

func (d databaseDirectory) Open(ctx context.Context, tenant string) (authz.Log, error) {
	return d.Node.Open(ctx, tenant)
}

func (d databaseDirectory) Follow(ctx context.Context, tenant string) (authz.Log, error) {
	return d.Node.Follow(ctx, tenant)
}

func (d databaseDirectory) Peek(tenant string) authz.Log { return d.Node.Peek(tenant) }
