package pglog

import (
	"cmp"
	"context"
	"math"
	"slices"
	"time"

	"github.com/pemba-authz/pemba/internal/work"
)

// unusedAfter is how long a log must go without requests to become the first choice for eviction.
const unusedAfter = 5 * time.Minute

// A candidate is a log that may be evicted. It holds copies of the log's statistics, so that they cannot
// change during sorting.
type candidate struct {
	log          *Log
	size, usedAt int64
	// followers is 1 if the log has any followers, and 0 otherwise.
	followers int32
	// rank is higher for logs that are evicted earlier.
	rank int64
}

// evictWhenOver evicts logs whenever the loaded tenants grow beyond the memory target. It runs until ctx
// ends.
func (n *Node) evictWhenOver(ctx context.Context) {
	for {
		select {
		case <-n.memory.isOver:
			n.evictFor(work.Owner{}, 0)
		case <-ctx.Done():
			return
		}
	}
}

// evictFor evicts logs to free the given number of bytes for a caller's load. It stops early if nothing more
// can be evicted.
func (n *Node) evictFor(caller work.Owner, need int64) {
	m := n.memory
	if m.excess(need) <= 0 {
		return
	}

	n.evictMu.Lock()
	defer n.evictMu.Unlock()
	if m.excess(need) <= 0 {
		return
	}

	for _, c := range n.rankLogs(caller, need) {
		excess := m.excess(need)
		if excess <= 0 && (c.followers > 0 || c.size > excess+m.part(slackPercent)) {
			return
		}

		// A single tenant may be larger than the memory target. Keep it until another load needs the memory,
		// or it would be reloaded for every request.
		isTooLarge := need == 0 && !c.log.isKept && c.size > m.shared() && c.size > m.part(tenantPercent)
		if isTooLarge || (c.log.isKept && m.sum(forKept) <= m.part(keptPercent)) {
			continue
		}

		n.counters.evictions.Add(1)
		if !n.evictUnlessFollowed(c.log) {
			n.evict(c.log)
			// Close the log to end its streams. They would otherwise keep the data in memory forever, without
			// seeing new changes.
			c.log.requestSync(c.log.close)
		}
	}
}

// rankLogs returns the evictable logs in eviction order. The arguments describe a pending load, which counts
// toward its caller's share of the memory.
func (n *Node) rankLogs(caller work.Owner, need int64) []candidate {
	var candidates []candidate
	for l := range n.loaded() {
		if l.isEvictable() {
			candidates = append(candidates, candidate{log: l, size: l.usage.size.Load(), usedAt: l.usedAt.Load(), followers: min(l.followers.Load(), 1)})
		}
	}
	slices.SortFunc(candidates, func(a, b candidate) int {
		return cmp.Or(cmp.Compare(a.followers, b.followers), cmp.Compare(a.usedAt, b.usedAt))
	})

	// Add up each caller's memory, starting with its most valuable log.
	held := map[work.Owner]int64{caller: need}
	now := monotonic()
	for i, c := range slices.Backward(candidates) {
		owner := c.log.usage.caller
		switch {
		case c.log.isKept:
			candidates[i].rank = -1
		case c.followers == 0 && (c.usedAt == 0 || now-c.usedAt >= int64(unusedAfter)):
			candidates[i].rank = math.MaxInt64
		default:
			// Never penalize a caller's first log, however large, because the caller needs at least one
			// tenant in memory.
			if held[owner] > 0 && held[owner]+c.size > n.memory.part(callerPercent) {
				candidates[i].rank = held[owner] + c.size
			}
			held[owner] += c.size
		}
	}

	slices.SortStableFunc(candidates, func(a, b candidate) int { return cmp.Compare(b.rank, a.rank) })
	return candidates
}

// evict removes a log from the node, unless it belongs to a reserved tenant. Requests that already hold the
// log can still use it.
func (n *Node) evict(l *Log) {
	if !l.isReserved() && n.logs.CompareAndDelete(l.tenant, l) {
		l.chargeAsEvicted()
	}
}

// evictUnlessFollowed works like evict, but does nothing and returns false if the log has followers.
func (n *Node) evictUnlessFollowed(l *Log) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.followers.Load() > 0 {
		return false
	}
	n.evict(l)
	return true
}

// close permanently drops the data of an evicted log, which ends its followers' streams. Only the log's
// worker may call it.
func (l *Log) close() {
	l.copy.isClosed = true
	l.drop()
}
