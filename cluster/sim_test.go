package cluster

import (
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/test/harness"
)

// A cluster of three to five nodes runs in virtual time, under the random faults of sim_faults_test.go. The
// test asserts that:
//
//   - reads and writes are linearizable, and all members end with the same state and audit trail;
//   - a write that was rejected, or that reached the leader long after its caller gave up, is never
//     applied;
//   - a node that restarts keeps no log entries that its snapshot contradicts;
//   - one faulty clock does not move the cluster's time;
//   - if no write commits for a minute, a node reports a critical problem;
//   - after the faults end, writes resume and all problems clear;
//   - without faults, no node reports a critical problem.
//
// PEMBA_SIM=TIME runs random seeds for that long. PEMBA_SEED selects one seed, but does not replay a run
// exactly, because goroutine scheduling and Raft's timers are random, too. So a failed run prints its
// history.
func TestSim_Cluster(t *testing.T) {
	const maxFailures = 10
	var totals simTotals
	run := func(name string, seed uint64, f func(*sim)) {
		totals.runs++
		if !t.Run(fmt.Sprintf("%s,PEMBA_SEED=%d", name, seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { f(newSim(t, seed, &totals)) })
		}) {
			totals.failures++
		}
	}
	for i, seed := range simSeeds(t, 2) {
		run("faults", seed, (*sim).runWithFaults)
		if i%10 == 0 {
			run("healthy", seed, (*sim).runHealthy)
		}
		if totals.failures >= maxFailures {
			break
		}
	}
	t.Logf("%d fault steps in %d runs, of which %d failed; %d outages of a minute, %d writes that arrived after their callers had given up",
		totals.steps, totals.runs, totals.failures, totals.outages, totals.lateWrites)
	t.Logf("%d log writes that a leader lost in a crash, %d failed sends of a pipeline", totals.lostLogWrites, totals.failedSends)
	t.Logf("%d interrupted snapshot transfers and installs", totals.interruptedInstalls)

	// Each of these occurs many times in 100 runs, except that there are no pipelines under the race detector.
	lacksEvent := totals.outages == 0 || totals.lateWrites == 0 || totals.lostLogWrites == 0 || totals.interruptedInstalls == 0
	lacksFailedSend := totals.failedSends == 0 && !harness.UnderRace
	if totals.runs >= 100 && (lacksEvent || lacksFailedSend) {
		t.Error("one of the events above never occurred, so the assertions about it were never tested")
	}
}

// Few random runs have this fault, so this test always injects it.
func TestSim_LeaderLosesItsLogWrite(t *testing.T) {
	seed := newSeed(0)
	t.Log("seed", seed)
	synctest.Test(t, func(t *testing.T) {
		s := newSim(t, seed, new(simTotals))
		s.checkRecovery()
		for before := s.steps; s.steps == before; {
			s.l.leaderOf(t, s.running()...)
			s.crashDuringWrite() // This does nothing if it picks a follower.
		}
		if got := s.totals.lostLogWrites; got != 1 {
			s.errorf("the leader lost %d log writes, want 1", got)
		}
		s.checkRecovery()
		s.checkData()
	})
}

// simTotals counts what all runs have covered.
type simTotals struct {
	runs, failures, steps, outages, lateWrites int
	interruptedInstalls                        int
	lostLogWrites, failedSends                 int64
}

// simSeeds yields n seeds or, with PEMBA_SIM, as many as there is time for.
func simSeeds(t *testing.T, n int) func(func(int, uint64) bool) {
	t.Helper()
	seed, err := strconv.ParseUint(os.Getenv("PEMBA_SEED"), 10, 64)
	given := err == nil
	if harness.UnderRace || testing.Short() {
		n = 1
	}
	end := time.Now()
	if text := os.Getenv("PEMBA_SIM"); text != "" {
		d, err := time.ParseDuration(text)
		if err != nil {
			t.Fatalf("PEMBA_SIM: %v", err)
		}
		end = end.Add(d)
	}
	return func(yield func(int, uint64) bool) {
		for i := 0; i < n || time.Now().Before(end); i++ {
			if !given {
				seed = newSeed(i)
			}
			if !yield(i, seed) || given {
				return
			}
		}
	}
}

const (
	// simSteps is the number of fault steps in a run. A step injects or repairs a fault, or starts an operation.
	simSteps = 60
	// simCallTimeout is the longest deadline of a client or an operator.
	simCallTimeout = 3 * time.Second
	simDiskSize    = 1 << 40
)

var simIDs = []string{"n1", "n2", "n3", "n4", "n5"}

// sim is one run of the simulation. Only the test's goroutine uses its fields.
type sim struct {
	*simHistory
	l       *lab
	rng     *rand.Rand
	clients *simClients
	totals  *simTotals
	// dir contains the audit trails.
	dir string
	// steps counts the calls of record.
	steps int

	// machines holds the current and future members, including those that are down.
	machines map[string]*simMachine
	// isRemovable contains the IDs whose removal has ever been requested.
	isRemovable map[string]bool
	// faultyClock is the only node whose clock goes wrong, because the time rules trust a majority.
	faultyClock string
	// smallLeaps is the sum of the clock jumps that are too small for a node to detect.
	smallLeaps time.Duration
}

// simMachine is the part of a node that survives restarts.
type simMachine struct {
	cfg         Config
	disk        slowDisk
	crashPoints crashPoints
	// free is the free disk space in bytes, and leap how far the monotonic clock has leapt, in nanoseconds.
	free, leap atomic.Int64
	// state is the node's last state in the history.
	state string
}

// simHistory records the steps, the nodes' logs and states, and the failures in one timeline. It is safe for concurrent use.
type simHistory struct {
	t   *testing.T
	log *slog.Logger
}

// newSimHistory returns a history that is printed at the end of the test if that has failed.
func newSimHistory(t *testing.T) *simHistory {
	var text lines
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("history:\n%s", strings.Join(text.matching(""), ""))
		}
	})
	return &simHistory{t, text.logger()}
}

func (h *simHistory) errorf(format string, args ...any) {
	h.t.Helper()
	h.log.Error("FAILURE: " + fmt.Sprintf(format, args...))
	h.t.Errorf(format, args...)
}

// newSim starts a cluster of three or five voters.
func newSim(t *testing.T, seed uint64, totals *simTotals) *sim {
	s := &sim{simHistory: newSimHistory(t), rng: newRand(seed), totals: totals, machines: map[string]*simMachine{}, isRemovable: map[string]bool{}}
	s.dir = fastDir(t) // This comes first, so that it is removed after the nodes have stopped.
	s.l = newLab(t)
	s.clients = &simClients{simHistory: s.simHistory, lab: s.l, exists: map[int]bool{}, gaveUp: map[string]time.Time{}, forbidden: map[string]string{}}
	s.l.network = newLabNetwork(s.clients.noteArrival)
	t.Cleanup(func() {
		s.log.Info("the run ends")
		s.l.heal()
		for _, m := range s.machines {
			m.disk.set(0)
		}
	})
	initialMembers := simIDs[:oneOf(s, 3, 3, 3, 5)]
	for _, id := range initialMembers {
		cfg := s.l.config(id, initialMembers...)
		cfg.BootstrapExpect = len(initialMembers)
		s.provision(cfg)
	}
	s.l.awaitReady(t, initialMembers...)
	s.faultyClock = oneOf(s, simIDs[:4]...)
	return s
}

// provision starts a node on a new machine. It takes snapshots often.
func (s *sim) provision(c Config) {
	m := &simMachine{}
	m.free.Store(simDiskSize)
	c.FreeDisk = func() (int64, int64, error) { return m.free.Load(), simDiskSize, nil }
	c.Disk.Log, c.Disk.Stable, c.Disk.Probe = slowDiskLog{c.Disk.Log, &m.disk}, slowDiskStable{c.Disk.Stable, &m.disk}, m.disk.sync
	c.Disk.Log = crashPointLog{c.Disk.Log, &m.crashPoints}
	c.Disk.Snapshots = crashPointSnapshots{c.Disk.Snapshots, &m.crashPoints}
	c.Mono = func() int64 { return int64(time.Since(s.l.epoch)) + m.leap.Load() }
	c.SnapshotBytes, c.TrailingBytes = 60_000, 1
	c.CommitTimeout = 0 // The default sends fewer messages than the lab's.
	c.AuditDir = filepath.Join(s.dir, fmt.Sprint(c.NodeID, "-", s.steps))
	c.Logger = s.log
	m.cfg = c
	s.machines[c.NodeID] = m
	s.l.start(s.t, c)
}

// startClients starts the load. The returned function ends it, and waits for the pending writes.
func (s *sim) startClients() (stop func()) {
	var wg sync.WaitGroup
	s.t.Cleanup(wg.Wait) // This runs before the nodes stop.
	for w := range 2 {
		a, b, c := newRand(s.rng.Uint64()), newRand(s.rng.Uint64()), newRand(s.rng.Uint64())
		wg.Go(func() { s.clients.write(a, w) })
		wg.Go(func() { s.clients.writeWithoutRetries(b, 2+w) })
		wg.Go(func() { s.clients.read(c) })
	}
	return func() {
		s.clients.isStopping.Store(true)
		wg.Wait()
	}
}

func (s *sim) runWithFaults() {
	stopClients := s.startClients()
	// Begin with faults that cause no errors. Later, the problems of other faults could hide an outage that nobody reports.
	for range 2 {
		oneOf(s, s.loseLarge, s.loseLarge, s.loseAll, s.delay, s.slowDownDisk)()
	}
	s.checkOutageIsReported()
	s.heal()
	s.repairDisks()

	for steps := s.drawSteps(); s.steps < simSteps; {
		before := s.steps
		oneOf(s, steps...)()
		// Faults overlap until they are repaired, and some also begin at the same moment.
		longest := oneOf(s, 0, 50*time.Millisecond, time.Second, 4*time.Second)
		s.runFor(time.Duration(s.rng.Int64N(int64(longest)+1)) * time.Duration(s.steps-before))
	}
	s.totals.steps += s.steps
	s.totals.failedSends += s.l.network.failedSends.Load()
	s.checkOutageIsReported()
	s.checkRecovery()
	stopClients()
	s.checkData()
}

// runHealthy takes snapshots and adds nodes under load, and then leaves the cluster idle.
func (s *sim) runHealthy() {
	watch := func(d time.Duration) {
		for began := time.Now(); time.Since(began) < d; {
			s.runFor(200 * time.Millisecond)
			if list := s.problems(); slices.ContainsFunc(list, isCritical) {
				s.errorf("a cluster without faults reports a critical problem: %+v", list)
				s.t.FailNow()
			}
		}
	}
	stopClients := s.startClients()
	for range 4 {
		watch(3 * time.Second)
		oneOf(s, s.snapshot, s.join)()
	}
	stopClients()
	watch(12 * time.Second)
	s.checkData()
}

// record adds a step to the history.
func (s *sim) record(format string, args ...any) {
	s.steps++
	s.log.Info(fmt.Sprintf("STEP %d: %s", s.steps, fmt.Sprintf(format, args...)))
}

// runFor lets the cluster run for d, and then inspects it. Afterward, at least one node is running.
func (s *sim) runFor(d time.Duration) {
	<-time.After(d)
	s.sweep()
	if len(s.l.nodes) == 0 {
		s.restart()
	}
	s.recordStates()
	s.checkTime()
}

// recordStates adds the nodes whose role or problems have changed to the history.
func (s *sim) recordStates() {
	for _, id := range s.running() {
		n := s.l.nodes[id]
		leader, _ := n.transport.Leader()
		state := fmt.Sprintf("%v in term %d, leader '%s', voters %v", n.transport.State(), n.raft.CurrentTerm(), leader, n.voters())
		for _, p := range n.Problems() {
			state += fmt.Sprintf(", %s (%s)", p.Cause, p.Severity)
		}
		if m := s.machines[id]; m.state != state {
			m.state = state
			s.log.Info("STATE: "+state, "node", id, "log", n.raft.LastIndex(), "commit", n.raft.CommitIndex(), "applied", n.store.Revision())
		}
	}
}

func (s *sim) running() []string { return slices.Sorted(maps.Keys(s.l.nodes)) }

// sweep forgets nodes that have stopped because they were removed. No node may stop for another reason.
func (s *sim) sweep() {
	for _, id := range s.running() {
		err := s.l.nodes[id].Err()
		if err == nil {
			continue
		}
		if !errors.Is(err, ErrRemoved) || !s.isRemovable[id] {
			s.errorf("%s has failed: %v", id, err)
			s.t.FailNow()
		}
		s.kill(id)
		delete(s.machines, id)
	}
}

// checkData compares the nodes with each other and with what the clients know.
func (s *sim) checkData() {
	n := s.l.nodes[s.l.leaderOf(s.t, s.running()...)].Node
	propose(s.t, n, write(0))
	if d := time.Since(time.Unix(0, n.Store().Time())); d > time.Second {
		s.errorf("the log's time is %v behind", d)
	}
	for _, id := range s.running() {
		if !slices.ContainsFunc(n.transport.Members(), func(m raft.Server) bool { return string(m.ID) == id }) {
			s.errorf("%s is running, but is not a member", id)
		}
	}
	s.totals.lateWrites += s.clients.check(n)
	s.checkAudit(n.store.Revision())
	s.l.end(s.t)
}
