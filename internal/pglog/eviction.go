package pglog

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/pemba-authz/pemba/internal/work"
)

// unusedAfter is the time without requests after which a log is evicted first, whoever has loaded it.
const unusedAfter = 5 * time.Minute

// fragmentationInterval is how often a node measures the fragmentation of its heap.
const fragmentationInterval = 100 * time.Millisecond

// An evictionRank orders logs for eviction. Within a rank, logs with followers go last, and the others in the
// order of their last use.
type evictionRank uint8

const (
	isUnused evictionRank = iota
	// isAboveShare marks as many logs of a caller as exceed an equal share. So a caller that asks for one tenant
	// after the other replaces its own logs.
	isAboveShare
	isWithinShare
	// isKept marks the logs that may be evicted only while the kept ones exceed their part.
	isKept
)

// A candidate is a log that may be evicted, with values that do not change during the sort.
type candidate struct {
	log          *Log
	caller       work.Owner
	size, usedAt int64
	// followers is 1 if the log has any.
	followers int32
	rank      evictionRank
}

// evictWhenOver runs until ctx ends. It evicts logs when others have grown, or when the heap is fragmented.
func (n *Node) evictWhenOver(ctx context.Context) {
	var measure <-chan time.Time
	if n.config.Fragmentation != nil {
		measure = time.Tick(fragmentationInterval)
	}
	for {
		select {
		case <-n.memory.isOver:
		case <-measure:
			n.memory.setFragmentation(n.config.Fragmentation())
		case <-ctx.Done():
			return
		}
		n.makeRoom(work.Owner{}, 0)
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
		isTooLarge := need == 0 && c.rank != isKept && c.size > m.shared() && c.size > m.part(tenantPercent)
		if isTooLarge || c.rank == isKept && m.sum(forKept) <= m.part(keptPercent) {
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
	type holding struct{ bytes, logs int64 }
	held := map[work.Owner]holding{}
	if need > 0 {
		held[caller] = holding{need, 1}
	}
	var candidates []candidate
	now := monotonic()
	for l := range n.loaded() {
		if !l.isEvictable() {
			continue
		}
		c := candidate{log: l, caller: l.usage.caller, size: l.usage.size.Load(), usedAt: l.usedAt.Load(), followers: min(l.followers.Load(), 1)}
		c.rank = isUnused
		if l.isKept {
			c.rank = isKept
		} else if c.followers > 0 || c.usedAt != 0 && now-c.usedAt < int64(unusedAfter) {
			c.rank = isWithinShare
			held[c.caller] = holding{held[c.caller].bytes + c.size, held[c.caller].logs + 1}
		}
		candidates = append(candidates, c)
	}
	slices.SortFunc(candidates, func(a, b candidate) int {
		return cmp.Or(cmp.Compare(a.followers, b.followers), cmp.Compare(a.usedAt, b.usedAt))
	})

	share := n.memory.shared() / int64(max(len(held), 1))
	for i := range candidates {
		c := &candidates[i]
		// A caller with a single tenant cannot make do with less, so only the last use counts for it.
		if h := held[c.caller]; c.rank == isWithinShare && h.bytes > share && h.logs > 1 {
			c.rank = isAboveShare
			held[c.caller] = holding{h.bytes - c.size, h.logs - 1}
		}
	}
	slices.SortStableFunc(candidates, func(a, b candidate) int { return cmp.Compare(a.rank, b.rank) })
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
