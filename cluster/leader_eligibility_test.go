package cluster

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/commitlog"
)

// testCause is a cause for leadership.restrict that the node never lifts by itself.
const testCause commitlog.Cause = "test"

// except returns ids without the given IDs.
func except(ids []string, omitted ...string) []string {
	return slices.DeleteFunc(slices.Clone(ids), func(id string) bool { return slices.Contains(omitted, id) })
}

func TestEligibility_LeaderHandsOverToTheHealthyVoter(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		ids := l.startThree(t, nil)
		old := l.leaderOf(t, ids...)
		followers := except(ids, old)
		l.nodes[followers[0]].leadership.restrict(testCause)
		l.nodes[old].leadership.restrict(commitlog.AlarmFileCorrupt)
		eventually(t, "the healthy voter leads", l.nodes[followers[1]].IsLeader)
	})
}

func TestEligibility_LastResortKeepsLeadingWithoutATransferTarget(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		ids := l.startThree(t, nil)
		leader := l.nodes[l.leaderOf(t, ids...)]
		term := leader.raft.CurrentTerm()
		for _, id := range append(except(ids, leader.cfg.NodeID), leader.cfg.NodeID) {
			l.nodes[id].leadership.restrict(commitlog.AlarmFileCorrupt)
		}
		<-time.After(10 * time.Second)
		if !leader.transport.LeadsIn(term) {
			t.Fatalf("the node is a %v in term %d, want the leader of term %d", leader.raft.State(), leader.raft.CurrentTerm(), term)
		}
		l.kill(leader.cfg.NodeID)
		l.leaderOf(t, except(ids, leader.cfg.NodeID)...)
	})
}

func TestEligibility_LeaderHandsOverAfterFailedTransfers(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		ids := l.startThree(t, nil)
		old := l.nodes[l.leaderOf(t, ids...)]
		for _, id := range ids {
			old.transport.NoteFailedTransfer(raft.ServerID(id))
		}
		old.leadership.restrict(commitlog.AlarmFileCorrupt)
		eventually(t, "another node leads", func() bool { return l.leaderOf(t, ids...) != old.cfg.NodeID })
	})
}

// The initial leader gets the first restriction.
func TestEligibility_LeadershipSettlesOnTheBestNode(t *testing.T) {
	const healthy, full, corrupt, wrongClock = "healthy", "full", "damaged", "wrong clock"
	for _, c := range []struct {
		reasons [3]string
		want    string
	}{
		{[3]string{full, corrupt, healthy}, healthy},
		{[3]string{full, healthy, wrongClock}, healthy},
		{[3]string{corrupt, full, healthy}, healthy},
		{[3]string{wrongClock, healthy, full}, healthy},
		{[3]string{full, corrupt, wrongClock}, full},
		{[3]string{wrongClock, full, full}, full},
	} {
		t.Run(fmt.Sprint(c.reasons), func(t *testing.T) {
			labTest(t, func(t *testing.T, l *lab) {
				ids, free := l.startWithDisks(t)
				first := l.leaderOf(t, ids...)
				ids = append([]string{first}, except(ids, first)...)
				for i, id := range slices.Backward(ids) {
					switch c.reasons[i] {
					case full:
						free[id].Store(50 << 20)
					case corrupt:
						l.nodes[id].leadership.restrict(commitlog.AlarmFileCorrupt)
					case wrongClock:
						l.nodes[id].leadership.restrict(testCause)
					}
				}
				<-time.After(10 * time.Second)
				leader := l.leaderOf(t, ids...)
				if got := c.reasons[slices.Index(ids, leader)]; got != c.want {
					t.Fatalf("the leader is %s, want one that is %s", got, c.want)
				}
				term := l.nodes[leader].raft.CurrentTerm()
				<-time.After(5 * time.Second)
				if !l.nodes[leader].transport.LeadsIn(term) {
					t.Errorf("%s no longer leads in term %d, want no further election", leader, term)
				}
			})
		})
	}
}
