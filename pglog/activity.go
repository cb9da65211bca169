package pglog

import (
	"sync/atomic"
	"time"

	"github.com/pemba-authz/pemba/internal/tenantname"
)

// Activity describes what a node has done since its start. It is for metrics.
type Activity struct {
	// IsAvailable says that the database has recently confirmed a commit. LastCommit is the time since then.
	IsAvailable bool
	LastCommit  time.Duration
	// Loaded counts the tenants in memory that are not reserved.
	Loaded int
	// Loads counts the attempts to load a tenant that was not in memory, and Reloads all others.
	Loads, Reloads uint64
	// Evictions counts the tenants that were evicted to make room.
	Evictions uint64
	// Rounds and Appends count committed rounds and entries, and Failures the statements that have failed.
	Rounds, Appends, Failures uint64
}

// counters holds the counters of Activity that belong to a Node.
type counters struct {
	loads, reloads, evictions, rounds, appends atomic.Uint64
}

// countLoad counts an attempt to load a tenant. known is the head that its log has published last.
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
		IsAvailable: n.HasLeader(), LastCommit: time.Duration(monotonic() - n.db.committedAt.Load()),
		Loads: c.loads.Load(), Reloads: c.reloads.Load(), Evictions: c.evictions.Load(),
		Rounds: c.rounds.Load(), Appends: c.appends.Load(), Failures: n.db.failures.Load(),
	}
	for l := range n.loaded() {
		if l.Ready() && !tenantname.Name(l.tenant).IsReserved() {
			a.Loaded++
		}
	}
	return a
}
