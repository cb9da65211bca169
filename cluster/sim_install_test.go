package cluster

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/cluster/internal/disk"
	"github.com/pemba-authz/pemba/test/harness"
)

// An installFault is a way to interrupt the transfer or the installation of a snapshot.
type installFault string

const (
	transferIsCut       installFault = "the transfer is cut"
	transferStalls      installFault = "the transfer stalls"
	senderLosesPower    installFault = "the sender loses power"
	receiverLosesPower  installFault = "the receiver loses power"
	crashBeforeStoring  installFault = "the receiver crashes before it stores the snapshot"
	crashBeforeRestore  installFault = "the receiver crashes before it restores the snapshot"
	crashBeforeEmptying installFault = "the receiver crashes before it empties its log"
	crashBeforeResponse installFault = "the receiver crashes before it responds"
)

var installFaults = []installFault{
	transferIsCut, transferStalls, senderLosesPower, receiverLosesPower,
	crashBeforeStoring, crashBeforeRestore, crashBeforeEmptying, crashBeforeResponse,
}

// longTail is a number of uncommitted entries that usually extends beyond the next leader's snapshot.
const longTail = 8 * disk.MinTrailingLogs

// Each fault hits a former leader, whose uncommitted entries end before or after the snapshot.
func TestSim_InterruptedInstall(t *testing.T) {
	tails := []int{longTail, 1}
	if testing.Short() || harness.UnderRace {
		tails = tails[:1]
	}

	for i, fault := range installFaults {
		for _, tail := range tails {
			seed := newSeed(i)
			t.Run(fmt.Sprintf("%s,tail=%d", fault, tail), func(t *testing.T) {
				t.Log("seed", seed)
				synctest.Test(t, func(t *testing.T) { newSim(t, seed, new(simTotals)).runInterruptedInstall(fault, tail) })
			})
		}
	}
}

func (s *sim) runInterruptedInstall(fault installFault, tail int) {
	s.checkRecovery()

	id := s.l.leaderOf(s.t, s.running()...)
	s.interruptInstallOn(id, fault, tail)
	if got := s.totals.interruptedInstalls; got != 1 {
		s.errorf("%d installs were interrupted, want 1", got)
	}

	if fault == senderLosesPower {
		// Among three voters, the election needs the receiver's vote.
		began := time.Now()
		propose(s.t, s.l.nodes[s.l.leaderOf(s.t, s.running()...)].Node, write(0))
		if took := time.Since(began); took > 15*time.Second {
			s.errorf("writes resumed after %v, want at most 15s", took)
		}
	}

	s.checkRecovery()
	s.checkData()
}

func (s *sim) interruptInstall() {
	s.interruptInstallOn(s.pick(), oneOf(s, installFaults...), oneOf(s, 1, longTail))
}

// interruptInstallOn makes a node need a snapshot, and injects the fault when it gets one. If the node leads, it first
// appends tail uncommitted entries. Other faults may prevent the transfer.
func (s *sim) interruptInstallOn(id string, fault installFault, tail int) {
	s.record("make %s need a snapshot after %d uncommitted entries; then %s", id, tail, fault)
	n := s.l.nodes[id]
	s.l.cut(id)
	appendBarriers(n.Node, tail)

	sender, ok := s.outrun(id)
	if !ok {
		s.l.reconnect(id)
		return
	}

	happened, disarm := s.armInstallFault(n, fault)
	s.l.reconnect(id)
	select {
	case <-happened:
	case <-time.After(15 * time.Second):
		if disarm() {
			return
		}
	}
	s.totals.interruptedInstalls++

	switch fault {
	case transferIsCut, transferStalls:
	case senderLosesPower:
		s.kill(sender)
		s.forgetAudit(s.machines[sender].cfg)
	default:
		s.kill(id)
		s.forgetAudit(n.cfg)
		s.restart()
	}
}

// appendBarriers adds entries to the log of a leader, without waiting for them to commit.
func appendBarriers(n *Node, count int) {
	for range count {
		n.raft.Barrier(time.Millisecond)
	}
}

// outrun waits for a leader other than the given node, and makes it compact its log. It returns that leader, if there is one.
func (s *sim) outrun(id string) (leader string, ok bool) {
	for range 20 {
		<-time.After(500 * time.Millisecond)

		for _, other := range followers(id, s.running()) {
			n := s.l.nodes[other]
			if !n.IsLeader() {
				continue
			}

			appendBarriers(n.Node, 2*disk.MinTrailingLogs)
			ctx, cancel := context.WithTimeout(context.Background(), simCallTimeout)
			_, err := n.Propose(ctx, write(0))
			cancel()

			return other, err == nil && runWithTimeout(time.Second, func() { _ = n.Snapshot() })
		}
	}

	return "", false
}

// armInstallFault prepares a fault for the next snapshot that n receives. The channel is closed when the fault has
// happened. disarm cancels the fault, and returns false if it is too late for that.
func (s *sim) armInstallFault(n *labNode, fault installFault) (_ <-chan struct{}, disarm func() bool) {
	happened := make(chan struct{})

	switch fault {
	case transferIsCut, transferStalls, senderLosesPower, receiverLosesPower:
		next := &s.l.network.nextTransferFault
		next.Store(&transferFault{
			to:       n.cfg.AdvertiseAddr,
			fraction: s.rng.Float64(),
			isSilent: fault != transferIsCut,
			happened: happened,
		})
		return happened, func() bool { return next.Swap(nil) != nil }

	default:
		next := &s.machines[n.cfg.NodeID].crashPoints.next
		next.Store(&plannedCrash{fault, func() {
			s.l.cut(n.cfg.NodeID)
			n.dead.Store(true)
			close(happened)
		}})
		return happened, func() bool { return next.Swap(nil) != nil }
	}
}

// crashPoints crashes a node between two steps of an install.
type crashPoints struct{ next atomic.Pointer[plannedCrash] }

type plannedCrash struct {
	at       installFault
	cutPower func()
}

// pass returns an error if the node crashes at this point.
func (p *crashPoints) pass(point installFault) error {
	crash := p.next.Load()
	if crash == nil || crash.at != point || !p.next.CompareAndSwap(crash, nil) {
		return nil
	}

	crash.cutPower()
	return errProcessExited
}

// around runs step between two crash points.
func (p *crashPoints) around(before installFault, step func() error, after installFault) error {
	if err := p.pass(before); err != nil {
		return err
	}

	return errors.Join(step(), p.pass(after))
}

type crashPointLog struct {
	raft.LogStore
	points *crashPoints
}

func (l crashPointLog) DeleteRange(lo, hi uint64) error {
	return l.points.around(crashBeforeEmptying, func() error { return l.LogStore.DeleteRange(lo, hi) }, crashBeforeResponse)
}

type crashPointSnapshots struct {
	raft.SnapshotStore
	points *crashPoints
}

func (s crashPointSnapshots) Create(
	version raft.SnapshotVersion, index, term uint64, c raft.Configuration, ci uint64, t raft.Transport,
) (raft.SnapshotSink, error) {
	sink, err := s.SnapshotStore.Create(version, index, term, c, ci, t)
	return crashPointSink{sink, s.points}, err
}

type crashPointSink struct {
	raft.SnapshotSink
	points *crashPoints
}

func (s crashPointSink) Close() error {
	return s.points.around(crashBeforeStoring, s.SnapshotSink.Close, crashBeforeRestore)
}
