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

	"github.com/pemba-authz/pemba/internal/wait"
)

// A nemesis (a term from Jepsen) injects faults into a cluster, one after another. It is not safe for
// concurrent use.
type nemesis struct {
	cluster *cluster
	rand    *rand.Rand
	logf    func(format string, args ...any)
	quiet   bool // do not log each fault
	rapid   bool // short faults with short pauses
}

// A fault is one kind of failure that a nemesis can inject.
type fault struct {
	name string
	// possible reports whether a setup supports the fault. If it is nil, every setup does.
	possible func(setup) bool
	// inject causes the fault on a node, lets it last for a while and then undoes it, so that the
	// cluster can recover by itself.
	inject func(*nemesis, context.Context, *node) error
	// leader directs the fault at the leader instead of a random node. The fault is skipped while
	// there is no leader.
	leader bool
	// net marks faults that leave the processes running, such as network cuts, delays and wrong clocks. A
	// separate nemesis injects these faults, so that they can overlap with process and disk faults.
	net bool
	// byNameOnly marks faults that take a long time or block writes on all nodes. They are injected only if a
	// test requests them by name.
	byNameOnly bool
}

// faults are all faults that a nemesis can inject.
var faults = []fault{
	{name: "kill", inject: (*nemesis).killFor},
	{name: "kill the leader", inject: (*nemesis).killFor, leader: true},
	{name: "restart", inject: (*nemesis).restart},
	{name: "restart the leader", inject: (*nemesis).restart, leader: true},
	{name: "suspend", inject: (*nemesis).stopFor},
	{name: "suspend the leader", inject: (*nemesis).stopFor, leader: true},
	{name: "kill all", inject: (*nemesis).killAll},
	{name: "move all", inject: (*nemesis).changeAllAddresses, possible: canCut},
	{name: "terminate", inject: (*nemesis).endAndStart},
	{name: "terminate the leader", inject: (*nemesis).endAndStart, leader: true},
	{name: "cut off", inject: (*nemesis).cutOff, possible: canCut, net: true},
	{name: "cut off the leader", inject: (*nemesis).cutOff, leader: true, possible: canCut, net: true},
	{name: "cut incoming", inject: (*nemesis).cutIncoming, possible: canCut, net: true},
	{name: "cut incoming of the leader", inject: (*nemesis).cutIncoming, leader: true, possible: canCut, net: true},
	{name: "cut outgoing", inject: (*nemesis).cutOutgoing, possible: canCut, net: true},
	{name: "cut outgoing of the leader", inject: (*nemesis).cutOutgoing, leader: true, possible: canCut, net: true},
	{name: "reject all at the leader", inject: (*nemesis).rejectAll, leader: true, possible: canCut, net: true},
	{name: "reject most at the leader", inject: (*nemesis).rejectMajority, leader: true, possible: canSplit, net: true},
	{name: "reject one at the leader", inject: (*nemesis).rejectOne, leader: true, possible: canCut, net: true},
	{name: "cut one pair", inject: (*nemesis).cutPair, possible: canCut, net: true},
	{name: "cut one from the leader", inject: (*nemesis).cutPairLong, leader: true, possible: canCut, net: true, byNameOnly: true},
	{name: "split", inject: (*nemesis).split, possible: canSplit, net: true},
	{name: "split with a bridge", inject: (*nemesis).splitButOne, possible: canSplit, net: true},
	{name: "slow disk", inject: (*nemesis).slowDisk, possible: hasFaultHooks, net: true},
	{name: "slow disk of the leader", inject: (*nemesis).slowDisk, leader: true, possible: hasFaultHooks, net: true},
	{name: "slow disks", inject: (*nemesis).slowAllDisks, possible: hasFaultHooks, net: true},
	{name: "hanging disk", inject: (*nemesis).hangDisk, possible: hasFaultHooks, net: true},
	{name: "hanging disk of the leader", inject: (*nemesis).hangDisk, leader: true, possible: hasFaultHooks, net: true},
	{name: "hanging disks", inject: (*nemesis).hangAllDisks, possible: hasFaultHooks, net: true, byNameOnly: true},
	{name: "hanging disks until reads would be stale", inject: (*nemesis).requireReadsInAStall, possible: hasFaultHooks, byNameOnly: true},
	{name: "degraded disk until the leader is replaced", inject: (*nemesis).requireReplacement, leader: true, possible: hasFaultHooks, byNameOnly: true},
	{name: "slow network", inject: (*nemesis).slowNetwork, possible: hasFaultHooks, net: true},
	{name: "lag", inject: (*nemesis).lag, possible: hasFaultHooks, net: true},
	{name: "wrong clock", inject: (*nemesis).setClock, possible: hasFaultHooks, net: true},
	{name: "wrong clock of the leader", inject: (*nemesis).setClock, leader: true, possible: hasFaultHooks, net: true},
	{name: "slewed clock", inject: (*nemesis).slewClock, possible: hasFaultHooks, net: true},
	{name: "slewed clock of the leader", inject: (*nemesis).slewClock, leader: true, possible: hasFaultHooks, net: true},
	{name: "all clocks step", inject: (*nemesis).stepAllClocks, possible: hasFaultHooks, net: true},
	{name: "clocks jump", inject: (*nemesis).jumpClocks, possible: hasFaultHooks, net: true},
	{name: "all clocks jump ahead", inject: (*nemesis).jumpAllClocksAhead, possible: hasFaultHooks, net: true},
	{name: "leap of both clocks", inject: (*nemesis).leapClocks, possible: canLeap, net: true, byNameOnly: true},
	{name: "leap of both clocks of the leader", inject: (*nemesis).leapClocks, leader: true, possible: canLeap, net: true, byNameOnly: true},
	{name: "sync error", inject: (*nemesis).breakDisk, possible: hasFaultHooks},
	{name: "sync error of the leader", inject: (*nemesis).breakDisk, leader: true, possible: hasFaultHooks},
	{name: "full disk", inject: (*nemesis).fillDisk, possible: hasDisks},
	{name: "full disk of the leader", inject: (*nemesis).fillDisk, leader: true, possible: hasDisks},
	{name: "full disks", inject: (*nemesis).fillAllDisks, possible: hasDisks, byNameOnly: true},
	{name: "broken disk", inject: (*nemesis).breakFiles, possible: hasDisks},
	{name: "broken disk of the leader", inject: (*nemesis).breakFiles, leader: true, possible: hasDisks},
	{name: "power loss", inject: (*nemesis).losePower, possible: hasDisks},
	{name: "power loss of all", inject: (*nemesis).losePowerOfAll, possible: hasDisks},
	{name: "damaged log", inject: (*nemesis).corruptLog, possible: canJoin},
	{name: "damaged log of the leader", inject: (*nemesis).corruptLog, leader: true, possible: canJoin},
	{name: "damaged pages of the leader", inject: (*nemesis).corruptPages, leader: true, possible: canJoin},
	{name: "damaged snapshot of the leader", inject: (*nemesis).corruptSnapshot, leader: true, possible: canJoin},
	{name: "damaged stopped node", inject: (*nemesis).corruptStopped, possible: canJoin},
	{name: "damaged audit trail", inject: (*nemesis).corruptAudit, possible: canJoin},
	{name: "foreign node", inject: (*nemesis).takeOverAddress, possible: canJoin},
	{name: "foreign node for the leader", inject: (*nemesis).takeOverAddress, leader: true, possible: canJoin},
	{name: "torn log", inject: (*nemesis).tearLog, possible: canJoin},
	{name: "rolled-back directory", inject: (*nemesis).rollBack, possible: canJoin},
	{name: "flipped data", inject: (*nemesis).flipData, possible: canOutvote},
	{name: "flipped data of the leader", inject: (*nemesis).flipData, leader: true, possible: canOutvote},
	{name: "flipped index", inject: (*nemesis).flipIndex, possible: hasFaultHooks},
	{name: "flipped index of the leader", inject: (*nemesis).flipIndex, leader: true, possible: hasFaultHooks},
	{name: "hash", inject: (*nemesis).requestHashes, net: true},
	{name: "transfer", inject: (*nemesis).transfer, possible: canJoin},
	{name: "demote", inject: (*nemesis).demoteFor, possible: canJoin},
	{name: "demote the leader", inject: (*nemesis).demoteFor, leader: true, possible: canJoin},
	{name: "freeze all during a write", inject: (*nemesis).freezeAll, possible: hasFaultHooks, byNameOnly: true},
	{name: "freeze", inject: (*nemesis).freeze, possible: canCut, byNameOnly: true},
	{name: "freeze the leader", inject: (*nemesis).freeze, leader: true, possible: canCut, byNameOnly: true},
}

func canCut(s setup) bool        { return s.cut && s.nodes > 1 }
func canSplit(s setup) bool      { return s.cut && s.nodes > 3 }
func hasDisks(s setup) bool      { return canCut(s) && s.disk > 0 }
func hasFaultHooks(s setup) bool { return s.program.faulty }
func canLeap(s setup) bool       { return hasFaultHooks(s) && canJoin(s) }
func canJoin(s setup) bool       { return s.nodes >= 3 }

// selectFaults returns the faults to inject into c; see supportedFaults.
func selectFaults(c *cluster, names ...string) []fault { return c.supportedFaults(names) }

// supportedFaults returns the named faults that s supports. Without names, it returns all faults that
// s supports, except those marked byNameOnly.
func (s setup) supportedFaults(names []string) []fault {
	return slices.DeleteFunc(slices.Clone(faults), func(f fault) bool {
		if (len(names) == 0 && f.byNameOnly) || (len(names) > 0 && !slices.Contains(names, f.name)) {
			return true
		}
		return f.possible != nil && !f.possible(s)
	})
}

// errUnavailable means that this process lacks the privileges or the programs for a fault.
var errUnavailable = errors.New("a fault is unavailable")

// checkFaults returns an error unless all faults of p can be injected. The error wraps errUnavailable if the
// plan is valid but this machine cannot inject one of its faults.
func (p plan) checkFaults() error {
	if p.steps != nil {
		return nil
	}
	wanted := p.supportedFaults(p.faults)
	for _, name := range p.faults {
		if !slices.ContainsFunc(wanted, func(f fault) bool { return f.name == name }) {
			return fmt.Errorf("the fault %q does not exist, or the test's setup does not support it", name)
		}
	}
	available, why := p.available()
	for _, f := range wanted {
		if f.possible != nil && !f.possible(available) {
			return fmt.Errorf("%w: %s: %w", errUnavailable, f.name, why)
		}
	}
	return nil
}

// injectFaults injects random faults from candidates, one at a time, until ctx ends. It undoes the last fault
// before it returns.
func (nem *nemesis) injectFaults(ctx context.Context, candidates []fault) error {
	for len(candidates) > 0 && wait.Sleep(ctx, nem.faultInterval()) {
		if err := nem.inject(ctx, candidates[nem.rand.IntN(len(candidates))]); err != nil {
			return err
		}
	}
	return nil
}

func (nem *nemesis) inject(ctx context.Context, f fault) error {
	n := nem.cluster.nodes[nem.rand.IntN(len(nem.cluster.nodes))]
	if f.leader {
		n = nem.cluster.leader(ctx)
		if n == nil {
			return nil
		}
	}
	if !nem.quiet {
		nem.logf("%s: %s", f.name, n.name())
	}
	if err := f.inject(nem, ctx, n); err != nil {
		return fmt.Errorf("%s %s: %w", f.name, n.name(), err)
	}
	return nil
}

// randomDuration returns a random duration of at least lo and less than hi milliseconds.
func (nem *nemesis) randomDuration(lo, hi int) time.Duration {
	return time.Duration(lo+nem.rand.IntN(hi-lo)) * time.Millisecond
}

// faultInterval returns a random time to wait between two faults.
func (nem *nemesis) faultInterval() time.Duration {
	if nem.rapid {
		return nem.randomDuration(20, 500)
	}
	return nem.randomDuration(300, 1500)
}

// hold lets a fault last for a random time of up to a few seconds, or until ctx ends.
func (nem *nemesis) hold(ctx context.Context) {
	hi := 4000
	if nem.rapid {
		hi = 1500
	}
	wait.Sleep(ctx, nem.randomDuration(300, hi))
}

// killFor kills n and restarts it after a while.
func (nem *nemesis) killFor(ctx context.Context, n *node) error {
	if err := n.kill(); err != nil {
		return err
	}
	nem.hold(ctx)
	return nem.cluster.start(n)
}

// restart kills a node and restarts it immediately.
func (nem *nemesis) restart(_ context.Context, n *node) error {
	if err := n.kill(); err != nil {
		return err
	}
	return nem.cluster.start(n)
}

func (nem *nemesis) killAll(_ context.Context, _ *node) error {
	nothing := func(*node) error { return nil }
	return nem.endAll(nothing, nothing)
}

// changeAllAddresses kills all nodes and restarts them with different addresses.
func (nem *nemesis) changeAllAddresses(_ context.Context, _ *node) error {
	return nem.endAll(func(*node) error { return nil }, func(n *node) error {
		n.addressChanges.Add(1)
		return nil
	})
}

// endAll kills all nodes in random order, and then restarts them in random order. For each node, it calls
// beforeKill just before the kill and afterExit once the process has ended.
func (nem *nemesis) endAll(beforeKill, afterExit func(*node) error) error {
	var err error
	for _, i := range nem.rand.Perm(len(nem.cluster.nodes)) {
		n := nem.cluster.nodes[i]
		n.expectExit()
		err = errors.Join(err, beforeKill(n), n.signal(syscall.SIGKILL, true))
	}
	for _, n := range nem.cluster.nodes {
		n.end(nodeTimeout)
		err = errors.Join(err, afterExit(n))
	}
	for _, i := range nem.rand.Perm(len(nem.cluster.nodes)) {
		err = errors.Join(err, nem.cluster.start(nem.cluster.nodes[i]))
	}
	return err
}

// losePower simulates a power loss on n and then restarts it. Unsynced data is lost.
func (nem *nemesis) losePower(_ context.Context, n *node) error {
	n.expectExit()
	if err := errors.Join(n.breakDisk(), n.kill(), n.repairDisk()); err != nil {
		return err
	}
	return nem.cluster.start(n)
}

func (nem *nemesis) losePowerOfAll(_ context.Context, _ *node) error {
	return nem.endAll((*node).breakDisk, (*node).repairDisk)
}

// stopFor suspends the process of n for a while.
func (nem *nemesis) stopFor(ctx context.Context, n *node) error {
	if err := n.signal(syscall.SIGSTOP, false); err != nil {
		return err
	}
	nem.hold(ctx)
	return n.signal(syscall.SIGCONT, false)
}

// endAndStart sends SIGTERM, as an operator does, and restarts the node.
func (nem *nemesis) endAndStart(_ context.Context, n *node) error {
	if err := n.signal(syscall.SIGTERM, true); err != nil {
		return err
	}
	n.end(nodeTimeout)
	return nem.cluster.start(n)
}

// cutFor is like cutWhile, but the cuts last for a random time.
func (nem *nemesis) cutFor(ctx context.Context, cuts ...[2][]int) error {
	return nem.cutWhile(func() { nem.hold(ctx) }, cuts...)
}

// cutWhile partitions the network while the function wait runs. Each cut is a pair {senders, receivers} of
// node index lists. Packets from the senders to the receivers are dropped.
func (nem *nemesis) cutWhile(wait func(), cuts ...[2][]int) error {
	for _, c := range cuts {
		if err := nem.cluster.net.cut(c[0], c[1]); err != nil {
			return err
		}
	}
	wait()
	return nem.cluster.net.heal()
}

func (nem *nemesis) otherIndexes(n *node) []int {
	return indexesExcept(len(nem.cluster.nodes), n.index)
}

// cutOff drops the packets between n and all other nodes, in both directions.
func (nem *nemesis) cutOff(ctx context.Context, n *node) error {
	one, rest := []int{n.index}, nem.otherIndexes(n)
	return nem.cutFor(ctx, [2][]int{one, rest}, [2][]int{rest, one})
}

// cutIncoming drops the packets to n.
func (nem *nemesis) cutIncoming(ctx context.Context, n *node) error {
	return nem.cutFor(ctx, [2][]int{nem.otherIndexes(n), {n.index}})
}

// cutOutgoing drops the packets from n.
func (nem *nemesis) cutOutgoing(ctx context.Context, n *node) error {
	return nem.cutFor(ctx, [2][]int{{n.index}, nem.otherIndexes(n)})
}

// rejectAll simulates a firewall that rejects connections from all other nodes to n. The other nodes conclude
// that n is dead, and elect a new leader before n notices.
func (nem *nemesis) rejectAll(ctx context.Context, n *node) error {
	return nem.rejectFor(ctx, n, nem.otherIndexes(n))
}

// rejectMajority splits off n together with one follower. Connections from the remaining nodes to n are
// rejected, and their packets to the follower are dropped.
func (nem *nemesis) rejectMajority(ctx context.Context, n *node) error {
	rest := nem.otherIndexes(n)
	nem.rand.Shuffle(len(rest), func(i, j int) { rest[i], rest[j] = rest[j], rest[i] })
	if err := nem.cluster.net.cut(rest[1:], rest[:1]); err != nil {
		return err
	}
	return nem.rejectFor(ctx, n, rest[1:])
}

// rejectOne makes n reject connections from one other node, which then concludes that n is dead.
func (nem *nemesis) rejectOne(ctx context.Context, n *node) error {
	rest := nem.otherIndexes(n)
	return nem.rejectFor(ctx, n, rest[nem.rand.IntN(len(rest)):][:1])
}

// rejectFor makes n refuse connections from the given nodes for a random time. Packets from n to those nodes
// are dropped.
func (nem *nemesis) rejectFor(ctx context.Context, n *node, rejected []int) error {
	if err := nem.cluster.net.reject(rejected, n.index); err != nil {
		return err
	}
	return nem.cutFor(ctx, [2][]int{{n.index}, rejected})
}

// cutPair separates n from a random other node for a while.
func (nem *nemesis) cutPair(ctx context.Context, n *node) error {
	return nem.cutFor(ctx, nem.randomPairCuts(n)...)
}

// cutPairLong separates n from a random other node for about 20 seconds, which is twice the
// staleness limit of consistency "any".
func (nem *nemesis) cutPairLong(ctx context.Context, n *node) error {
	return nem.cutWhile(func() { wait.Sleep(ctx, nem.randomDuration(18_000, 22_000)) }, nem.randomPairCuts(n)...)
}

// randomPairCuts returns the cuts between n and a random other node.
func (nem *nemesis) randomPairCuts(n *node) [][2][]int {
	rest := nem.otherIndexes(n)
	other := rest[nem.rand.IntN(len(rest)):][:1]
	return [][2][]int{{{n.index}, other}, {other, {n.index}}}
}

// split separates the nodes into two random halves.
func (nem *nemesis) split(ctx context.Context, _ *node) error {
	order := nem.rand.Perm(len(nem.cluster.nodes))
	one, other := order[:len(order)/2], order[len(order)/2:]
	return nem.cutFor(ctx, [2][]int{one, other}, [2][]int{other, one})
}

// splitButOne splits the cluster into two halves, except for one node that stays connected to both.
func (nem *nemesis) splitButOne(ctx context.Context, _ *node) error {
	order := nem.rand.Perm(len(nem.cluster.nodes))[1:]
	one, other := order[:len(order)/2], order[len(order)/2:]
	return nem.cutFor(ctx, [2][]int{one, other}, [2][]int{other, one})
}

// freeze suspends n for longer than the staleness limit of consistency "any". It cuts n off from
// the other nodes before resuming it, so that n wakes up with stale data and cannot catch up.
func (nem *nemesis) freeze(ctx context.Context, n *node) error {
	if err := n.signal(syscall.SIGSTOP, false); err != nil {
		return err
	}
	wait.Sleep(ctx, nem.randomDuration(11_000, 14_000))
	one, rest := []int{n.index}, nem.otherIndexes(n)
	err := errors.Join(nem.cluster.net.cut(one, rest), nem.cluster.net.cut(rest, one), n.signal(syscall.SIGCONT, false))
	nem.hold(ctx)
	return errors.Join(err, nem.cluster.net.heal())
}

// demoteFor makes n a nonvoter for a while and then promotes it again. A failed demotion is only logged,
// because the cluster may legitimately reject it, or may apply it despite returning an error.
func (nem *nemesis) demoteFor(ctx context.Context, n *node) error {
	anyNode := func() pb.ClusterServiceClient {
		return pb.NewClusterServiceClient(nem.cluster.conns[nem.rand.IntN(len(nem.cluster.nodes))])
	}
	wait, cancel := context.WithTimeout(context.WithoutCancel(ctx), nodeTimeout)
	defer cancel()
	if _, err := anyNode().DemoteNode(wait, &pb.DemoteNodeRequest{NodeId: n.name()}); err != nil && !nem.quiet {
		nem.logf("demote %s: %v", n.name(), err)
	}
	nem.hold(ctx)
	return retryUntil(wait, func() error {
		attempt, cancel := context.WithTimeout(wait, 10*time.Second)
		defer cancel()
		_, err := anyNode().PromoteNode(attempt, &pb.PromoteNodeRequest{NodeId: n.name()})
		return err
	})
}

// transfer asks a random node to make n the leader. An error is only logged, because the cluster may
// legitimately reject the transfer.
func (nem *nemesis) transfer(ctx context.Context, n *node) error {
	contacted := nem.rand.IntN(len(nem.cluster.nodes))
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	_, err := pb.NewClusterServiceClient(nem.cluster.conns[contacted]).TransferLeadership(ctx, &pb.TransferLeadershipRequest{NodeId: n.name()})
	if err != nil && !nem.quiet {
		nem.logf("transfer to %s: %v", n.name(), err)
	}
	return nil
}
