package guard

import (
	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// A pool holds the resource budgets for one class of callers, such as anonymous callers. Pools are isolated
// from each other.
type pool struct {
	name                     string
	requests, reads, streams *budget
	// queryBytes limits the memory of check and read requests, and writeBytes limits the memory of all other
	// requests. See method.isQuery.
	queryBytes, writeBytes *budget
	responseBytes          *budget
	unfinished             unfinishedTable
}

// pools holds the pools of a server.
type pools struct {
	// clients is the pool for authenticated callers. If the server does not require authentication, it serves
	// ordinary requests from this pool and tells callers apart by address.
	clients *pool
	// These pools are for callers without credentials and for AuthLogin methods, respectively. Each client
	// address gets a share.
	anonymous *pool
	logins    *pool
	// probes is for health streams from unauthenticated clients.
	probes *pool
	// health is for unary health checks, which are all charged to healthOwner.
	health *pool
	// spare tracks the calls that were admitted to the clients pool beyond their owner's share.
	spare *spareTable
}

// healthOwner is the owner that all health checks are charged to. Because they share an owner, a new health
// check can evict an unfinished one from any client when the pool is full.
var healthOwner = work.Owner{Kind: "pool", Name: "health"}

// These are values of Usage.Limit.
const (
	LimitReads   = "reads"
	LimitStreams = "streams"
)

// ClientPool is the name of the pool of callers with credentials.
const ClientPool = "clients"

// otherPoolDivisor sets the size of the pools for unauthenticated requests. Each is 1/otherPoolDivisor the
// size of the pool for authenticated clients.
const otherPoolDivisor = 8

// newPools returns the pools for the limits in c.
func newPools(c Config) pools {
	return pools{
		clients:   newPool(ClientPool, c, 1, work.OwnerPart),
		anonymous: newPool("anonymous", c, otherPoolDivisor, work.AddressPart),
		logins:    newPool("logins", c, otherPoolDivisor, work.AddressPart),
		probes:    newPool("probes", c, otherPoolDivisor, work.AddressPart),
		health:    newPool("health", c, otherPoolDivisor, work.OwnerPart),
		spare:     newSpareTable(c.MaxRequests),
	}
}

func (p *pool) budgets() []*budget {
	return []*budget{p.requests, p.reads, p.streams, p.queryBytes, p.writeBytes, p.responseBytes}
}

// newPool returns a pool whose budgets are a fraction (1/divisor) of the limits in c.
func newPool(poolName string, c Config, divisor int, part work.Part) *pool {
	newBudget := func(name string, size int) *budget {
		return &budget{Budget: work.Budget{Name: name, Size: int64(max(size/divisor, 1)), Part: part}, pool: poolName, reason: apierr.Overloaded}
	}
	p := &pool{
		name:          poolName,
		unfinished:    unfinishedTable{oldest: map[heldBudgets]*call{}},
		requests:      newBudget("requests", c.MaxRequests),
		reads:         newBudget(LimitReads, c.MaxReads),
		streams:       newBudget(LimitStreams, c.MaxStreams),
		queryBytes:    newBudget("query_bytes", c.MaxQueryBytes),
		writeBytes:    newBudget("write_bytes", c.MaxBytes),
		responseBytes: newBudget("response_bytes", c.MaxResponseBytes),
	}
	// Responses already occupy memory while they wait for this budget, so limit their total size too.
	p.responseBytes.MaxAwaited = p.responseBytes.Size / 2
	return p
}

// slots returns the budget that limits concurrent calls to m, or nil if there is no such limit.
func (p *pool) slots(m *method) *budget {
	switch {
	case m.Kind == KindRead:
		return p.reads
	case m.Kind == KindLongStream && m.Auth != AuthProbe: // health streams are exempt, because every client may open one
		return p.streams
	}
	return nil
}

// requestBytes returns the byte budget that the requests of m count against.
func (p *pool) requestBytes(m *method) *budget {
	if m.isQuery() {
		return p.queryBytes
	}
	return p.writeBytes
}
