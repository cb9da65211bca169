package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"reflect"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/pemba-authz/pemba/audit"
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/cluster"
	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/internal/clienttls"
	"github.com/pemba-authz/pemba/internal/system"
	"github.com/pemba-authz/pemba/internal/tenantname"
	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/replica/follower"
	"github.com/pemba-authz/pemba/server/edge"
	"github.com/pemba-authz/pemba/store"
)

// EdgeConfig makes a node an edge: a read-only node that has no disk and is not a cluster member. An edge
// connects to the cluster as a client, keeps copies of some tenants, and serves queries from them. It rejects
// all other requests. See docs/guides/edge.md.
type EdgeConfig struct {
	// Follow lists the client addresses of the cluster's nodes, each as HOST:PORT.
	Follow []string
	// Tenants lists the tenants to copy. An edge needs at least one.
	Tenants []string
	// Permissions limits each copy to the data that the listed permissions need. The edge then serves only
	// those permissions. An entry is TYPE#PERMISSION for all tenants, or TENANT:TYPE#PERMISSION for one
	// tenant. A tenant without any entries is copied completely.
	Permissions []string

	// KeyFile names the file that holds the edge's API key. The file is reread on every use, so the key can
	// be rotated. Alternatively, Key gives the key directly. The key needs the scopes "read" and "watch".
	// KeyFile takes precedence over Key.
	KeyFile, Key string
	// TLS makes the edge connect to the cluster with TLS. Setting TLSCA or TLSClientCert implies it.
	TLS bool
	// TLSCA is a PEM file with the CAs that sign the cluster's certificates. By default, the system's CAs are
	// used.
	TLSCA string
	// TLSClientCert and TLSClientKey are the PEM files of a client certificate. Like TLSCA, they are reloaded
	// for each new connection.
	TLSClientCert, TLSClientKey string
	// Insecure allows plaintext connections to non-loopback addresses.
	Insecure bool
}

// IsEnabled reports whether c names a cluster.
func (c *EdgeConfig) IsEnabled() bool { return len(c.Follow) > 0 }

// hasOtherTenants reports whether the edge copies any tenant other than the default tenant.
func (c *EdgeConfig) hasOtherTenants() bool {
	return slices.ContainsFunc(c.Tenants, func(tenant string) bool { return tenant != authz.DefaultTenant })
}

func (c *EdgeConfig) usesTLS() bool { return c.TLS || c.TLSCA != "" || c.TLSClientCert != "" }

// validateEdge checks the edge settings. It rejects options that an edge does not support, as well as edge
// options on an ordinary node.
func (c *Config) validateEdge() error {
	e := &c.Edge
	switch {
	case !e.IsEnabled() && len(e.Tenants) > 0:
		return errors.New("--follow-tenants requires --follow; without it, a node has all tenants")
	case !e.IsEnabled() && !reflect.ValueOf(*e).IsZero():
		return errors.New("the flags that begin with --follow- require --follow")
	case !e.IsEnabled():
		return nil
	case c.DataDir != "" || c.Database.IsEnabled() || c.VerifyInterval != 0:
		return errors.New("--follow excludes --data-dir, --database and --verify-interval, because an edge keeps its copies only in memory")
	case !reflect.ValueOf(c.Cluster).IsZero():
		return errors.New("--follow excludes the flags of a cluster, such as --join and --raft-addr, because an edge is a client of its cluster")
	case c.Backup.To != "" || c.Backup.BootstrapEmpty || c.Restore != (RestoreConfig{}):
		return errors.New("--follow excludes the flags of backups and restores; use them on the cluster")
	case !reflect.ValueOf(c.IAM).IsZero():
		return errors.New("--follow excludes the IAM flags and $PEMBA_IAM_MASTER_KEY, because an edge must not hold the master key")
	case c.Load != "" || c.StoreID != "" || c.Testing || c.Playground != nil:
		return errors.New("--follow excludes --load, --store-id and --testing, because an edge writes nothing")
	case c.DefaultTenantQuota != 0 || c.MinReplicaVersion != "":
		return errors.New("--follow excludes --default-tenant-quota and --min-replica-version; use them on the cluster")
	case (e.TLSClientCert == "") != (e.TLSClientKey == ""):
		return errors.New("--follow-tls-client-cert and --follow-tls-client-key must be used together")
	case e.Insecure && e.usesTLS():
		return errors.New("--follow-insecure allows plaintext, so it excludes --follow-tls, --follow-tls-ca and --follow-tls-client-cert")
	}

	for _, addr := range e.Follow {
		host, port, err := net.SplitHostPort(addr)
		if err != nil || port == "" {
			return fmt.Errorf("--follow %q: expected HOST:PORT, for example pemba.example.com:50051", addr)
		}
		// Require TLS even if there is no key to protect. An attacker who can tamper with the replication
		// stream controls every decision.
		if !e.usesTLS() && !e.Insecure && !system.IsLoopback(host) {
			return fmt.Errorf("--follow %s: TLS is required for non-loopback addresses; "+
				"use --follow-tls or --follow-tls-ca, or --follow-insecure to allow plaintext", addr)
		}
	}

	_, err := e.permissionsByTenant()
	return err
}

// permissionsByTenant parses c.Permissions, and returns the permissions to copy for each tenant.
func (c *EdgeConfig) permissionsByTenant() (map[string]authz.PermissionSet, error) {
	if len(c.Tenants) == 0 {
		return nil, errors.New("--follow requires --follow-tenants, for example --follow-tenants default")
	}

	texts := map[string][]string{}
	for _, text := range c.Permissions {
		tenants := c.Tenants
		if tenant, permission, ok := strings.Cut(text, ":"); ok {
			if !slices.Contains(c.Tenants, tenant) {
				return nil, fmt.Errorf("--follow-permissions %s: %q is not in --follow-tenants; expected TYPE#PERMISSION or TENANT:TYPE#PERMISSION", text, tenant)
			}
			tenants = []string{tenant}
			text = permission
		}
		for _, tenant := range tenants {
			texts[tenant] = append(texts[tenant], text)
		}
	}

	sets := map[string]authz.PermissionSet{}
	for _, tenant := range c.Tenants {
		if !store.ValidTenant(tenant) || tenantname.Name(tenant).IsReserved() {
			return nil, fmt.Errorf("--follow-tenants %q: use 1 to 64 letters, digits, '-', '_' and '.', a letter or digit first", tenant)
		}
		set, err := follower.ParsePermissions(texts[tenant])
		if err != nil {
			return nil, fmt.Errorf("--follow-permissions: %w", err)
		}
		sets[tenant] = set
	}
	return sets, nil
}

// loadEdge reads the files that c.Edge names, and returns the configuration of the edge.
func (c *Config) loadEdge() (config edge.Config, err error) {
	e := &c.Edge
	config = edge.Config{
		Addrs:        e.Follow,
		Insecure:     e.Insecure,
		MaxStaleness: c.MaxStaleness,
		Retention:    cmp.Or(c.HistoryRetention, cluster.DefaultHistoryRetention),
		Version:      c.Version,
		MemoryLimit:  c.MemoryLimit,
		NodeID:       c.NodeID,
		Log:          c.Log,
	}
	if config.Tenants, err = e.permissionsByTenant(); err != nil {
		return config, err
	}
	if config.Key, err = e.loadKey(); err != nil {
		return config, err
	}
	config.TLS, err = e.loadTLS()
	return config, err
}

// loadKey returns a function that supplies the edge's current key, or nil if no key is configured. The key
// file may be briefly missing or empty during a rotation. The function then returns the previous key.
func (c *EdgeConfig) loadKey() (func(context.Context) (string, error), error) {
	if c.KeyFile == "" && c.Key == "" {
		return nil, nil
	}

	source := "$PEMBA_FOLLOW_KEY"
	text := []byte(c.Key)
	if c.KeyFile != "" {
		var err error
		source = "--follow-key-file"
		if text, err = system.ReadFile(c.KeyFile); err != nil {
			return nil, fmt.Errorf("%s: %w", source, err)
		}
	}
	key, ok := parseEdgeKey(text)
	if !ok {
		return nil, fmt.Errorf(`%s: expected only the key that "pemba key create" has printed`, source)
	}

	var last atomic.Pointer[string]
	last.Store(&key)
	return func(context.Context) (string, error) {
		// Reread only regular files, because a pipe can be read only once.
		if info, err := os.Stat(c.KeyFile); err == nil && info.Mode().IsRegular() {
			text, _ := os.ReadFile(c.KeyFile) // On error, text is not a valid key, so the last key stays in use.
			if key, ok := parseEdgeKey(text); ok {
				last.Store(&key)
			}
		}
		return *last.Load(), nil
	}, nil
}

func parseEdgeKey(text []byte) (key string, ok bool) {
	key = strings.TrimSpace(string(text))
	return key, key != "" && !strings.ContainsFunc(key, func(r rune) bool { return r <= ' ' || r > '~' })
}

// loadTLS returns the loader for TLS connections to the cluster, or nil for plaintext.
func (c *EdgeConfig) loadTLS() (*clienttls.Loader, error) {
	if !c.usesTLS() {
		return nil, nil
	}
	loader, err := clienttls.Load(clienttls.Files{CA: c.TLSCA, Cert: c.TLSClientCert, Key: c.TLSClientKey})
	if err != nil {
		return nil, fmt.Errorf("--follow-tls-ca or --follow-tls-client-cert: %w", err)
	}
	return loader, nil
}

// openEdge starts to copy the tenants, and returns without waiting for them.
func (s *Server) openEdge() (backend, error) {
	node, err := edge.Start(s.edge)
	if err != nil {
		return nil, fmt.Errorf("--follow: %w", err)
	}
	return edgeBackend{node, &s.config}, nil
}

// edgeBackend serves read-only copies of some of a cluster's tenants. It writes nothing, so it never enters
// the failed state.
type edgeBackend struct {
	*edge.Node
	config *Config
}

func (b edgeBackend) Directory() commitlog.Directory              { return b.Node }
func (b edgeBackend) Failed() <-chan struct{}                     { return nil }
func (b edgeBackend) Err() error                                  { return nil }
func (b edgeBackend) QueueBudget() *work.Budget                   { return nil }
func (b edgeBackend) PinnedTenants() []string                     { return nil }
func (b edgeBackend) NoteRequest()                                {}
func (b edgeBackend) JoinError() error                            { return nil }
func (b edgeBackend) AuditShortfalls() map[string]audit.Shortfall { return nil }
func (b edgeBackend) BackupRecord() []byte                        { return nil }
func (b edgeBackend) Announce(context.Context, string)            {}

func (b edgeBackend) upstream() commitlog.Upstream                        { return commitlog.Cluster }
func (b edgeBackend) collect(w metricWriter)                              { w.edge(b.Tenants(), b.config.MaxStaleness) }
func (b edgeBackend) updateAlarms()                                       {}
func (b edgeBackend) forwardsWrites() bool                                { return false }
func (b edgeBackend) runBackups(context.Context, *Server, *authz.Service) {}

// KeysChanged logs a change to the keys file, because an edge has no audit trail to record it in.
func (b edgeBackend) KeysChanged(change string) {
	b.config.Log.Info("the keys file has changed", "change", change)
}

func (b edgeBackend) Shutdown(time.Time) error {
	b.Close()
	return nil
}

// problems returns a problem for each tenant that the edge cannot serve, or that is lagging while other
// tenants are up to date.
func (b edgeBackend) problems() (list []commitlog.Problem) {
	youngest := b.LastContact()
	for _, t := range b.Tenants() {
		add := func(cause commitlog.Cause, format string, args ...any) {
			p := commitlog.NewProblem(cause, b.config.NodeID, format, args...)
			if t.Err != nil {
				p.Detail += fmt.Sprintf(" The last error was: %v.", t.Err)
			}
			p.Tenant = t.Name
			p.BlocksRestarts = false
			list = append(list, p)
		}
		switch {
		case !t.HasCopy && t.Err == nil:
			add(commitlog.ProblemEdgeTenantUnavailable, "The edge is loading the tenant %q.", t.Name)
			if t.Loads == 0 {
				// This is only a warning, because the edge is starting and has never served this tenant.
				list[len(list)-1].Severity = commitlog.Warning
			}
		case !t.HasCopy:
			add(commitlog.ProblemEdgeTenantUnavailable, "The edge has no copy of the tenant %q.", t.Name)
		case t.Age > b.config.MaxStaleness:
			add(commitlog.ProblemEdgeTenantUnavailable, "The copy of the tenant %q is %v old, so the edge does not use it.", t.Name, t.Age.Round(time.Second))
		case t.Age > commitlog.MaxHealthyAge && youngest <= commitlog.MaxHealthyAge:
			add(commitlog.ProblemLagging, "The copy of the tenant %q has not been up to date for %v.", t.Name, t.Age.Round(time.Second))
		}
	}
	return list
}
