package pglog

import (
	"cmp"
	"context"
	"math"
	"slices"
	"time"

	"github.com/pemba-authz/pemba/internal/work"
)

// unusedAfter is the time without requests after which a log is evicted first, whoever has loaded it.
const unusedAfter = 5 * time.Minute

// A candidate is a log that may be evicted, with values that do not change during the sort.
type candidate struct {
	log          *Log
	size, usedAt int64
	// followers is 1 if the log has any.
	followers int32
	// rank is higher for logs that are evicted earlier.
	rank int64
}

// evictWhenOver runs until ctx ends. It evicts logs when others have grown.
func (n *Node) evictWhenOver(ctx context.Context) {
	for {
		select {
		case <-n.memory.isOver:
			n.makeRoom(work.Owner{}, 0)
		case <-ctx.Done():
			return
		}
	}
}

// makeRoom evicts logs until a load of a caller may take need bytes, or none is left.
func (n *Node) makeRoom(caller work.Owner, need int64) {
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
		// A tenant that exceeds the target all by itself stays until another load needs room, or each request would load it.
		isTooLarge := need == 0 && !c.log.isKept && c.size > m.shared() && c.size > m.part(tenantPercent)
		if isTooLarge || c.log.isKept && m.sum(forKept) <= m.part(keptPercent) {
			continue
		}
		n.counters.evictions.Add(1)
		if !n.evictUnlessFollowed(c.log) {
			n.evict(c.log)
			// A follower would hold the data for ever, and see no more changes.
			c.log.requestSync(c.log.close)
		}
	}
}

// rankLogs returns the logs that may be evicted, in that order. The caller is about to load need bytes.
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

	// held sums up the logs of each caller, beginning with the one that it needs most.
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
			// A caller with a single tenant cannot make do with less, so only the last use counts for it.
			if held[owner] > 0 && held[owner]+c.size > n.memory.part(callerPercent) {
				candidates[i].rank = held[owner] + c.size
			}
			held[owner] += c.size
		}
	}
	slices.SortStableFunc(candidates, func(a, b candidate) int { return cmp.Compare(b.rank, a.rank) })
	return candidates
}

// evict forgets a log, unless it is that of a reserved tenant. Requests that hold the log can still use it.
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

// close frees the data of an evicted log for good, which ends the streams of its followers. Only the worker may call it.
func (l *Log) close() {
	l.copy.isClosed = true
	l.drop()
}
