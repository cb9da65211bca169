package cluster

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// A cluster of three to five nodes runs for a few minutes with random faults:
// links, crashes, restarts, changes of members and leaders, clocks, full disks,
// snapshots. No acknowledged write may be lost or applied twice, no refused
// write may be applied, read indexes never decrease, request IDs stay valid,
// and all members end with the same state and the same audit trail.
//
// PEMBA_SEED repeats a run. PEMBA_SIM=TIME runs random seeds for that long.
func TestSim_Cluster(t *testing.T) {
	for _, seed := range simSeeds(t, 2) {
		t.Run(fmt.Sprintf("PEMBA_SEED=%d", seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { newSim(t, seed).run() })
		})
	}
}

// simSeeds yields n seeds or, with PEMBA_SIM, as many as there is time for.
func simSeeds(t *testing.T, n int) func(func(int, uint64) bool) {
	t.Helper()
	seed, err := strconv.ParseUint(os.Getenv("PEMBA_SEED"), 10, 64)
	given := err == nil
	if underRace || testing.Short() {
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
			if t.Failed() || !yield(i, seed) || given {
				return
			}
		}
	}
}

// sim is one run. Its fields belong to the test's goroutine unless noted
// otherwise.
type sim struct {
	t   *testing.T
	l   *lab
	rng *rand.Rand

	cfgs       map[string]Config        // configurations of current and future members
	free       map[string]*atomic.Int64 // free bytes on each member's disk
	down       map[string]time.Time     // when each stopped node was stopped
	faultsOver atomic.Bool              // no more faults; used by all goroutines

	clients simClients
}

func newSim(t *testing.T, seed uint64) *sim {
	s := &sim{t: t, l: newLab(t), rng: newRand(seed), cfgs: map[string]Config{}, free: map[string]*atomic.Int64{}, down: map[string]time.Time{}}
	s.clients = simClients{t: t, lab: s.l, faultsOver: &s.faultsOver}
	ids := s.l.startThree(t, func(c *Config) { *c = s.configure(*c) })
	for _, id := range ids {
		s.cfgs[id] = s.l.nodes[id].cfg
	}
	return s
}

var simIDs = []string{"n1", "n2", "n3", "n4", "n5"}

// configure makes snapshots frequent and lets the simulation control the disk.
func (s *sim) configure(c Config) Config {
	free := new(atomic.Int64)
	free.Store(1 << 40)
	s.free[c.NodeID] = free
	c.FreeDisk = func() (int64, int64, error) { return free.Load(), 1 << 40, nil }
	c.SnapshotBytes, c.TrailingBytes = 60_000, 1
	c.AuditDir = s.t.TempDir()
	return c
}

func (s *sim) run() {
	var wg sync.WaitGroup
	s.t.Cleanup(wg.Wait) // before the nodes are stopped
	for w := range 4 {
		rng := newRand(s.rng.Uint64())
		wg.Go(func() { s.clients.write(rng, w) })
	}
	for range 2 {
		rng := newRand(s.rng.Uint64())
		wg.Go(func() { s.clients.read(rng) })
	}
	faults := []func(){
		s.cut, s.cut, s.partition, s.oneWay, s.heal, s.heal, s.heal, s.crash, s.crash, s.stop, s.restart, s.restart, s.restart,
		s.transfer, s.transfer, s.join, s.remove, s.clock, s.clock, s.disk, s.snapshot, s.snapshot,
	}
	for range 60 {
		<-time.After(time.Duration(s.rng.IntN(2500)) * time.Millisecond)
		faults[s.rng.IntN(len(faults))]()
		s.sweep()
	}
	s.awaitConvergence()
	s.faultsOver.Store(true)
	wg.Wait()
	s.check()
}

// pick returns a random running node.
func (s *sim) pick() string {
	ids := s.running()
	return ids[s.rng.IntN(len(ids))]
}

func (s *sim) running() []string {
	var ids []string
	for _, id := range simIDs {
		if s.l.nodes[id] != nil {
			ids = append(ids, id)
		}
	}
	return ids
}

func (s *sim) cut()    { s.l.cut(s.pick()) }
func (s *sim) heal()   { s.l.heal() }
func (s *sim) oneWay() { s.l.block(s.pick(), s.pick()) }
func (s *sim) partition() {
	ids := s.running()
	n := s.rng.IntN(len(ids))
	s.l.partition(ids[:n], ids[n:])
}

// stop shuts a random node down, unless one is down already.
func (s *sim) stop() { s.end(s.l.stop) }

// crash kills a random node, unless one is down already.
func (s *sim) crash() {
	s.end(func(id string) {
		s.l.kill(id)
		s.forgetAudit(s.cfgs[id])
	})
}

func (s *sim) end(how func(string)) {
	if len(s.down) > 0 {
		return
	}
	id := s.pick()
	how(id)
	s.down[id] = time.Now()
}

// restart restarts nodes that have been down for a while. It corrects clocks
// that are behind: a starting node can only compare its clock with others,
// which may not answer.
func (s *sim) restart() {
	for _, id := range simIDs {
		if _, is := s.down[id]; is {
			delete(s.down, id)
			if s.l.clock(id).Load() < 0 {
				s.l.setClock(id, 0)
			}
			s.l.start(s.t, s.cfgs[id])
		}
	}
}

func (s *sim) transfer() {
	n := s.l.nodes[s.pick()]
	s.operate(func(ctx context.Context) { _, _ = n.TransferLeadership(ctx, "") })
}

// operate runs the membership operation f with a timeout of three seconds. The leader may still
// complete the operation after the timeout.
func (s *sim) operate(f func(context.Context)) {
	ctx, cancel := context.WithTimeout(s.t.Context(), 3*time.Second)
	defer cancel()
	done := make(chan struct{})
	go func() {
		f(ctx)
		close(done)
	}()
	select {
	case <-done:
	case <-ctx.Done():
	}
}

// join starts a new node with an empty disk.
func (s *sim) join() {
	for _, id := range simIDs {
		if _, is := s.cfgs[id]; !is {
			cfg := s.configure(s.l.config(id, simIDs...))
			cfg.BootstrapExpect, cfg.Nonvoter = 0, s.rng.IntN(3) == 0
			s.cfgs[id] = cfg
			s.l.start(s.t, cfg)
			return
		}
	}
}

// remove removes a member, which ends by itself when it notices; see sweep.
func (s *sim) remove() {
	n, id := s.l.nodes[s.pick()], s.pick()
	if len(n.voters()) > 3 {
		s.operate(func(ctx context.Context) { _ = n.RemoveNode(ctx, id, false) })
	}
}

// clock changes one node's clock and corrects the others.
func (s *sim) clock() {
	for _, id := range simIDs {
		s.l.setClock(id, time.Duration(s.rng.IntN(400)-200)*time.Millisecond)
	}
	jumps := []time.Duration{year, 3 * time.Hour, time.Minute, 5 * time.Second, -20 * time.Minute}
	s.l.setClock(s.pick(), jumps[s.rng.IntN(len(jumps))])
}

// disk fills one disk, or none.
func (s *sim) disk() {
	for _, f := range s.free {
		f.Store(1 << 40)
	}
	if s.rng.IntN(2) == 0 {
		s.free[s.pick()].Store(s.rng.Int64N(64 << 20))
	}
}

func (s *sim) snapshot() {
	n := s.l.nodes[s.pick()]
	go func() { _ = n.Snapshot() }() // may wait for a configuration that has not been committed
}

// sweep forgets nodes that have ended because they were removed. No node may
// end for another reason.
func (s *sim) sweep() {
	for _, id := range s.running() {
		err := s.l.nodes[id].Err()
		if err == nil {
			continue
		}
		if !errors.Is(err, ErrRemoved) {
			s.t.Errorf("%s: %v, want ErrRemoved", id, err)
		}
		s.l.kill(id)
		delete(s.cfgs, id)
		delete(s.free, id)
	}
}

// awaitConvergence ends all faults and waits until all nodes are ready.
func (s *sim) awaitConvergence() {
	s.l.heal()
	for _, id := range simIDs {
		s.l.setClock(id, 0)
	}
	for _, f := range s.free {
		f.Store(1 << 40)
	}
	s.restart()
	<-time.After(5 * time.Second) // pending operations complete
	for range 600 {
		s.sweep()
		<-time.After(100 * time.Millisecond)
		if !slices.ContainsFunc(s.running(), func(id string) bool { return !s.hasConverged(id) }) {
			return
		}
	}
	for _, id := range s.running() {
		n := s.l.nodes[id]
		s.t.Logf("%s settled %v, stage %s, wants to be a nonvoter %v: %+v", id, s.hasConverged(id), n.transport.Stage(), n.cfg.Nonvoter, n.Status())
	}
	s.t.Fatal("the members do not converge within a minute")
}

// hasConverged reports whether the leader considers the node an up-to-date member.
func (s *sim) hasConverged(id string) bool {
	n := s.l.nodes[id]
	to, _ := n.transport.Leader()
	leader := s.l.nodes[to]
	if !n.Ready() || n.LastContact() > time.Second || leader == nil || len(leader.membership.lock) > 0 {
		return false
	}
	m, is := leader.member(id)
	r, has, err := leader.memberRecord(id)
	return is && string(m.Address) == n.addr() && has && err == nil && !r.Removed
}

func (s *sim) check() {
	n := s.l.nodes[s.l.leaderOf(s.t, s.running()...)].Node
	propose(s.t, n, write(0))
	if d := time.Until(time.Unix(0, n.Store().Time())); d > 2*time.Minute || d < -time.Second {
		s.t.Errorf("the time is %v ahead", d)
	}
	for _, id := range s.running() {
		if !slices.ContainsFunc(n.transport.Members(), func(m raft.Server) bool { return string(m.ID) == id }) {
			s.t.Errorf("%s runs and is no member", id)
		}
	}
	s.clients.check(n)
	s.checkAudit(n.store.Revision())
	s.l.end(s.t)
}
