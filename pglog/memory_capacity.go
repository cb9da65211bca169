package pglog

import (
	"slices"
	"time"

	"github.com/pemba-authz/pemba/commitlog/admission"
	"github.com/pemba-authz/pemba/store"
)

// memoryUsage returns the tenant's current memory usage and its capacity. The capacity depends on the node
// with the least memory, because every running node must be able to load the tenant.
func (l *Log) memoryUsage() admission.Memory {
	limit := l.node.memory.limit
	if smallest := l.node.smallestLimit(); smallest > 0 {
		limit = min(limit, smallest)
	}
	percent := int64(tenantPercent)
	if l.isReserved() {
		percent = keptPercent
	}
	return admission.Memory{Used: l.usage.size.Load(), Capacity: limit / 100 * percent, Node: "the smallest node"}
}

// FullTenant returns the name of a loaded tenant that is nearly full, or "" if there is none. Writes to such
// a tenant may be rejected.
func (n *Node) FullTenant() string {
	for l := range n.loaded() {
		if mem := l.memoryUsage(); mem.Capacity > 0 && mem.Used+min(2*store.MaxCommandBytes, mem.Capacity/10) >= mem.MaxShare() {
			return l.tenant
		}
	}
	return ""
}

// admit rejects the commands that would exceed the tenant's capacity. It returns the remaining commands and
// their estimated growth in bytes.
//
// Nodes do not coordinate admission. But admit runs just before each append, so each node can overshoot the
// capacity by at most one entry.
func (l *Log) admit(proposals []*proposal) (admitted []*proposal, growth int64) {
	if mem := l.memoryUsage(); mem.Used > mem.Capacity/10*9 {
		l.measure()
	}
	// Discard cached sizes, because other nodes may have written since.
	l.ledger.Expire()
	admitted = slices.DeleteFunc(proposals, func(p *proposal) bool {
		err := l.ledger.Admit(&p.Claim, admission.Disk{})
		if err != nil {
			p.Reject(err)
			return true
		}
		growth += p.Claim.Growth()
		return false
	})
	return admitted, growth
}

// settle tells the admission ledger that the commands of batch are no longer in flight.
func (l *Log) settle(batch *commandBatch) {
	for i, p := range batch.proposals {
		var out store.Outcome
		if batch.outcomes != nil {
			out = batch.outcomes[i]
		}
		l.ledger.Settle(&p.Claim, out)
	}
}

// Retention returns how long old revisions stay readable. A negative result means forever. The retention
// shrinks while the tenant is low on memory.
func (l *Log) Retention() time.Duration {
	return l.memoryUsage().Retention(l.node.config.HistoryRetention)
}
