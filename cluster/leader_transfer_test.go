package cluster

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// A second transfer to a target that has failed could keep the leader from ever
// writing again. Another voter can still take over, and the old leader can lead
// again later.
func TestTransfer_NoRetryOfAFailedTarget(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		ids := l.startThree(t, nil)
		leader := l.leaderOf(t, ids...)
		n, rest := l.nodes[leader], followers(leader, ids)
		l.blockRaft(leader, rest[0])
		propose(t, n.Node, write(0))
		<-time.After(350 * time.Millisecond) // Raft's retry interval grows
		if _, err := n.TransferLeadership(t.Context(), rest[0]); err == nil {
			t.Fatal("an unreachable transfer target became the leader")
		}
		_, err := n.TransferLeadership(t.Context(), rest[0])
		wantRejection(t, err, "LEADERSHIP_TRANSFER_FAILED", "earlier transfer")
		if got, err := n.TransferLeadership(t.Context(), ""); err != nil || got != rest[1] {
			t.Errorf("%s has taken over, want %s: %v", got, rest[1], err)
		}
		l.heal()
		l.leaderOf(t, ids...)
		if _, err := n.TransferLeadership(t.Context(), leader); err != nil {
			t.Error(err)
		}
		propose(t, n.Node, write(1))
	})
}

// If all possible targets have failed, no transfer is started.
func TestTransfer_RejectedWhenAllTargetsHaveFailed(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		ids := l.startThree(t, nil)
		leader := l.leaderOf(t, ids...)
		n := l.nodes[leader]
		for _, id := range followers(leader, ids) {
			m, _ := n.member(id)
			n.transport.NoteFailedTransfer(m.ID)
		}
		_, err := n.TransferLeadership(t.Context(), "")
		wantRejection(t, err, "LEADERSHIP_TRANSFER_FAILED", "earlier transfer")
		l.cut(leader)
		l.leaderOf(t, followers(leader, ids)...)
		l.heal()
		l.leaderOf(t, ids...)
		if _, err := n.TransferLeadership(t.Context(), leader); err != nil {
			t.Error(err)
		}
		if _, err := n.TransferLeadership(t.Context(), ""); err != nil {
			t.Errorf("in a later term: %v", err)
		}
	})
}

// The most up-to-date reachable voter takes over.
func TestTransfer_ChoosesTheVoterThatLagsLeast(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		ids := l.startThree(t, nil)
		for i := range 6 {
			leader := l.leaderOf(t, ids...)
			n, rest := l.nodes[leader], followers(leader, ids)
			lags := rest[i%2]
			l.blockRaft(leader, lags)
			propose(t, n.Node, write(i))
			<-time.After(200 * time.Millisecond) // a heartbeat
			if got, err := n.TransferLeadership(t.Context(), ""); err != nil || got == lags {
				t.Errorf("%s has taken over, which lags: %v", got, err)
			}
			l.heal()
		}
	})
}

// A transfer to an unresponsive target must time out, because Raft accepts no writes while it waits.
func TestTransfer_HangingTargetIsGivenUp(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		ids := l.startThree(t, nil)
		leader := l.leaderOf(t, ids...)
		n := l.nodes[leader]
		release := l.hang(leader)
		began := time.Now()
		if _, err := n.TransferLeadership(t.Context(), followers(leader, ids)[0]); err == nil {
			t.Error("a transfer target that was not notified became the leader")
		}
		propose(t, n.Node, write(0))
		if took := time.Since(began); took > 4*n.Node.cfg.ElectionTimeout {
			t.Errorf("nothing could be written for %v", took)
		}
		release()
	})
}

// startStuckTransfer makes Raft believe, on a new leader, that a transfer of an earlier
// term is still in progress, until release is called.
func (l *lab) startStuckTransfer(t *testing.T, ids []string) (leader string, release func()) {
	t.Helper()
	leader = l.leaderOf(t, ids...)
	n := l.nodes[leader]
	n.transport.TransferTimeout = time.Hour
	release = l.hang(leader)
	if _, err := n.TransferLeadership(t.Context(), followers(leader, ids)[0]); err == nil {
		t.Fatal("a transfer target that was not notified became the leader")
	}
	l.cut(leader)
	l.leaderOf(t, followers(leader, ids)...)
	l.heal()
	eventually(t, "it leads again", func() bool {
		_, _ = n.TransferLeadership(t.Context(), leader)
		return n.IsLeader()
	})
	return leader, release
}

func TestLeader_WaitsForTheEndOfAnEarlierTransfer(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		ids := l.startThree(t, nil)
		leader, release := l.startStuckTransfer(t, ids)
		<-time.After(2 * time.Second)
		if n := l.nodes[leader]; n.leaderTerm.Load().isReady() {
			t.Error("it is ready, and can write nothing")
		}
		release() // the target gets the request after all and may take over
		eventually(t, "a leader that writes", func() bool { return proposeWithTimeout(t, l.nodes[leader].Node, 0) == nil })
		if err := l.nodes[leader].Err(); err != nil {
			t.Error(err)
		}
	})
}

// A leader whose earlier transfer never ends must fail. The other nodes continue, and a restart repairs the
// failed node.
func TestLeader_FailsIfATransferNeverEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLab(t)
		ids := l.startThree(t, nil)
		leader, release := l.startStuckTransfer(t, ids)
		n := l.nodes[leader]
		eventually(t, "it fails", func() bool { return n.Err() != nil })
		if !strings.Contains(n.Err().Error(), "transfer") {
			t.Error(n.Err())
		}
		l.kill(leader)
		release()
		l.start(t, n.cfg)
		l.awaitReady(t, leader)
		propose(t, l.nodes[l.leaderOf(t, ids...)].Node, write(0))
		l.end(t)
	})
}
