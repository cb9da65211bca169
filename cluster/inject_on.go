//go:build faults

package cluster

import (
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/internal/system/faulty"
	"github.com/pemba-authz/pemba/store"
)

// withFaults returns c with the faults that package faulty asks for.
func withFaults(c Config) Config {
	if c.Now == nil {
		start := time.Now()
		c.Now = func() int64 { return time.Now().UnixNano() }
		c.Mono = func() int64 { return int64(time.Since(start)) }
	}
	c.Now = faulty.Clock(c.Now)
	if bytes, err := strconv.ParseInt(faulty.Setting("SNAPSHOT_BYTES"), 10, 64); err == nil {
		c.SnapshotBytes, c.TrailingBytes = bytes, 1
	}
	if tenant := faulty.Setting("NEXT_LEVEL"); tenant != "" {
		// Simulate the next version, whose only new feature is to create this tenant.
		c.level = store.FeatureLevel + 1
		c.requiredLevel = func(command *store.Command) int {
			if command.Kind == store.KindCreateTenant && command.Tenant == tenant {
				return store.FeatureLevel + 1
			}
			return requiredLevel(command)
		}
	}
	inner := c.WrapLog
	c.WrapLog = func(l raft.LogStore) raft.LogStore {
		if inner != nil {
			l = inner(l)
		}
		l = &faultyLog{LogStore: l}
		if faulty.EarlyAck {
			l = &lazyLog{LogStore: l}
		}
		return l
	}
	return c
}

// delayDisk delays a synced write for the duration in the control file "slow", and for as long as the
// control file "hang" exists.
func delayDisk() {
	if text, slow := faulty.Control("slow"); slow {
		if d, err := time.ParseDuration(text); err == nil {
			time.Sleep(d)
		}
	}
	for {
		if _, hangs := faulty.Control("hang"); !hangs {
			return
		}
		time.Sleep(10 * time.Millisecond)
	}
}

// faultyLog simulates a slow disk, or one whose sync fails.
type faultyLog struct{ raft.LogStore }

func (l *faultyLog) StoreLog(e *raft.Log) error { return l.StoreLogs([]*raft.Log{e}) }

// StoreLogs may return an error although it has written the entries.
func (l *faultyLog) StoreLogs(logs []*raft.Log) error {
	delayDisk()
	_, fails := faulty.Control("sync-error")
	// Half of the failing calls write nothing, and the others write the entries.
	if fails && rand.IntN(2) == 0 {
		return syscall.EIO
	}
	err := l.LogStore.StoreLogs(logs)
	if fails {
		return syscall.EIO
	}
	return err
}

// lazyLag is how long a lazyLog keeps entries in memory before it writes them.
const lazyLag = 50 * time.Millisecond

// lazyLog is a deliberate bug that the fault harness must detect. It reports entries as durable
// while they are only in memory.
type lazyLog struct {
	raft.LogStore

	mu      sync.Mutex // guards the fields below and the order of writes
	pending []*raft.Log
	timer   *time.Timer
}

func (l *lazyLog) StoreLog(e *raft.Log) error { return l.StoreLogs([]*raft.Log{e}) }

func (l *lazyLog) StoreLogs(logs []*raft.Log) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.pending = append(l.pending, logs...)
	if l.timer == nil {
		l.timer = time.AfterFunc(lazyLag, func() {
			l.mu.Lock()
			defer l.mu.Unlock()
			l.flush()
		})
	}
	return nil
}

// flush writes pending entries. The caller must hold mu.
func (l *lazyLog) flush() {
	if l.timer != nil {
		l.timer.Stop()
		l.timer = nil
	}
	if len(l.pending) == 0 {
		return
	}
	if err := l.LogStore.StoreLogs(l.pending); err != nil {
		panic(err)
	}
	l.pending = nil
}

func (l *lazyLog) GetLog(index uint64, out *raft.Log) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, e := range l.pending {
		if e.Index == index {
			*out = *e
			return nil
		}
	}
	return l.LogStore.GetLog(index, out)
}

func (l *lazyLog) FirstIndex() (uint64, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	first, err := l.LogStore.FirstIndex()
	if err == nil && first == 0 && len(l.pending) > 0 {
		first = l.pending[0].Index
	}
	return first, err
}

func (l *lazyLog) LastIndex() (uint64, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if n := len(l.pending); n > 0 {
		return l.pending[n-1].Index, nil
	}
	return l.LogStore.LastIndex()
}

func (l *lazyLog) DeleteRange(lo, hi uint64) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.flush()
	return l.LogStore.DeleteRange(lo, hi)
}

// slowNetwork delays votes and entries, but not heartbeats. The control file
// "slow-votes" contains the minimum and maximum delay of answers to this node's
// vote requests; "slow-to" contains an address and the delay of messages to it.
type slowNetwork struct{ *raft.NetworkTransport }

func transportWithFaults(t *raft.NetworkTransport) raft.Transport { return &slowNetwork{t} }

// delayMessage sleeps if the control file "slow-to" names target.
func delayMessage(target raft.ServerAddress) {
	text, _ := faulty.Control("slow-to")
	if addr, lag, ok := strings.Cut(text, " "); ok && addr == string(target) {
		if d, err := time.ParseDuration(lag); err == nil {
			time.Sleep(d)
		}
	}
}

func (s *slowNetwork) RequestVote(id raft.ServerID, target raft.ServerAddress, args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	delayMessage(target)
	err := s.NetworkTransport.RequestVote(id, target, args, resp)
	text, _ := faulty.Control("slow-votes")
	low, high, _ := strings.Cut(text, " ")
	lo, loErr := time.ParseDuration(low)
	hi, hiErr := time.ParseDuration(high)
	if loErr == nil && hiErr == nil && lo < hi {
		time.Sleep(lo + rand.N(hi-lo))
	}
	return err
}

func (s *slowNetwork) AppendEntries(id raft.ServerID, target raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	if !isHeartbeat(args) {
		delayMessage(target)
	}
	return s.NetworkTransport.AppendEntries(id, target, args, resp)
}

// moveHorizonLocally is a deliberate bug that the fault harness must detect. It discards the history
// before goal on this node only, instead of through the log.
func (n *Node) moveHorizonLocally(goal uint64) { n.store.MoveHorizon(goal) }

// injectMemoryFaults runs until the node stops. Whenever the control file "flip" has a new text, it flips
// a bit in the store. The text is "data" or "index", a tenant's name, and a number that makes it unique.
func (n *Node) injectMemoryFaults() {
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	var last string
	for {
		select {
		case <-tick.C:
		case <-n.stop:
			return
		}
		text, _ := faulty.Control("flip")
		fields := strings.Fields(text)
		if text == last || len(fields) != 3 {
			continue
		}
		last = text
		if fields[0] == "index" {
			n.store.FlipIndexBit(fields[1])
		} else {
			n.store.FlipDataBit(fields[1])
		}
	}
}
