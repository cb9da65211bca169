package cluster

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/cluster/internal/transport"
	"github.com/pemba-authz/pemba/test/harness"
)

func TestConfirm_DoesNotWaitForTheDisk(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		gates := map[string]*gate{}
		ids := l.startThree(t, func(c *Config) {
			g := &gate{}
			gates[c.NodeID] = g
			c.WrapLog = func(log raft.LogStore) raft.LogStore { g.LogStore = log; return g }
		})
		leader := l.leaderOf(t, ids...)
		want := propose(t, l.nodes[leader].Node, write(1)).Revision
		release := gates[leader].block()
		var wg sync.WaitGroup
		wg.Go(func() { propose(t, l.nodes[leader].Node, write(2)) })
		synctest.Wait()
		time.AfterFunc(100*time.Millisecond, release)
		began := time.Now()
		for _, id := range ids {
			if rev, err := l.nodes[id].ReadIndex(t.Context()); err != nil || rev < want || time.Since(began) > 0 {
				t.Errorf("%s: read index %d, %v after %v; want %d at once", id, rev, err, time.Since(began), want)
			}
		}
		wg.Wait()
	})
}

func TestConfirm_CountsTheCallerOnlyIfItsReportProvesAMajority(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		ids := l.startThree(t, nil)
		leader := l.nodes[l.leaderOf(t, ids...)]
		valid := l.nodes[followers(leader.cfg.NodeID, ids)[0]].termReport()
		if _, ok := leader.reader.confirmWith(valid); !ok {
			t.Error("the leader and a follower are no majority of three")
		}
		for name, change := range map[string]func(*TermReport){
			"no report":       func(r *TermReport) { *r = TermReport{} },
			"a later term":    func(r *TermReport) { r.Term++ },
			"an earlier term": func(r *TermReport) { r.Term-- },
			"not a member":    func(r *TermReport) { r.NodeID = "n9" },
			"the leader's ID": func(r *TermReport) { r.NodeID = leader.cfg.NodeID },
		} {
			r := valid
			change(&r)
			if _, ok := leader.reader.confirmWith(r); ok {
				t.Errorf("confirmed with %s", name)
			}
		}
		l.start(t, l.config("n4", "n1"))
		l.awaitVoters(t, leader.cfg.NodeID, "n1", "n2", "n3", "n4")
		if _, ok := leader.reader.confirmWith(valid); ok {
			t.Error("confirmed by two of four")
		}
	})
}

func TestConfirm_NodesThatMayNotVoteReportNothing(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		ids := l.startThree(t, nil)
		n := l.nodes[followers(l.leaderOf(t, ids...), ids)[0]]
		harness.Must(0, n.transport.Abstain())
		if r := n.termReport(); r != (TermReport{}) {
			t.Errorf("on a superseded node: got %+v, want an empty report", r)
		}
		// The node starts while the others are slow to respond to its first request.
		l.kill(n.cfg.NodeID)
		l.slowInfo.Store(true)
		restarted := l.start(t, n.cfg)
		if r := restarted.termReport(); restarted.transport.VoteStatus() != transport.Unverified || r != (TermReport{}) {
			t.Errorf("on a starting node: got %+v, want an empty report", r)
		}
		l.slowInfo.Store(false)
		l.awaitReady(t, ids...)

		cfg := l.config("n4", "n1")
		cfg.WrapLog = func(log raft.LogStore) raft.LogStore { return slowLog{log} } // catching up takes time
		joining := l.start(t, cfg)
		for joining.raft.CurrentTerm() == 0 {
			<-time.After(100 * time.Microsecond)
		}
		if r := joining.termReport(); joining.transport.Stage() != Joining || r != (TermReport{}) {
			t.Errorf("in stage %s: got %+v, want an empty report of a joining node", joining.transport.Stage(), r)
		}
	})
}

// A leader has been replaced and has not noticed it. Term reports from before the election reach it
// afterward, and must not confirm reads that began after the election.
func TestConfirm_OldEvidenceDoesNotConfirmAReplacedLeader(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		ids := l.startThree(t, nil)
		old := l.nodes[l.leaderOf(t, ids...)]
		rest := followers(old.cfg.NodeID, ids)
		next := l.nodes[rest[0]]
		report := next.termReport()
		l.delay(100*time.Millisecond, rest[1])
		if _, err := old.reader.joinRound(t.Context()); err != nil { // the response of rest[1] is still in flight
			t.Fatal(err)
		}
		synctest.Wait()
		l.delay(0, rest[1])
		for _, id := range rest {
			l.blockRaft(old.cfg.NodeID, id) // requests for terms still arrive
		}
		next.transport.Campaign()
		synctest.Wait()
		propose(t, next.Node, write(1))
		if !old.IsLeader() {
			t.Fatal("it has noticed the election")
		}

		later := old.reader.join()
		if _, err := (&Service{old.Node}).ReadIndex(t.Context(), report); err != nil {
			t.Errorf("the reads that began before the report: %v", err)
		}
		<-later.done
		if later.err == nil {
			t.Errorf("a read that began after the election got the index %d", later.rev)
		}
		l.heal()
	})
}

func TestConfirm_LeaderAndCallerAreNoMajorityOfFive(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		ids := l.startFive(t)
		old := l.leaderOf(t, ids...)
		rest := followers(old, ids)
		l.partition([]string{old, rest[0]}, rest[1:])
		l.nodes[rest[1]].transport.Campaign()
		propose(t, l.nodes[rest[1]].Node, write(1))
		if !l.nodes[old].IsLeader() {
			t.Fatal("it has noticed the election")
		}
		if rev, err := l.nodes[rest[0]].reader.joinRound(t.Context()); err == nil {
			t.Errorf("the minority got the read index %d", rev)
		}
		l.heal()
	})
}

func TestConfirm_SlowVoterGetsOneRequestAtATime(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		ids := l.startThree(t, nil)
		leader := l.leaderOf(t, ids...)
		l.delay(100*time.Millisecond, followers(leader, ids)[0])
		const rounds = 50
		before := l.termRequests.Load()
		for range rounds {
			if _, err := l.nodes[leader].reader.joinRound(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		if got := l.termRequests.Load() - before; got > rounds+3 {
			t.Errorf("got %d requests for %d rounds, want at most 3 more requests than rounds", got, rounds)
		}
	})
}
