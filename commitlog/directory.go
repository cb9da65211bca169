package commitlog

import (
	"context"
	"iter"
	"slices"

	"github.com/pemba-authz/pemba/store"
)

// A Directory maps each tenant to the Log that holds it. It is safe for concurrent use.
//
// While a tenant is being restored, its temporary name maps to the same log as its final name. Any log in the
// directory accepts commands to create or delete any tenant. The stores of all logs share one store.Symbols.
type Directory interface {
	// Open returns the log of a tenant, and loads it first if it is not in memory. If the tenant does not
	// exist, Open returns a log whose store does not contain it. The log stays usable for as long as the
	// caller holds it.
	Open(ctx context.Context, tenant string) (Log, error)
	// Follow is like Open, but is meant for long-lived streams. The log keeps receiving changes until ctx is
	// done. If the node evicts the log to free memory, the log stops being ready.
	Follow(ctx context.Context, tenant string) (Log, error)
	// Peek returns a tenant's log if it is in memory. Otherwise it returns a log that does not contain the
	// tenant. It never blocks. The server's own reserved tenants are always in memory.
	Peek(tenant string) Log
	// Loaded yields the logs that are in memory and ready, in no particular order. It never waits.
	Loaded() iter.Seq[Log]
	// List returns one page of tenants, sorted by name. The page starts after the given name. List includes
	// reserved tenants, and does not load any tenant.
	List(ctx context.Context, after string, limit int) ([]Tenant, error)
	// Describe describes the named tenants, in no particular order, and omits tenants that do not exist. It
	// does not load any tenant.
	Describe(ctx context.Context, names []string) ([]Tenant, error)
}

// SharedLog returns the Directory of a node that has all tenants in one log.
func SharedLog(log Log) Directory { return sharedLog{log} }

type sharedLog struct{ log Log }

func (l sharedLog) Open(context.Context, string) (Log, error)   { return l.log, nil }
func (l sharedLog) Follow(context.Context, string) (Log, error) { return l.log, nil }
func (l sharedLog) Peek(string) Log                             { return l.log }

func (l sharedLog) Loaded() iter.Seq[Log] { return slices.Values([]Log{l.log}) }

func (l sharedLog) List(_ context.Context, after string, limit int) ([]Tenant, error) {
	var tenants []Tenant
	for _, t := range l.log.Store().TenantsAfter(after, limit) {
		tenants = append(tenants, l.describe(t))
	}
	if l.log.Store().IsDropped() {
		// The node dropped its data to load a snapshot, so the list may be incomplete.
		return nil, store.ErrDropped
	}
	return tenants, nil
}

func (l sharedLog) Describe(_ context.Context, names []string) ([]Tenant, error) {
	var tenants []Tenant
	for _, name := range names {
		if t, exists := l.log.Store().Tenant(name); exists {
			tenants = append(tenants, l.describe(t))
		}
	}
	return tenants, nil
}

func (l sharedLog) describe(info store.TenantInfo) Tenant {
	t := Tenant{TenantInfo: info}
	t.Cluster, t.ClusterIncarnation = l.log.Store().Identity()
	// The tenant may have been deleted in the meantime.
	if v, err := l.log.Store().View(info.Name, 0); err == nil {
		t.StoreRecord, _, _ = v.Record(store.StoreRecord)
	}
	return t
}
