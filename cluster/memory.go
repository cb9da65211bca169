package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"runtime"
	"runtime/metrics"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/store"
)

// All members hold the same data in memory. A write that does not fit into one
// voter's memory does not fit into the others' either, and crashes them again
// when they replay the log. So voters report their memory use to the leader,
// which refuses to add data while one of them is full. The remaining memory is
// a reserve for deletions, compactions, snapshots and restarts. MEMORY.md explains
// how the owners of the data share the store.

const (
	// These thresholds are shares of a voter's memory limit. As its data grows past them, the leader
	// takes stronger measures.
	shortMemory      = 0.5  // the history retention begins to shrink
	minHistoryMemory = 0.6  // the history retention has shrunk to minRetention
	fullMemory       = 0.65 // new data is refused unless it revokes access
	exhaustedMemory  = 0.7  // the reserve for revocations ends
	overdrawnMemory  = 0.72 // owners above their share lose their own parts of the reserve

	// maxMemory is the share of the limit that data and unfinished compactions may use together.
	maxMemory = 0.85
	// minRetention is the shortest history retention that a lack of memory can cause.
	minRetention = time.Minute

	// memoryInterval is how often a node measures its memory use.
	memoryInterval = 500 * time.Millisecond
	// memoryReportTTL is how long the leader keeps using the last report of a voter that does not answer.
	memoryReportTTL = 15 * time.Second
	// forcedGCInterval is how often a node forces a garbage collection while memory is short.
	forcedGCInterval = 10 * time.Second
)

// memory tracks the memory use of this node and, on a leader, of the voters.
type memory struct {
	// used is the size of the replicated state in bytes, as last measured.
	used atomic.Int64
	// fullest is the report of the voter that uses the largest share of its limit. It is nil unless
	// this node leads.
	fullest atomic.Pointer[voterMemory]
	// ledger decides, on a leader, which commands fit into the store.
	ledger memoryLedger
	// isLoading is true while a snapshot is being loaded.
	isLoading atomic.Bool
	// reload asks the next fsm.Snapshot to reload the state, to reclaim memory.
	reload atomic.Bool
	// isVoter says whether the node was a voter according to its log. It is used until Raft has started.
	isVoter bool

	// Only the goroutine of watchMemory uses the fields below.

	// reports holds the last report of each voter, by node ID.
	reports map[string]voterMemory
	// hasGarbage says that a compaction or the loading of a snapshot has left garbage behind.
	hasGarbage bool
	// collectedAt is when measureMemory last forced a garbage collection.
	collectedAt time.Time
}

// voterMemory is the memory use that the voter id has reported.
type voterMemory struct {
	MemoryUse
	id         string
	reportedAt time.Time
}

// watchMemory runs until the node stops. It measures this node's memory use and, on a leader,
// collects that of the other voters.
func (n *Node) watchMemory() {
	tick := time.NewTicker(memoryInterval)
	defer tick.Stop()
	for {
		settled := n.memory.ledger.settledBytes()
		n.measureMemory()
		local := voterMemory{MemoryUse: n.memoryUse(), id: n.cfg.NodeID}
		fullest := n.fullestVoter()
		n.memory.fullest.Store(fullest)
		// A follower reports its own use, so that the ledger is ready if this node becomes the leader.
		n.memory.ledger.report(*cmp.Or(fullest, &local), local.Used, settled)
		if fullest == nil {
			n.memory.ledger.inherit()
		}
		select {
		case <-tick.C:
		case <-n.stop:
			return
		}
	}
}

// measureMemory records the size of the replicated state, and tells the store how much memory its
// compactions may use. If a compaction is needed and does not fit, it reloads the state instead.
//
// Only the state counts as used, and not requests, caches or unfinished compactions. The reserve is
// meant for those, and the clients of one node must not be able to stop the writes of the whole
// cluster. The budget for compactions, however, is computed from the whole heap.
func (n *Node) measureMemory() {
	m := &n.memory
	if m.isLoading.Load() {
		m.hasGarbage = true
		return
	}
	m.used.Store(n.cfg.stateSize(n.store))
	share := n.memoryUse().Share()
	isShort := share >= shortMemory
	budget := int64(maxMemory*float64(n.cfg.MemoryLimit)) - n.cfg.MemoryUsed(false)
	copies, isStuck := n.store.SetCopyBudget(budget, isShort)
	isCollectionDue := isShort && time.Since(m.collectedAt) > forcedGCInterval
	if copies == 0 && m.hasGarbage || isCollectionDue {
		// Collect garbage, so that it does not reduce the next budget.
		n.cfg.MemoryUsed(true)
		m.collectedAt = time.Now()
	}
	m.hasGarbage = copies > 0
	switch {
	case isStuck && n.refusesData(n.memoryUse()):
		n.reloadIfFirst()
	case copies == 0 && share >= fullMemory:
		// If checkFit returns an error, it has already failed the node.
		_ = n.checkFit()
	}
}

// refusesData reports whether the leader may refuse new data because of a voter that uses u. It does so
// before the limit is reached, for a command that would exceed it.
func (n *Node) refusesData(u MemoryUse) bool {
	threshold := fullMemory
	if newShares(n.store.Holdings()).owners > 1 {
		threshold = openPart * fullMemory
	}
	u.Used += min(2*store.MaxCommandBytes, u.Limit/16)
	return u.Share() >= threshold
}

// checkFit fails a nonvoter that has too little memory for the data. The
// cluster does not wait for nonvoters, and the system would kill the process
// repeatedly.
func (n *Node) checkFit() error {
	u := MemoryUse{Used: n.cfg.MemoryUsed(false), Limit: n.cfg.MemoryLimit}
	if u.Share() < maxMemory || n.hasVote() {
		return nil
	}
	// Measure again after a garbage collection.
	u.Used = n.cfg.MemoryUsed(true)
	if u.Share() < maxMemory {
		return nil
	}
	err := fmt.Errorf("%w: it uses %d of %d MiB", ErrTooSmall, u.Used>>20, u.Limit>>20)
	n.fail(err)
	return err
}

// hasVote reports whether this node is a voter. It also works before Raft has started.
func (n *Node) hasVote() bool {
	if n.raft == nil {
		return n.memory.isVoter
	}
	return slices.Contains(n.voters(), raft.ServerID(n.cfg.NodeID))
}

// load restores the store from a snapshot. If there is not enough memory for
// both states, it drops the old one first; the node is then not ready until the
// new one is complete.
func (n *Node) load(snapshot io.Reader) error {
	n.hashRounds.cancelAll(errLoading)
	n.memory.isLoading.Store(true)
	defer n.memory.isLoading.Store(false)
	err := n.store.Restore(&checkedReader{Reader: snapshot, check: n.dropIfFull})
	if errors.Is(n.Err(), ErrTooSmall) {
		return n.Err()
	}
	if n.store.IsDropped() {
		n.fail(fmt.Errorf("load a snapshot, without the old data: %w", err))
	}
	return err
}

// dropIfFull is called repeatedly while a snapshot is loaded. If the heap has reached fullMemory, it
// drops the store's old data to make room. It returns an error if this node is a nonvoter and the
// new data does not fit even then.
func (n *Node) dropIfFull() error {
	used := MemoryUse{Used: n.cfg.MemoryUsed(false), Limit: n.cfg.MemoryLimit}
	if used.Share() < fullMemory {
		return nil
	}
	if n.store.Revision() > 0 && !n.store.IsDropped() {
		n.log.Warn("dropping the old data before loading a snapshot, because there is not enough memory for both", "used", used.Used, "limit", used.Limit)
		n.store.Drop(systemTenant)
		n.cfg.MemoryUsed(true)
	}
	return n.checkFit()
}

// checkedReader calls check at the start and after every checkEvery bytes.
type checkedReader struct {
	io.Reader
	check      func() error
	untilCheck int // bytes until the next check
}

func (r *checkedReader) Read(p []byte) (int, error) {
	if r.untilCheck <= 0 {
		if err := r.check(); err != nil {
			return 0, err
		}
		r.untilCheck = checkEvery
	}
	n, err := r.Reader.Read(p)
	r.untilCheck -= n
	return n, err
}

// DataSize returns the memory of the replicated state in bytes, as last measured. It is 0 without Config.MemoryLimit.
func (n *Node) DataSize() int64 { return n.memory.used.Load() }

func (n *Node) memoryUse() MemoryUse {
	return MemoryUse{Used: n.memory.used.Load(), Limit: n.cfg.MemoryLimit}
}

// fullestVoter returns the report of the voter with the highest share in use,
// nil if this node does not lead.
func (n *Node) fullestVoter() *voterMemory {
	if !n.IsLeader() {
		n.memory.reports = nil
		return nil
	}
	nodes, err := n.Nodes(context.Background(), false)
	if err != nil {
		return nil // cannot happen: only requests for hashes fail
	}
	reports := map[string]voterMemory{}
	fullest := &voterMemory{}
	for _, s := range nodes {
		r := voterMemory{MemoryUse: s.Memory, id: s.ID, reportedAt: time.Now()}
		if s.Problem != "" {
			r = n.memory.reports[s.ID]
		}
		if !s.Voter || time.Since(r.reportedAt) > memoryReportTTL {
			continue
		}
		reports[s.ID] = r
		if r.Share() >= fullest.Share() {
			fullest = &r
		}
	}
	n.memory.reports = reports
	return fullest
}

// sizeAndHoldings measures the replicated state and the part of each owner.
func (n *Node) sizeAndHoldings() (int64, []store.Holding) {
	return n.cfg.stateSize(n.store), n.store.Holdings()
}

// retention returns the effective history retention. Old versions take memory, so while a voter is
// short of it, the configured retention shrinks linearly down to minRetention.
func (m *memory) retention(configured time.Duration) time.Duration {
	r := m.fullest.Load()
	if r == nil || r.Share() < shortMemory {
		return configured
	}
	fraction := (minHistoryMemory - r.Share()) / (minHistoryMemory - shortMemory)
	return max(min(configured, minRetention), time.Duration(fraction*float64(configured)))
}

// heapUse returns the live heap bytes as of the last garbage collection. If collect is true, it
// runs a collection first.
func heapUse(collect bool) int64 {
	if collect {
		runtime.GC()
	}
	live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	metrics.Read(live)
	return int64(live[0].Value.Uint64())
}
