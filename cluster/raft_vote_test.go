package cluster

import (
	"fmt"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

type storedVote struct {
	term      uint64
	candidate string
}

// voteIn returns the last vote in store. It is zero if the node has never voted.
func voteIn(store raft.StableStore) storedVote {
	term, _ := store.GetUint64([]byte("LastVoteTerm"))
	candidate, _ := store.Get([]byte("LastVoteCand"))
	return storedVote{term, string(candidate)}
}

// campaignNow starts an election without a pre-vote, as a leadership transfer does, and gives it a moment.
func (n *labNode) campaignNow() {
	// Raft ignores the request on a candidate, so the node must become a follower first.
	n.transport.ForgetLeader(n.raft.CurrentTerm())
	<-time.After(time.Millisecond)
	n.transport.Campaign()
	<-time.After(10 * time.Millisecond)
}

// A voter crashes while it stores a vote. Its previous vote was for a node that lacks an acknowledged
// write. That node must not get the vote in the new term.
func TestVote_IsStoredAtomically(t *testing.T) {
	for writes := range int64(3) {
		t.Run(fmt.Sprintf("crash after %d writes", writes), func(t *testing.T) {
			labTest(t, func(t *testing.T, l *lab) {
				ids := l.startThree(t, nil)
				leader := l.leaderOf(t, ids...)
				stale, voter := followers(leader, ids)[0], followers(leader, ids)[1]
				campaign := func(id string) {
					n := l.nodes[id]
					term := n.raft.CurrentTerm()
					n.campaignNow()
					if n.raft.CurrentTerm() == term {
						t.Fatalf("%s did not start an election", id)
					}
				}
				// The voter elects the stale node, and misses the election in which the leader returns.
				for _, election := range []struct{ winner, absent string }{{stale, leader}, {leader, voter}} {
					<-time.After(3 * time.Second)
					l.cut(election.absent)
					campaign(election.winner)
					l.heal()
				}
				<-time.After(3 * time.Second)
				l.cut(stale)
				propose(t, l.running(leader), write(1))
				l.kill(leader)

				cfg := l.nodes[voter].cfg
				l.nodes[voter].writesLeft.Store(writes)
				campaign(voter)
				l.kill(voter)
				l.heal()
				l.start(t, cfg)
				eventually(t, "the voter may vote", l.running(voter).transport.MayConfirm)
				campaign(stale)
				<-time.After(10 * time.Second)
				if elected := l.leaderOf(t, stale, voter); !has(t, l.running(elected), 1) {
					t.Errorf("%s was elected without an acknowledged write", elected)
				}
			})
		})
	}
}
