package pglog

import (
	"sync/atomic"
	"time"

	"github.com/pemba-authz/pemba/internal/tenantname"
)

// Activity holds the counters and gauges that a node exports as metrics. The counters start at zero when the
// node starts.
type Activity struct {
	// IsAvailable is true if the database has recently confirmed a commit. LastCommit is the time since the
	// last confirmed commit.
	IsAvailable bool
	LastCommit  time.Duration
	// Loaded is the number of tenants in memory, excluding reserved tenants.
	Loaded int
	// Loads counts the attempts to load a tenant that was not in memory. Reloads counts the attempts for
	// tenants that were already in memory.
	Loads, Reloads uint64
	// Evictions counts the tenants that were evicted to free memory.
	Evictions uint64
	// Rounds counts the transactions that read the newest revisions of tenants. Appends counts the appended
	// entries. Failures counts the failed SQL statements.
	Rounds, Appends, Failures uint64
}

// counters holds the event counts that Node.Activity reports.
type counters struct {
	loads, reloads, evictions, rounds, appends atomic.Uint64
}

// countLoad counts an attempt to load a tenant. It uses the tenant's last published head to tell a first load
// from a reload.
func (c *counters) countLoad(known *head) {
	if known.exists() {
		c.reloads.Add(1)
	} else {
		c.loads.Add(1)
	}
}

// Activity returns the current counts.
func (n *Node) Activity() Activity {
	c := &n.counters
	a := Activity{
		IsAvailable: n.HasLeader(),
		LastCommit:  time.Duration(monotonic() - n.db.committedAt.Load()),
		Loads:       c.loads.Load(),
		Reloads:     c.reloads.Load(),
		Evictions:   c.evictions.Load(),
		Rounds:      c.rounds.Load(),
		Appends:     c.appends.Load(),
		Failures:    n.db.failures.Load(),
	}
	for l := range n.loaded() {
		if l.Ready() && !tenantname.Name(l.tenant).IsReserved() {
			a.Loaded++
		}
	}
	return a
}
