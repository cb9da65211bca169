package authz

import (
	"context"
	"strings"

	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/store"
)

// A Directory finds the Log that holds a tenant. It is safe for concurrent use. A tenant that is being
// restored is in the log of its final name.
//
// Every Log of a directory accepts the commands that create or delete any tenant, and the stores of all
// logs use the same store.Symbols.
type Directory interface {
	// Open returns the log of a tenant, and first loads it if it is not in memory. If the tenant does not
	// exist, the log's store lacks it. The log stays usable for as long as the caller holds it.
	Open(ctx context.Context, tenant string) (Log, error)
	// Follow works like Open, for a stream that may last long. The log receives all changes until ctx ends, or
	// until it stops being ready because the node needs its memory.
	Follow(ctx context.Context, tenant string) (Log, error)
	// OpenAll returns the log that holds all tenants, or an error that explains why there is none.
	OpenAll() (Log, error)
	// Peek returns the log of a tenant if it is in memory, and otherwise one whose store lacks the tenant.
	// It never waits. The logs of the reserved tenants that the server uses are always in memory.
	Peek(tenant string) Log
	// List describes up to limit tenants whose names sort after the given name, in that order. It includes
	// reserved tenants, and loads none.
	List(ctx context.Context, after string, limit int) ([]commitlog.Tenant, error)
	// Describe describes those of the named tenants that exist, in no particular order. It loads none.
	Describe(ctx context.Context, names []string) ([]commitlog.Tenant, error)
}

// open returns the service for the log of a request's tenant. Every method that takes a tenant begins with it.
// It loads nothing for a caller who may not use the tenant. If it fails, the result's tenantName returns the
// error, so that the request reports and logs it like any other.
func (s *Service) open(ctx context.Context, tenant string) *Service {
	return s.openWith(ctx, tenant, Directory.Open)
}

// follow works like open, for a stream that lasts until ctx ends.
func (s *Service) follow(ctx context.Context, tenant string) *Service {
	return s.openWith(ctx, tenant, Directory.Follow)
}

// openNew works like open for a tenant that the request may create. It also returns the tenant's name.
func (s *Service) openNew(ctx context.Context, tenant string) (*Service, string, error) {
	name, err := s.newTenantName(ctx, tenant)
	if err != nil {
		return nil, "", err
	}
	s = s.findLog(ctx, name, Directory.Open)
	return s, name, s.openErr
}

// An opener is Directory.Open or Directory.Follow.
type opener func(d Directory, ctx context.Context, tenant string) (Log, error)

func (s *Service) openWith(ctx context.Context, tenant string, open opener) *Service {
	if s.isReader {
		// A Reader has only one tenant.
		return s
	}
	name, err := s.tenantName(ctx, tenant)
	if err != nil {
		// The request gets this error when it calls tenantName itself.
		return s
	}
	return s.findLog(ctx, name, open)
}

// findLog returns the service for the log of a tenant. name is a result of tenantName, so the caller's
// rights have been checked.
func (s *Service) findLog(ctx context.Context, name string, open opener) *Service {
	name = strings.TrimPrefix(storedName(name), store.RestoringPrefix)
	if name == s.opened {
		return s
	}
	log, err := open(s.opts.Directory, ctx, name)
	if err != nil {
		failed := *s.peek(store.SystemTenant)
		failed.openErr = nodeError(err)
		return &failed
	}
	return s.withLog(log, name)
}

// peek returns the service for the log of a tenant, without loading it. See Directory.Peek.
func (s *Service) peek(name string) *Service {
	return s.withLog(s.opts.Directory.Peek(strings.TrimPrefix(name, store.RestoringPrefix)), "")
}

func (s *Service) withLog(log Log, opened string) *Service {
	if log == s.node {
		return s
	}
	found := &Service{core: s.core, node: log, opened: opened, reservedName: s.reservedName, retries: s.retries}
	if opened != "" {
		found.openedIn = historyOf(log)
	}
	return found
}

// IsLoaded reports whether a tenant exists and is in this node's memory. It does not check rights.
func (s *Service) IsLoaded(tenant string) bool {
	_, exists := s.opts.Directory.Peek(tenant).Store().Tenant(tenant)
	return exists
}

// SharedLog returns the Directory of a node that has all tenants in one log.
func SharedLog(log Log) Directory { return sharedLog{log} }

type sharedLog struct{ log Log }

func (d sharedLog) Open(context.Context, string) (Log, error)   { return d.log, nil }
func (d sharedLog) Follow(context.Context, string) (Log, error) { return d.log, nil }
func (d sharedLog) OpenAll() (Log, error)                       { return d.log, nil }
func (d sharedLog) Peek(string) Log                             { return d.log }

func (d sharedLog) List(_ context.Context, after string, limit int) ([]commitlog.Tenant, error) {
	var tenants []commitlog.Tenant
	for _, t := range d.log.Store().TenantsAfter(after, limit) {
		tenants = append(tenants, d.describe(t))
	}
	if d.log.Store().IsDropped() {
		// The node is loading a snapshot, so the records of the stores may have been missing.
		return nil, notReady()
	}
	return tenants, nil
}

func (d sharedLog) Describe(_ context.Context, names []string) ([]commitlog.Tenant, error) {
	var tenants []commitlog.Tenant
	for _, name := range names {
		if t, exists := d.log.Store().Tenant(name); exists {
			tenants = append(tenants, d.describe(t))
		}
	}
	return tenants, nil
}

func (d sharedLog) describe(info store.TenantInfo) commitlog.Tenant {
	t := commitlog.Tenant{TenantInfo: info}
	t.Cluster, t.ClusterIncarnation = d.log.Store().Identity()
	// The tenant may have been deleted in the meantime.
	if v, err := d.log.Store().View(info.Name, 0); err == nil {
		t.StoreRecord, _, _ = v.Record(store.StoreRecord)
	}
	return t
}
