package commitlog

import (
	"context"
	"iter"
	"slices"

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
	// Peek returns the log of a tenant if it is in memory, and otherwise one whose store lacks the tenant.
	// It never waits. The logs of the reserved tenants that the server uses are always in memory.
	Peek(tenant string) Log
	// Loaded yields the logs that are in memory and ready, in no particular order. It never waits.
	Loaded() iter.Seq[Log]
	// List describes up to limit tenants whose names sort after the given name, in that order. It includes
	// reserved tenants, and loads none.
	List(ctx context.Context, after string, limit int) ([]Tenant, error)
	// Describe describes those of the named tenants that exist, in no particular order. It loads none.
	Describe(ctx context.Context, names []string) ([]Tenant, error)
}

// SharedLog returns the Directory of a node that has all tenants in one log.
func SharedLog(log Log) Directory { return sharedLog{log} }

type sharedLog struct{ log Log }

func (d sharedLog) Open(context.Context, string) (Log, error)   { return d.log, nil }
func (d sharedLog) Follow(context.Context, string) (Log, error) { return d.log, nil }
func (d sharedLog) Peek(string) Log                             { return d.log }

func (d sharedLog) Loaded() iter.Seq[Log] { return slices.Values([]Log{d.log}) }

func (d sharedLog) List(_ context.Context, after string, limit int) ([]Tenant, error) {
	var tenants []Tenant
	for _, t := range d.log.Store().TenantsAfter(after, limit) {
		tenants = append(tenants, d.describe(t))
	}
	if d.log.Store().IsDropped() {
		// The node is loading a snapshot, so the records of the stores may have been missing.
		return nil, store.ErrDropped
	}
	return tenants, nil
}

func (d sharedLog) Describe(_ context.Context, names []string) ([]Tenant, error) {
	var tenants []Tenant
	for _, name := range names {
		if t, exists := d.log.Store().Tenant(name); exists {
			tenants = append(tenants, d.describe(t))
		}
	}
	return tenants, nil
}

func (d sharedLog) describe(info store.TenantInfo) Tenant {
	t := Tenant{TenantInfo: info}
	t.Cluster, t.ClusterIncarnation = d.log.Store().Identity()
	// The tenant may have been deleted in the meantime.
	if v, err := d.log.Store().View(info.Name, 0); err == nil {
		t.StoreRecord, _, _ = v.Record(store.StoreRecord)
	}
	return t
}
