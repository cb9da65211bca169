package cluster

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"runtime"
	"runtime/metrics"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/commitlog/admission"
	"github.com/pemba-authz/pemba/internal/wait"
	"github.com/pemba-authz/pemba/store"
)

// All members hold the same data in memory. So a write that exhausts one voter's memory also exhausts the
// others', and crashes them again when they replay the log. To prevent that, voters report their memory use
// to the leader, which rejects new data while any voter is full. The remaining memory is a reserve for
// deletions, compactions, snapshots and restarts. Package admission divides the capacity among the owners of
// the data.

const (
	// shortMemory is the threshold for freeing dead versions eagerly, as a fraction of the memory limit.
	shortMemory = 0.5
	// fullMemory is the fraction of the memory limit that is available for stored data.
	fullMemory = 0.65
	// maxMemory is the fraction of the memory limit that data and unfinished compactions may use together.
	maxMemory = 0.85

	// memoryInterval is how often a node measures its memory use.
	memoryInterval = 500 * time.Millisecond
	// memoryReportTTL is how long the leader keeps using the last report of a voter that does not respond.
	memoryReportTTL = 15 * time.Second
	// forcedGCInterval is how often a node forces a garbage collection while memory is low.
	forcedGCInterval = 10 * time.Second
)

// memory tracks the memory use of this node. On a leader, it also tracks the other voters' memory use.
type memory struct {
	*core
	leadership *leadership
	hashRounds *hashRounds

	// used is the size of the replicated state in bytes, as last measured.
	used atomic.Int64
	// fullest is the report from the voter that is closest to its memory limit. It is nil unless this node is
	// the leader.
	fullest atomic.Pointer[voterMemory]
	// ledger decides, on a leader, which commands fit into the store.
	ledger admission.Ledger
	// isLoading is true while a snapshot is being loaded.
	isLoading atomic.Bool
	// The applying mutex is held while the state machine uses the store, and while the state is reloaded.
	applying sync.Mutex
	// isVoter is true if the node is a voter according to its log. It is used only until Raft has started.
	isVoter bool

	// Only the goroutine of watchMemory uses the fields below.

	// reports holds the last report of each voter, by node ID.
	reports map[string]voterMemory
	// hasGarbage is true if a compaction or a snapshot load has left garbage on the heap.
	hasGarbage bool
	// collectedAt is when measureMemory last forced a garbage collection.
	collectedAt time.Time
}

func newMemory(c *core, l *leadership, rounds *hashRounds) *memory {
	m := &memory{core: c, leadership: l, hashRounds: rounds}
	m.ledger = admission.Ledger{Store: c.store, Measure: m.measureFullest, Limits: &admission.Limits{}}
	if c.cfg.MemoryLimit > 0 {
		// Allow no compactions until the memory use has been measured.
		c.store.SetCopyBudget(0, false)
	}
	return m
}

// voterMemory is the memory use that the voter id has reported.
type voterMemory struct {
	MemoryUse
	id string
	// excess is the voter's memory use minus this node's, in bytes, at the time of the report.
	excess     int64
	reportedAt time.Time
}

// watchMemory runs until the node stops. It measures this node's memory use. On a leader, it also collects
// the other voters' reports.
func (mem *memory) watchMemory() {
	for isRunning := true; isRunning; isRunning = wait.Sleep(mem.ctx, memoryInterval) {
		mem.measureMemory()
		mem.updateAlarms()
		mem.fullest.Store(mem.fullestVoter())
		mem.ledger.Expire()
	}
}

// measureMemory records the size of the replicated state, and sets the store's memory budget for compactions.
// If a necessary compaction does not fit, it reloads the state instead.
//
// Only the replicated state counts toward the limit on writes. Requests, caches and unfinished compactions
// are excluded, so that one node's clients cannot stop writes in the whole cluster. The compaction budget, in
// contrast, takes the whole heap into account.
func (mem *memory) measureMemory() {
	if mem.isLoading.Load() {
		mem.hasGarbage = true
		return
	}

	mem.used.Store(mem.cfg.stateSize(mem.store))
	share := mem.memoryUse().Share()
	isShort := share >= shortMemory
	budget := int64(maxMemory*float64(mem.cfg.MemoryLimit)) - mem.cfg.MemoryUsed(false)
	copies, isStuck := mem.store.SetCopyBudget(budget, isShort)

	isCollectionDue := isShort && time.Since(mem.collectedAt) > forcedGCInterval
	if (copies == 0 && mem.hasGarbage) || isCollectionDue {
		// Collect garbage, so that it does not reduce the next budget.
		mem.cfg.MemoryUsed(true)
		mem.collectedAt = time.Now()
	}
	mem.hasGarbage = copies > 0

	switch {
	case isStuck && mem.rejectsData(mem.memoryUse()):
		mem.reloadIfFirst()
	case copies == 0 && share >= fullMemory:
		// If checkFit returns an error, it has already failed the node.
		_ = mem.checkFit()
	}
}

// updateAlarms raises or clears the alarms about this node's memory. Only a voter's memory limits the writes.
func (mem *memory) updateAlarms() {
	u := mem.memoryUse()
	isFull := mem.rejectsData(u) && mem.hasVote()
	found := fmt.Sprintf("The data takes %.0f %% of the node's memory", 100*u.Share())
	const advice = " Delete data, or raise --memory-limit."
	mem.alarms.Set(commitlog.AlarmMemoryFull, isFull, found+", so writes that add data can fail."+advice)
	mem.alarms.Set(commitlog.AlarmMemoryLow, !isFull && u.Share() >= shortMemory, found+"."+advice)
}

// rejectsData reports whether a voter with memory use u may cause the leader to reject new data. Rejections
// begin slightly below the capacity, as soon as a command no longer fits.
func (mem *memory) rejectsData(u MemoryUse) bool {
	return u.Used+min(2*store.MaxCommandBytes, u.Limit/16) >= storeMemory(u, "").MaxShare()
}

// checkFit stops this node if it is a nonvoter and has too little memory for the data. The leader limits
// writes only to protect voters, so such a node would otherwise run out of memory repeatedly.
func (mem *memory) checkFit() error {
	u := MemoryUse{Used: mem.cfg.MemoryUsed(false), Limit: mem.cfg.MemoryLimit}
	if u.Share() < maxMemory || mem.hasVote() {
		return nil
	}
	// Measure again after a garbage collection.
	u.Used = mem.cfg.MemoryUsed(true)
	if u.Share() < maxMemory {
		return nil
	}
	err := fmt.Errorf("%w: it uses %d of %d MiB", ErrTooSmall, u.Used>>20, u.Limit>>20)
	mem.fail(err)
	return err
}

// hasVote reports whether this node is a voter. It also works before Raft has started.
func (mem *memory) hasVote() bool {
	if mem.raft == nil {
		return mem.isVoter
	}
	return slices.Contains(mem.voters(), raft.ServerID(mem.cfg.NodeID))
}

// load restores the store from a snapshot. If there is not enough memory for both the old and the new state,
// it drops the old state first. The node is then not ready until the new state is complete.
func (mem *memory) load(snapshot io.Reader) error {
	mem.hashRounds.cancelAll(errLoading)
	mem.isLoading.Store(true)
	defer mem.isLoading.Store(false)
	err := mem.store.Restore(&checkedReader{Reader: snapshot, check: mem.dropIfFull})
	if errors.Is(mem.Err(), ErrTooSmall) {
		return mem.Err()
	}
	if mem.store.IsDropped() {
		mem.fail(fmt.Errorf("load a snapshot, without the old data: %w", err))
	}
	return err
}

// dropIfFull frees memory while a snapshot is being loaded. It is called repeatedly, and drops the store's
// old data once the heap reaches the fullMemory threshold. On a nonvoter, it returns an error if the new data
// still does not fit.
func (mem *memory) dropIfFull() error {
	used := MemoryUse{Used: mem.cfg.MemoryUsed(false), Limit: mem.cfg.MemoryLimit}
	if used.Share() < fullMemory {
		return nil
	}
	if mem.store.Revision() > 0 && !mem.store.IsDropped() {
		mem.log.Warn("dropping the old data before loading a snapshot, because there is not enough memory for both", "used", used.Used, "limit", used.Limit)
		mem.store.Drop(systemTenant)
		mem.cfg.MemoryUsed(true)
	}
	return mem.checkFit()
}

// checkEvery is the number of bytes between two checks of the memory.
const checkEvery = 1 << 20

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

func (mem *memory) memoryUse() MemoryUse {
	return MemoryUse{Used: mem.used.Load(), Limit: mem.cfg.MemoryLimit}
}

// fullestVoter returns the report from the voter that is closest to its memory limit. It returns nil if this
// node is not the leader.
func (mem *memory) fullestVoter() *voterMemory {
	if !mem.IsLeader() {
		mem.reports = nil
		return nil
	}

	reports := map[string]voterMemory{}
	fullest := &voterMemory{}
	for _, s := range mem.statusesOf(mem.ctx, mem.transport.Voters()) {
		r := voterMemory{MemoryUse: s.Memory, id: s.ID, excess: s.Memory.Used - mem.used.Load(), reportedAt: time.Now()}
		if s.Problem != "" {
			r = mem.reports[s.ID]
		}
		if time.Since(r.reportedAt) > memoryReportTTL {
			continue
		}

		reports[s.ID] = r
		if r.Share() >= fullest.Share() {
			fullest = &r
		}
	}

	mem.reports = reports
	return fullest
}

// storeMemory converts a voter's memory use to an admission.Memory.
func storeMemory(u MemoryUse, id string) admission.Memory {
	return admission.Memory{Used: u.Used, Capacity: int64(fullMemory * float64(u.Limit)), Node: "node " + id}
}

// measureFullest estimates how much memory the fullest voter will use once it has applied the same entries as
// this node. A new leader uses its own memory until it has reports from the other voters.
func (mem *memory) measureFullest() admission.Memory {
	voter := cmp.Or(mem.fullest.Load(), &voterMemory{MemoryUse: mem.memoryUse(), id: mem.cfg.NodeID})
	if voter.Limit <= 0 {
		return admission.Memory{}
	}
	return storeMemory(MemoryUse{Used: mem.cfg.stateSize(mem.store) + voter.excess, Limit: voter.Limit}, voter.id)
}

// shortenedRetention returns the effective history retention. It shortens the configured value while a voter
// is low on memory.
func (mem *memory) shortenedRetention(configured time.Duration) time.Duration {
	voter := cmp.Or(mem.fullest.Load(), &voterMemory{})
	return storeMemory(voter.MemoryUse, voter.id).Retention(configured)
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
