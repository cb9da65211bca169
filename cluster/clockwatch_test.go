package cluster

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/pemba-authz/pemba/store"
)

const year = 365 * 24 * time.Hour

// ahead returns how far the time of the newest command is ahead of the real
// time.
func ahead(n *Node) time.Duration { return time.Duration(n.Store().Time() - time.Now().UnixNano()) }

// writeAndCheckTime proposes one command on n and checks that its timestamp is close to the real time.
func writeAndCheckTime(t *testing.T, n *Node) {
	t.Helper()
	last := n.Store().Time()
	propose(t, n, write(1))
	if d := ahead(n); d.Abs() > time.Second || n.Store().Time() < last {
		t.Errorf("a command on %s is %v ahead of the truth", n.cfg.NodeID, d)
	}
}

func TestTime_LeaderWhoseClockJumpsAhead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLab(t)
		ids := l.startThree(t, nil)
		leader := l.leaderOf(t, ids...)
		writeAndCheckTime(t, l.nodes[leader].Node)
		l.setClock(leader, year)
		for range 20 {
			<-time.After(time.Second)
			writeAndCheckTime(t, l.nodes[leader].Node)
		}
		if off := l.nodes[leader].Status().ClockOff; off < year-time.Hour {
			t.Errorf("got ClockOff %v, want about a year", off)
		}
		l.setClock(leader, 0)
		writeAndCheckTime(t, l.nodes[leader].Node)
		if off := l.nodes[leader].Status().ClockOff; off != 0 {
			t.Errorf("after the clock is right again, its status says %v", off)
		}
		l.end(t)
	})
}

func TestTime_LeaderWhoseClockJumpsBackKeepsAdvancing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLab(t)
		ids := l.startThree(t, nil)
		leader := l.leaderOf(t, ids...)
		writeAndCheckTime(t, l.nodes[leader].Node)
		l.setClock(leader, -time.Hour)
		for range 20 {
			<-time.After(time.Second)
			writeAndCheckTime(t, l.nodes[leader].Node)
			if d := ahead(l.nodes[leader].Node); d < -time.Second {
				t.Fatalf("the time stands still: %v behind", -d)
			}
		}
		l.end(t)
	})
}

// Leadership moves between nodes whose clocks differ. All members have the
// same time, which never goes backwards, so all agree on what has expired.
func TestTime_LeadersWithSkewedClocks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLab(t)
		ids := l.startThree(t, nil)
		l.setClock("n1", 800*time.Millisecond)
		l.setClock("n2", -40*time.Minute)
		l.setClock("n3", 3*year)
		var last int64
		for round := range 12 {
			to := ids[round%3]
			if _, err := l.nodes[ids[0]].TransferLeadership(t.Context(), to); err != nil {
				t.Fatal(err)
			}
			<-time.After(5 * time.Second)
			l.leaderOf(t, ids...)
			writeAndCheckTime(t, l.nodes[to].Node)
			rev := l.nodes[to].Store().Revision()
			now := l.nodes[to].Store().Time()
			if now <= last {
				t.Errorf("the time of %s is %v behind its predecessor's", to, time.Duration(last-now))
			}
			last = now
			for _, id := range ids {
				if err := l.nodes[id].Wait(t.Context(), rev); err != nil {
					t.Fatal(err)
				}
				if got := l.nodes[id].Store().Time(); got != now {
					t.Errorf("%s has the time %d, %s %d", id, got, to, now)
				}
			}
		}
		l.end(t)
	})
}

// A node with a wrong clock that leads before it has seen a command asks the
// other voters for the time.
func TestTime_FreshLeaderAsksTheOthers(t *testing.T) {
	for _, wrong := range []time.Duration{year, -year} {
		t.Run(fmt.Sprint(wrong), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := newLab(t)
				ids := l.startThree(t, nil)
				writeAndCheckTime(t, l.nodes["n1"].Node)
				cfgs := map[string]Config{}
				for _, id := range ids {
					cfgs[id] = l.nodes[id].cfg
					l.kill(id)
				}
				<-time.After(3 * time.Hour)
				l.setClock("n2", wrong)
				for _, id := range ids {
					l.start(t, cfgs[id])
				}
				l.awaitReady(t, ids...)
				if _, err := l.nodes["n1"].TransferLeadership(t.Context(), "n2"); err != nil {
					t.Fatal(err)
				}
				l.leaderOf(t, ids...)
				writeAndCheckTime(t, l.nodes["n2"].Node)
				l.end(t)
			})
		})
	}
}

// If all clocks jump, as after a suspension of all machines, the cluster's time
// follows.
func TestTime_FollowsTheMajority(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLab(t)
		ids := l.startThree(t, nil)
		writeAndCheckTime(t, l.nodes["n1"].Node)
		for _, id := range ids {
			l.setClock(id, time.Hour)
		}
		<-time.After(3 * time.Second)
		propose(t, l.nodes["n1"].Node, write(1))
		<-time.After(3 * time.Second)
		propose(t, l.nodes["n1"].Node, write(1))
		n := l.nodes[l.leaderOf(t, ids...)]
		if d := ahead(n.Node); d < time.Hour-time.Second {
			t.Errorf("%v ahead, all clocks by 1 h", d)
		}
		c := write(2)
		c.RequestID = requestID(time.Now().Add(time.Hour))
		propose(t, n.Node, c)
		l.end(t)
	})
}

// A single node has no other clock to compare with. It follows a jump, and takes it back.
func TestTime_SingleNodeFollowsItsClock(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		l.start(t, l.config("n1"))
		l.awaitReady(t, "n1")
		l.setClocks(year, "n1")
		l.wantTime(t, year, "n1")
		l.setClocks(0, "n1")
		l.wantTime(t, 0, "n1")
		l.wantTimeAlarms(t, []string{"n1"})
	})
}

// Request IDs must remain valid, and take effect once, in spite of a wrong
// clock.
func TestTime_RequestIDsSurviveAWrongClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLab(t)
		ids := l.startThree(t, nil)
		leader := l.leaderOf(t, ids...)
		l.setClock(leader, year)
		propose(t, l.nodes[leader].Node, write(1))
		c := write(2)
		c.RequestID, c.Updates[0].Op = requestID(time.Now()), store.OpCreate
		first := propose(t, l.nodes[leader].Node, c)
		next := followers(leader, ids)[0]
		if _, err := l.nodes[leader].TransferLeadership(t.Context(), next); err != nil {
			t.Fatal(err)
		}
		l.leaderOf(t, ids...)
		if again := propose(t, l.nodes[next].Node, c); !again.Replayed || again.Revision != first.Revision {
			t.Errorf("the retry returned %+v, want a replay of %+v", again, first)
		}
		l.end(t)
	})
}
