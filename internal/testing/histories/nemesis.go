//go:build linux

package histories

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"syscall"
	"time"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// nemesis injects faults into a cluster, one after another. Not safe for concurrent
// use. The name comes from Jepsen.
type nemesis struct {
	cluster *cluster
	rand    *rand.Rand
	logf    func(format string, args ...any)
	quiet   bool     // do not log each fault
	hectic  bool     // short faults with short pauses
	struck  []string // injected faults, in order
}

// A fault is something that can go wrong. Its strike lasts as long as hold and
// leaves a cluster that can recover without help.
type fault struct {
	name     string
	possible func(*cluster) bool // nil = always
	strike   func(*nemesis, context.Context, *node) error
	leader   bool // n must be the leader; skipped if there is none
	net      bool // affects only the network, so it can overlap with faults of processes
	asked    bool // too slow for random selection; only used by name
}

// faults are all faults that a nemesis can inject.
var faults = []fault{
	{name: "kill", strike: (*nemesis).killFor},
	{name: "kill the leader", strike: (*nemesis).killFor, leader: true},
	{name: "bounce", strike: (*nemesis).restart},
	{name: "bounce the leader", strike: (*nemesis).restart, leader: true},
	{name: "stop", strike: (*nemesis).stopFor},
	{name: "stop the leader", strike: (*nemesis).stopFor, leader: true},
	{name: "kill all", strike: (*nemesis).killAll},
	{name: "move all", strike: (*nemesis).moveAll, possible: canCut},
	{name: "end", strike: (*nemesis).endAndStart},
	{name: "end the leader", strike: (*nemesis).endAndStart, leader: true},
	{name: "cut off", strike: (*nemesis).cutOff, possible: canCut, net: true},
	{name: "cut off the leader", strike: (*nemesis).cutOff, leader: true, possible: canCut, net: true},
	{name: "deafen", strike: (*nemesis).cutIncoming, possible: canCut, net: true},
	{name: "deafen the leader", strike: (*nemesis).cutIncoming, leader: true, possible: canCut, net: true},
	{name: "mute", strike: (*nemesis).cutOutgoing, possible: canCut, net: true},
	{name: "mute the leader", strike: (*nemesis).cutOutgoing, leader: true, possible: canCut, net: true},
	{name: "part one pair", strike: (*nemesis).cutPair, possible: canCut, net: true},
	{name: "part one from the leader", strike: (*nemesis).cutPairLong, leader: true, possible: canCut, net: true, asked: true},
	{name: "split", strike: (*nemesis).split, possible: canSplit, net: true},
	{name: "split but for one", strike: (*nemesis).splitButOne, possible: canSplit, net: true},
	{name: "slow disk", strike: (*nemesis).slowDisk, possible: hasSeams, net: true},
	{name: "slow disk of the leader", strike: (*nemesis).slowDisk, leader: true, possible: hasSeams, net: true},
	{name: "slow network", strike: (*nemesis).slowNetwork, possible: hasSeams, net: true},
	{name: "lag", strike: (*nemesis).lag, possible: hasSeams, net: true},
	{name: "wrong clock", strike: (*nemesis).setClock, possible: hasSeams, net: true},
	{name: "wrong clock of the leader", strike: (*nemesis).setClock, leader: true, possible: hasSeams, net: true},
	{name: "sync error", strike: (*nemesis).breakDisk, possible: hasSeams},
	{name: "sync error of the leader", strike: (*nemesis).breakDisk, leader: true, possible: hasSeams},
	{name: "full disk", strike: (*nemesis).fillDisk, possible: (*cluster).hasDisks},
	{name: "full disk of the leader", strike: (*nemesis).fillDisk, leader: true, possible: (*cluster).hasDisks},
	{name: "broken disk", strike: (*nemesis).breakFiles, possible: (*cluster).hasDisks},
	{name: "broken disk of the leader", strike: (*nemesis).breakFiles, leader: true, possible: (*cluster).hasDisks},
	{name: "power loss", strike: (*nemesis).losePower, possible: (*cluster).hasDisks},
	{name: "power loss of all", strike: (*nemesis).losePowerOfAll, possible: (*cluster).hasDisks},
	{name: "torn log", strike: (*nemesis).tearLog, possible: canJoin},
	{name: "transfer", strike: (*nemesis).transfer, possible: canJoin},
	{name: "freeze", strike: (*nemesis).freeze, possible: canCut, asked: true},
	{name: "freeze the leader", strike: (*nemesis).freeze, leader: true, possible: canCut, asked: true},
}

func canCut(c *cluster) bool   { return c.net.canCut() }
func canSplit(c *cluster) bool { return c.net.canCut() && len(c.nodes) > 3 }
func hasSeams(c *cluster) bool { return c.program.faulty }
func canJoin(c *cluster) bool  { return len(c.nodes) >= 3 }

// choose returns the named faults (all if there are no names) that are possible in
// the cluster.
func choose(c *cluster, names ...string) []fault {
	return slices.DeleteFunc(slices.Clone(faults), func(f fault) bool {
		if len(names) == 0 && f.asked || len(names) > 0 && !slices.Contains(names, f.name) {
			return true
		}
		return f.possible != nil && !f.possible(c)
	})
}

// injectFaults injects random faults until ctx ends, and then repairs the cluster.
func (m *nemesis) injectFaults(ctx context.Context, some []fault) error {
	for len(some) > 0 && pause(ctx, m.pauseLength()) {
		if err := m.inject(ctx, some[m.rand.IntN(len(some))]); err != nil {
			return err
		}
	}
	return nil
}

func (m *nemesis) inject(ctx context.Context, f fault) error {
	n := m.cluster.nodes[m.rand.IntN(len(m.cluster.nodes))]
	if f.leader {
		if n = m.cluster.leader(ctx); n == nil {
			return nil
		}
	}
	m.struck = append(m.struck, f.name)
	if !m.quiet {
		m.logf("%s: %s", f.name, n.name())
	}
	if err := f.strike(m, ctx, n); err != nil {
		return fmt.Errorf("%s %s: %w", f.name, n.name(), err)
	}
	return nil
}

// span returns a random duration between two numbers of milliseconds.
func (m *nemesis) span(least, most int) time.Duration {
	return time.Duration(least+m.rand.IntN(most-least)) * time.Millisecond
}

// pauseLength returns the pause between two faults.
func (m *nemesis) pauseLength() time.Duration {
	if m.hectic {
		return m.span(20, 500)
	}
	return m.span(300, 1500)
}

// hold waits for the duration of a fault.
func (m *nemesis) hold(ctx context.Context) {
	most := 4000
	if m.hectic {
		most = 1500
	}
	pause(ctx, m.span(300, most))
}

func (m *nemesis) killFor(ctx context.Context, n *node) error {
	if err := n.kill(); err != nil {
		return err
	}
	m.hold(ctx)
	return m.cluster.start(n)
}

// restart kills a node and restarts it immediately.
func (m *nemesis) restart(_ context.Context, n *node) error {
	if err := n.kill(); err != nil {
		return err
	}
	return m.cluster.start(n)
}

func (m *nemesis) killAll(_ context.Context, _ *node) error {
	nothing := func(*node) error { return nil }
	return m.endAll(nothing, nothing)
}

// moveAll kills all nodes and restarts them with different addresses.
func (m *nemesis) moveAll(_ context.Context, _ *node) error {
	return m.endAll(func(*node) error { return nil }, func(n *node) error {
		n.moves.Add(1)
		return nil
	})
}

// endAll applies first to all nodes, kills them, applies then, and restarts them.
func (m *nemesis) endAll(first, then func(*node) error) error {
	var err error
	for _, i := range m.rand.Perm(len(m.cluster.nodes)) {
		n := m.cluster.nodes[i]
		n.expectExit()
		err = errors.Join(err, first(n), n.signal(syscall.SIGKILL, true))
	}
	for _, n := range m.cluster.nodes {
		n.end(nodeTimeout)
		err = errors.Join(err, then(n))
	}
	for _, i := range m.rand.Perm(len(m.cluster.nodes)) {
		err = errors.Join(err, m.cluster.start(m.cluster.nodes[i]))
	}
	return err
}

func (m *nemesis) losePower(_ context.Context, n *node) error {
	n.expectExit()
	if err := errors.Join(n.breakDisk(), n.kill(), n.repairDisk()); err != nil {
		return err
	}
	return m.cluster.start(n)
}

func (m *nemesis) losePowerOfAll(_ context.Context, _ *node) error {
	return m.endAll((*node).breakDisk, (*node).repairDisk)
}

func (m *nemesis) stopFor(ctx context.Context, n *node) error {
	if err := n.signal(syscall.SIGSTOP, false); err != nil {
		return err
	}
	m.hold(ctx)
	return n.signal(syscall.SIGCONT, false)
}

// endAndStart sends SIGTERM, as an operator does, and restarts the node.
func (m *nemesis) endAndStart(_ context.Context, n *node) error {
	if err := n.signal(syscall.SIGTERM, true); err != nil {
		return err
	}
	n.end(nodeTimeout)
	return m.cluster.start(n)
}

func (m *nemesis) cutFor(ctx context.Context, cuts ...[2][]int) error {
	return m.cutWhile(func() { m.hold(ctx) }, cuts...)
}

func (m *nemesis) cutWhile(wait func(), cuts ...[2][]int) error {
	for _, c := range cuts {
		if err := m.cluster.net.cut(c[0], c[1]); err != nil {
			return err
		}
	}
	wait()
	return m.cluster.net.heal()
}

func (m *nemesis) rest(n *node) []int { return others(len(m.cluster.nodes), n.place) }

func (m *nemesis) cutOff(ctx context.Context, n *node) error {
	one, rest := []int{n.place}, m.rest(n)
	return m.cutFor(ctx, [2][]int{one, rest}, [2][]int{rest, one})
}

// cutIncoming drops the packets to n.
func (m *nemesis) cutIncoming(ctx context.Context, n *node) error {
	return m.cutFor(ctx, [2][]int{m.rest(n), {n.place}})
}

// cutOutgoing drops the packets from n.
func (m *nemesis) cutOutgoing(ctx context.Context, n *node) error {
	return m.cutFor(ctx, [2][]int{{n.place}, m.rest(n)})
}

func (m *nemesis) cutPair(ctx context.Context, n *node) error {
	return m.cutFor(ctx, m.somePair(n)...)
}

// cutPairLong separates two nodes for much longer than the staleness limit of
// "any".
func (m *nemesis) cutPairLong(ctx context.Context, n *node) error {
	return m.cutWhile(func() { pause(ctx, m.span(18_000, 22_000)) }, m.somePair(n)...)
}

// somePair returns the cuts between n and a random other node.
func (m *nemesis) somePair(n *node) [][2][]int {
	rest := m.rest(n)
	other := rest[m.rand.IntN(len(rest)):][:1]
	return [][2][]int{{{n.place}, other}, {other, {n.place}}}
}

// split separates the nodes into two random halves.
func (m *nemesis) split(ctx context.Context, _ *node) error {
	order := m.rand.Perm(len(m.cluster.nodes))
	one, other := order[:len(order)/2], order[len(order)/2:]
	return m.cutFor(ctx, [2][]int{one, other}, [2][]int{other, one})
}

// splitButOne separates two halves that can both still reach one node.
func (m *nemesis) splitButOne(ctx context.Context, _ *node) error {
	order := m.rand.Perm(len(m.cluster.nodes))[1:]
	one, other := order[:len(order)/2], order[len(order)/2:]
	return m.cutFor(ctx, [2][]int{one, other}, [2][]int{other, one})
}

// freeze stops n for longer than the staleness limit of "any" and cuts it off before
// it resumes.
func (m *nemesis) freeze(ctx context.Context, n *node) error {
	if err := n.signal(syscall.SIGSTOP, false); err != nil {
		return err
	}
	pause(ctx, m.span(11_000, 14_000))
	one, rest := []int{n.place}, m.rest(n)
	err := errors.Join(m.cluster.net.cut(one, rest), m.cluster.net.cut(rest, one), n.signal(syscall.SIGCONT, false))
	m.hold(ctx)
	return errors.Join(err, m.cluster.net.heal())
}

// replace restarts n with an empty disk and a new ID.
func (m *nemesis) replace(n *node) error {
	old := n.name()
	ctx, cancel := context.WithTimeout(context.Background(), nodeTimeout)
	defer cancel()
	if err := until(ctx, func() error { return m.removeMember(ctx, n) }); err != nil {
		return fmt.Errorf("remove %s: %w", old, err)
	}
	if err := n.wipe(); err != nil {
		return err
	}
	n.rename(m.cluster.newName())
	if !m.quiet {
		m.logf("%s comes back as %s", old, n.name())
	}
	return m.cluster.start(n)
}

func (m *nemesis) removeMember(ctx context.Context, n *node) error {
	other := m.rest(n)[m.rand.IntN(len(m.cluster.nodes)-1)]
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	_, err := pb.NewClusterServiceClient(m.cluster.conns[other]).RemoveNode(ctx, &pb.RemoveNodeRequest{Id: n.name()})
	if reasonOf(err) == "UNKNOWN_NODE" {
		return nil // an earlier attempt has succeeded
	}
	return err
}

// transfer requests a random new leader. The request may be refused.
func (m *nemesis) transfer(ctx context.Context, n *node) error {
	asked := m.rand.IntN(len(m.cluster.nodes))
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	_, err := pb.NewClusterServiceClient(m.cluster.conns[asked]).TransferLeadership(ctx, &pb.TransferLeadershipRequest{Id: n.name()})
	if err != nil && !m.quiet {
		m.logf("transfer to %s: %v", n.name(), err)
	}
	return nil
}
