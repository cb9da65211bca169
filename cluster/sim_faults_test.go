package cluster

import (
	"context"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/commitlog/clock"
	"github.com/pemba-authz/pemba/test/harness"
)

// simMTU is the size in bytes from which a link with a wrong MTU loses messages.
const simMTU = 1400

// drawSteps returns the steps of one run. They come from a random subset of the kinds of faults, because
// crashes and partitions would otherwise hide the outages that no node notices. A step that has an effect calls record.
func (s *sim) drawSteps() []func() {
	kinds := [][]func(){
		{s.cut, s.partition, s.oneWay, s.heal, s.heal},
		{s.delay, s.delay, s.heal},
		{s.loseLarge, s.loseLarge, s.heal},
		{s.loseAll, s.heal},
		{s.reset},
		{s.interruptInstall, s.restart, s.heal},
		{s.crash, s.crash, s.crashDuringVote, s.crashAfterAck, s.crashDuringWrite, s.stop, s.restart, s.restart, s.restart, s.restart},
		{s.join, s.remove},
		{s.stepClock, s.leapClock, s.repairClocks},
		{s.fillDisk, s.repairDisks},
		{s.slowDownDisk, s.repairDisks},
	}
	steps := []func(){s.transfer, s.snapshot}
	for _, i := range s.rng.Perm(len(kinds))[:oneOf(s, 1, 2, 3, 5, len(kinds), len(kinds))] {
		steps = append(steps, kinds[i]...)
	}
	return steps
}

func oneOf[T any](s *sim, values ...T) T { return values[s.rng.IntN(len(values))] }

// pick returns a random running node. It prefers leaders, whose faults matter most.
func (s *sim) pick() string {
	ids := s.running()
	if id := oneOf(s, ids...); s.l.nodes[id].IsLeader() {
		return id
	}
	return oneOf(s, ids...)
}

func (s *sim) cut() {
	id := s.pick()
	s.record("cut off %s", id)
	s.l.cut(id)
}

func (s *sim) oneWay() {
	if from, to := s.pick(), s.pick(); from != to {
		s.record("block %s to %s", from, to)
		s.l.block(from, to)
	}
}

func (s *sim) partition() {
	ids := s.running()
	if n := s.rng.IntN(len(ids)); n > 0 {
		s.record("partition %v from %v", ids[:n], ids[n:])
		s.l.partition(ids[:n], ids[n:])
	}
}

func (s *sim) heal() {
	s.record("heal all links")
	s.l.heal()
}

func (s *sim) delay() {
	s.impair(linkFault{delay: oneOf(s, 30*time.Millisecond, 300*time.Millisecond, 1500*time.Millisecond, 6*time.Second, 14*time.Second)})
}

func (s *sim) loseLarge() { s.impair(linkFault{lostFrom: simMTU}) }
func (s *sim) loseAll()   { s.impair(linkFault{lostFrom: 1}) }

// impair applies f to one link, to all links from or to one node, or to the whole network.
func (s *sim) impair(f linkFault) {
	from, to := oneOf(s, s.running(), []string{s.pick()}), oneOf(s, s.running(), []string{s.pick()})
	if len(from) == 1 && slices.Equal(from, to) {
		return
	}
	all := []traffic{raftTraffic, callTraffic, forwardTraffic}
	kinds := oneOf(s, all, all, all[:1], all[1:], all[2:])
	s.record("impair %v from %v to %v: delay %v, loss from %d bytes", kinds, from, to, f.delay, f.lostFrom)
	s.l.impair(from, to, kinds, f)
}

func (s *sim) reset() {
	id := s.pick()
	s.record("reset the connections of %s", id)
	s.l.resetConns(id)
}

// stop shuts a random node down.
func (s *sim) stop() {
	id := s.pick()
	s.record("stop %s", id)
	s.machines[id].disk.set(0)
	s.l.stop(id)
}

// crash cuts the power of one node or, rarely, of all.
func (s *sim) crash() {
	ids := []string{s.pick()}
	if s.rng.IntN(10) == 0 {
		ids = s.running()
	}
	s.record("crash %v", ids)
	for _, id := range ids {
		s.l.cut(id)
	}
	for _, id := range ids {
		s.kill(id)
		s.forgetAudit(s.machines[id].cfg)
	}
}

// crashDuringVote makes a node campaign, and cuts its power before, between or after the writes of its term and its vote.
func (s *sim) crashDuringVote() {
	id, writes := s.pick(), s.rng.Int64N(3)
	n := s.l.nodes[id]
	s.record("crash %s after %d writes of an election", id, writes)
	s.l.cut(id)
	s.machines[id].disk.set(0)
	n.writesLeft.Store(writes)
	n.campaignNow()
	s.kill(id)
	s.forgetAudit(n.cfg)
	if cast, stored := voteIn(n.disk.Stable), voteIn(valuesOf(n.cfg.Disk)); stored.term == cast.term && stored != cast {
		s.errorf("%s has stored the vote %+v, but has cast %+v", id, stored, cast)
	}
}

// crashAfterAck commits a write on a bare majority, and at once cuts the leader's power. The leader then restarts among the
// nodes that lack the write, so the write survives only if the leader had synced it before the acknowledgment.
func (s *sim) crashAfterAck() {
	if id := s.pick(); s.l.nodes[id].IsLeader() {
		s.crashLeader(id, time.Second)
	}
}

// crashDuringWrite is like crashAfterAck, but the leader's log write never completes, and is lost in the crash.
func (s *sim) crashDuringWrite() {
	if id := s.pick(); s.l.nodes[id].IsLeader() {
		s.record("make the next write to the disk of %s hang", id)
		s.machines[id].disk.set(hanging)
		s.crashLeader(id, 100*time.Millisecond) // The leader has no time to notice its slow disk.
	}
}

// crashLeader proposes a write on a bare majority, and cuts the leader's power after the acknowledgment or the
// timeout. It then restarts the leader among the other nodes.
func (s *sim) crashLeader(id string, timeout time.Duration) {
	n, disk, others := s.l.nodes[id], &s.machines[id].disk, followers(id, s.running())
	without, with := others[:len(others)/2], others[len(others)/2:]
	s.record("crash %s after it has proposed a write with %v, and restart it with %v", id, with, without)
	s.l.partition(without, append([]string{id}, with...))
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	key := 9_000_001 + 2*s.steps // The clients do not use this key.
	if out, err := n.Propose(ctx, write(key)); err == nil && out.Err() == nil {
		s.clients.acknowledged(key, true, out, 0)
	}
	n.dead.Store(true)
	disk.isOff.Store(true)
	s.kill(id)
	disk.isOff.Store(false)
	s.totals.lostLogWrites += disk.lostWrites.Swap(0)
	s.forgetAudit(n.cfg)
	s.l.heal()
	for _, other := range with {
		s.l.cut(other)
	}
	s.restart()
	s.runFor(15 * time.Second)
	s.l.heal()
}

func (s *sim) kill(id string) {
	s.l.cut(id)
	s.machines[id].disk.set(0) // Unlike a process, a goroutine cannot end during a write.
	s.l.stop(id)
}

// restart starts the nodes that are down.
func (s *sim) restart() {
	ids := slices.DeleteFunc(slices.Clone(simIDs), func(id string) bool { return s.machines[id] == nil || s.l.nodes[id] != nil })
	if len(ids) > 0 {
		s.record("restart %v", ids)
	}
	for _, id := range ids {
		s.start(id)
	}
}

// start starts a node that is down, and checks that it keeps no log that its snapshot contradicts.
func (s *sim) start(id string) {
	cfg := s.machines[id].cfg
	snapshots := harness.Must(cfg.Disk.Snapshots.List())
	n := s.l.start(s.t, cfg)

	for _, snapshot := range snapshots {
		var e raft.Log
		if n.disk.Log.GetLog(snapshot.Index, &e) == nil && e.Term != snapshot.Term {
			s.errorf("%s has kept the uncommitted entry %d of term %d, but its snapshot ends in term %d", id, e.Index, e.Term, snapshot.Term)
		}
	}
}

func (s *sim) transfer() {
	id := s.pick()
	s.record("transfer leadership through %s", id)
	s.operate(id, Operation{Kind: Transfer})
}

// operate asks a node for o in the background, so that the next faults can interrupt it.
func (s *sim) operate(id string, o Operation) {
	n := s.l.nodes[id]
	go func() {
		ctx, cancel := context.WithTimeout(context.Background(), simCallTimeout)
		defer cancel()
		_, _ = n.Operate(ctx, o)
	}()
}

// join starts a new node with an empty disk.
func (s *sim) join() {
	if i := slices.IndexFunc(simIDs, func(id string) bool { return s.machines[id] == nil }); i >= 0 {
		cfg := s.l.config(simIDs[i], simIDs...)
		cfg.Nonvoter = s.rng.IntN(3) == 0
		s.record("join %s, nonvoter %v", cfg.NodeID, cfg.Nonvoter)
		s.provision(cfg)
	}
}

// remove removes a member, which stops by itself when it notices; see sweep. A request may arrive much later,
// so three voters must remain even if all requests of the run take effect.
func (s *sim) remove() {
	through, id := s.pick(), s.pick()
	remaining := 0
	for _, voter := range s.l.nodes[through].voters() {
		if string(voter) != id && !s.isRemovable[string(voter)] {
			remaining++
		}
	}
	if remaining >= 3 {
		s.record("remove %s through %s", id, through)
		s.isRemovable[id] = true
		s.operate(through, Operation{Kind: Remove, ID: id})
	}
}

// stepClock sets the faulty wall clock, and lets the others drift a little.
func (s *sim) stepClock() {
	by := oneOf(s, year, 3*time.Hour, time.Minute, 5*time.Second, -time.Minute, -20*time.Minute)
	s.record("set the clock of %s off by %v", s.faultyClock, by)
	if by < 0 {
		s.clients.wasClockBehind.Store(true)
	}
	for _, id := range followers(s.faultyClock, simIDs) {
		s.l.setClock(id, time.Duration(s.rng.IntN(400)-200)*time.Millisecond)
	}
	s.l.setClock(s.faultyClock, by)
}

// leapClock advances the faulty wall clock together with its monotonic clock, as a hypervisor can.
func (s *sim) leapClock() {
	m := s.machines[s.faultyClock]
	if m == nil {
		return
	}
	by := oneOf(s, 8*time.Second, time.Minute, 24*time.Hour)
	s.record("leap the clocks of %s by %v", s.faultyClock, by)
	if by <= clock.Tolerance {
		s.smallLeaps += by
	}
	m.leap.Add(int64(by))
	s.l.clock(s.faultyClock).Add(int64(by))
}

func (s *sim) repairClocks() {
	s.record("repair all clocks")
	for _, id := range simIDs {
		s.l.setClock(id, 0)
	}
}

func (s *sim) fillDisk() {
	id, free := s.pick(), s.rng.Int64N(64<<20)
	s.record("leave %d MiB on the disk of %s", free>>20, id)
	s.machines[id].free.Store(free)
}

func (s *sim) slowDownDisk() {
	id, latency := s.pick(), oneOf(s, 20*time.Millisecond, 400*time.Millisecond, hanging)
	s.record("make writes to the disk of %s take %v", id, latency)
	s.machines[id].disk.set(latency)
}

func (s *sim) repairDisks() {
	s.record("repair all disks")
	for _, m := range s.machines {
		m.free.Store(simDiskSize)
		m.disk.set(0)
	}
}

func (s *sim) snapshot() {
	n := s.l.nodes[s.pick()]
	s.record("take a snapshot on %s", n.cfg.NodeID)
	go func() { _ = n.Snapshot() }() // This may wait for a configuration that has not been committed.
}
