package cluster

import (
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
// a reserve for deletions, compactions, snapshots and restarts.

const (
	// Thresholds, as shares of a voter's memory limit.
	shortMemory      = 0.5  // history retention is shortened from here
	minHistoryMemory = 0.6  // history retention is at its minimum from here
	fullMemory       = 0.65 // only data that revokes access can be added from here
	exhaustedMemory  = 0.7  // no data can be added from here

	maxMemory    = 0.85        // limit for data and unfinished compactions together
	minRetention = time.Minute // shortest history retention

	memoryPace   = 500 * time.Millisecond // between two measurements
	memoryReport = 15 * time.Second       // how long the last report of a voter that does not answer counts
	garbageAge   = 10 * time.Second       // while memory is short, garbage is collected this often
)

// memory tracks the memory use of this node and, on a leader, of the voters.
type memory struct {
	used      atomic.Int64
	fullest   atomic.Pointer[voterMemory] // the voter with the least memory left; nil = this node does not lead
	isLoading atomic.Bool                 // a snapshot is being loaded
	reload    atomic.Bool                 // reload the state at the next fsm.Snapshot
	isVoter   bool                        // as of the start, until Raft runs

	// Owned by watchMemory:
	reports    map[string]voterMemory // by id
	hasGarbage bool                   // a compaction or a snapshot has left garbage behind
	collected  time.Time              // last garbage collection that this node requested
}

// voterMemory is a voter's report.
type voterMemory struct {
	MemoryUse
	id string
	at time.Time
}

// watchMemory runs until the node stops.
func (n *Node) watchMemory() {
	tick := time.NewTicker(memoryPace)
	defer tick.Stop()
	for {
		n.measureMemory()
		n.memory.fullest.Store(n.fullestVoter())
		select {
		case <-tick.C:
		case <-n.stop:
			return
		}
	}
}

// measureMemory records how much memory the replicated state takes, and sets the budget for
// compactions from the whole heap. Requests, caches, unfinished compactions and snapshots that are
// being loaded do not count as used: the reserve is meant for them, and callers of one node must not
// be able to stop the writes of the cluster.
func (n *Node) measureMemory() {
	m := &n.memory
	if m.isLoading.Load() {
		m.hasGarbage = true
		return
	}
	m.used.Store(n.cfg.stateSize(n.store))
	share := n.memoryUse().Share()
	isShort := share >= shortMemory
	copies, isStuck := n.store.SetCopyBudget(int64(maxMemory*float64(n.cfg.MemoryLimit))-n.cfg.MemoryUsed(false), isShort)
	if copies == 0 && m.hasGarbage || isShort && time.Since(m.collected) > garbageAge {
		n.cfg.MemoryUsed(true) // so that the next budget is right
		m.collected = time.Now()
	}
	m.hasGarbage = copies > 0
	switch {
	case isStuck && share >= fullMemory:
		n.reloadIfFirst()
	case copies == 0 && share >= fullMemory:
		_ = n.checkFit() // an error has already failed the node
	}
}

// checkFit fails a nonvoter that has too little memory for the data. The
// cluster does not wait for nonvoters, and the system would kill the process
// repeatedly.
func (n *Node) checkFit() error {
	u := MemoryUse{Used: n.cfg.MemoryUsed(false), Limit: n.cfg.MemoryLimit}
	if u.Share() < maxMemory || n.hasVote() {
		return nil
	}
	if u.Used = n.cfg.MemoryUsed(true); u.Share() < maxMemory {
		return nil
	}
	err := fmt.Errorf("%w: it uses %d of %d MiB", ErrTooSmall, u.Used>>20, u.Limit>>20)
	n.fail(err)
	return err
}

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

// dropIfFull drops the store's data if it and the loaded part of a snapshot
// leave no more than the reserve.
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
	check func() error
	ahead int // bytes until the next check
}

func (r *checkedReader) Read(p []byte) (int, error) {
	if r.ahead <= 0 {
		if err := r.check(); err != nil {
			return 0, err
		}
		r.ahead = checkEvery
	}
	n, err := r.Reader.Read(p)
	r.ahead -= n
	return n, err
}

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
	reports, fullest := map[string]voterMemory{}, &voterMemory{}
	for _, s := range nodes {
		r := voterMemory{s.Memory, s.ID, time.Now()}
		if s.Problem != "" {
			r = n.memory.reports[s.ID]
		}
		if !s.Voter || time.Since(r.at) > memoryReport {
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

// checkMemory returns ErrStoreFull while a voter uses at least this share of its limit. It is
// called for every command and must be fast.
func (n *Node) checkMemory(limit float64) error {
	r := n.memory.fullest.Load()
	if r == nil || r.Share() < limit {
		return nil
	}
	return fmt.Errorf("%w: node %s uses %d of %d MiB, and needs the rest to work", ErrStoreFull, r.id, r.Used>>20, r.Limit>>20)
}

// retention returns the history retention: w, or less while a voter is short of
// memory, because old versions take memory.
func (m *memory) retention(w time.Duration) time.Duration {
	r := m.fullest.Load()
	if r == nil || r.Share() < shortMemory {
		return w
	}
	left := (minHistoryMemory - r.Share()) / (minHistoryMemory - shortMemory)
	return max(min(w, minRetention), time.Duration(left*float64(w)))
}

// adds reports whether c adds data. The cluster's own records do not count.
func adds(c *store.Command) bool {
	if c.Tenant == systemTenant {
		return false
	}
	return c.Kind == store.KindCreateTenant ||
		slices.ContainsFunc(c.Updates, func(u store.Update) bool { return u.Op != store.OpDelete }) ||
		slices.ContainsFunc(c.Records, func(r store.RecordUpdate) bool { return !r.Delete })
}

// heapUse returns the live heap bytes as of the last garbage collection.
// collect runs one first.
func heapUse(collect bool) int64 {
	if collect {
		runtime.GC()
	}
	live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	metrics.Read(live)
	return int64(live[0].Value.Uint64())
}
