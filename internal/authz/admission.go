package authz

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pemba-authz/pemba/store"
)

// growthInFlight counts the writes that this node has admitted and not yet applied, so that concurrent
// writes cannot together exceed the limit of their tenant. It is safe for concurrent use.
type growthInFlight struct {
	// mu guards byTenant, and tenantGrowth.writes.
	mu       sync.Mutex
	byTenant map[string]*tenantGrowth
}

// A tenantGrowth exists while a tenant that has a limit has writes in progress.
type tenantGrowth struct {
	writes int
	// settled is the growth of the admitted writes that have ended, in bytes.
	settled atomic.Int64
	// mu guards admitted, which is the growth of all admitted writes.
	mu       sync.Mutex
	admitted int64
}

// begin counts a write of a tenant. The caller must call end.
func (f *growthInFlight) begin(tenant string) *tenantGrowth {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.byTenant == nil {
		f.byTenant = map[string]*tenantGrowth{}
	}
	if f.byTenant[tenant] == nil {
		f.byTenant[tenant] = &tenantGrowth{}
	}
	f.byTenant[tenant].writes++
	return f.byTenant[tenant]
}

// end ends a write, for which growth bytes have been admitted.
func (f *growthInFlight) end(tenant string, growth int64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	g := f.byTenant[tenant]
	g.settled.Add(growth)
	g.writes--
	if g.writes == 0 {
		delete(f.byTenant, tenant)
	}
}

// admitWrite works like checkTenantLimit, but also counts the writes in flight. If isCounted is true, the
// caller must call settleWrite when c has its outcome.
func (s *Service) admitWrite(c *store.Command) (isCounted bool, err error) {
	limit, err := s.maxSizeFor(c)
	if err != nil || limit == NoLimit {
		return false, err
	}
	g := s.growing.begin(c.Tenant)
	// A write that ends during the measurement is counted twice rather than not at all.
	settled := g.settled.Load()
	size := s.sizeBefore(c, 0, limit)
	g.mu.Lock()
	defer g.mu.Unlock()
	if err := s.checkSize(c, 0, size+g.admitted-settled, limit); err != nil {
		s.growing.end(c.Tenant, 0)
		return false, err
	}
	g.admitted += c.Growth()
	return true, nil
}

// settleWrite stops counting c as in flight. revision is that of its outcome, or 0 if there is none.
func (s *Service) settleWrite(ctx context.Context, c *store.Command, revision uint64) {
	// A follower may learn the outcome before its store has grown. If the wait fails, the write is
	// only missing from the tenant's size for a moment.
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	_ = s.node.Wait(ctx, revision)
	s.growing.end(c.Tenant, c.Growth())
}
