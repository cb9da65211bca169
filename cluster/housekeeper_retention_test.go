package cluster

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/test/harness"
)

func TestRetention_FollowsTheWindow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, _ := gated(t, nil)
		var first, last uint64
		for i := range 120 { // two hours
			last = propose(t, n, write(i)).Revision
			if first == 0 {
				first = last
			}
			<-time.After(time.Minute)
		}
		synctest.Wait()
		got := n.Store().Horizon()
		if age := time.Since(logAt(t, n, got).AppendedAt); age < time.Hour || age > time.Hour+2*time.Minute {
			t.Errorf("the horizon %d is %v old (revisions %d to %d)", got, age, first, last)
		}
		closed(t, n)
	})
}

func TestRetention_IdleClusterStopsWriting(t *testing.T) {
	if testing.Short() {
		t.Skip("simulates more than a day")
	}
	synctest.Test(t, func(t *testing.T) {
		n, g := gated(t, nil)
		propose(t, n, write(1))
		<-time.After(3 * time.Hour)
		synctest.Wait()
		entries, rev := g.entries.Load(), n.Store().Revision()
		if n.Store().Horizon() == 0 {
			t.Error("the horizon has not moved at all")
		}
		<-time.After(24 * time.Hour)
		synctest.Wait()
		if g.entries.Load() != entries || n.Store().Revision() != rev {
			t.Errorf("an idle day wrote %d entries", g.entries.Load()-entries)
		}
		closed(t, n)
	})
}

func TestRetention_Tick(t *testing.T) {
	h := retention{window: time.Minute}
	sec := int64(time.Second)
	steps := []struct {
		at        int64
		rev, want uint64
	}{
		{0, 5, 0},
		{30, 8, 0},
		{59, 8, 0},
		{60, 9, 5},
		{80, 9, 0},
		{95, 12, 8},
		{200, 12, 12}, // the newest revision that is old enough
		{300, 12, 0},
	}
	current := uint64(0)
	for _, s := range steps {
		got := h.tick(s.at*sec, s.rev, current)
		if got != s.want {
			t.Errorf("at %d s, revision %d: moved to %d, want %d", s.at, s.rev, got, s.want)
		}
		current = max(current, got)
	}
}

func TestRaiseHorizon_DiscardsMuchHistoryInSeveralCommands(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, _ := gated(t, nil)
		c := store.Command{Kind: store.KindWrite, Tenant: DefaultTenant}
		for i := range store.MaxRecords {
			c.Records = append(c.Records, store.RecordUpdate{Key: fmt.Sprint(i)})
		}
		// One command may discard 262,144 changes.
		var goal uint64
		for range 270 {
			goal = propose(t, n, c).Revision
		}
		out := harness.Must(n.housekeeper.raiseHorizon(goal))
		if got := n.Store().Horizon(); got != goal || out.Revision != goal+2 {
			t.Errorf("got the horizon %d after %d commands, want %d after 2", got, out.Revision-goal, goal)
		}
		closed(t, n)
	})
}

// startWithHistory starts three nodes with audit trails and a history retention of one minute.
func (l *lab) startWithHistory(t *testing.T) []string {
	return l.startThree(t, func(c *Config) {
		c.AuditDir = fastDir(t)
		c.HistoryRetention = time.Minute
	})
}

func TestRetention_ContinuesAcrossRestarts(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		ids := l.startWithHistory(t)
		old := propose(t, l.running("n1"), write(1)).Revision
		restartAndWait := func() *Node {
			l.restartAllAfter(t, func() {}, ids...)
			l.awaitReady(t, ids...)
			<-time.After(40 * time.Second)
			return l.running("n1")
		}

		n := restartAndWait()
		if got := n.Store().Horizon(); got != 0 {
			t.Errorf("after 40 s: got the horizon %d, want 0", got)
		}

		// The first write changes nothing, so it has no audit record. It must stay readable nevertheless.
		unrecorded := write(2)
		unrecorded.Updates[0].Op = store.OpDelete
		propose(t, n, unrecorded)
		propose(t, n, write(3))
		recent := propose(t, n, unrecorded).Revision

		n = restartAndWait()
		if got := n.Store().Horizon(); got < old || got >= recent-2 {
			t.Errorf("after 80 s: got the horizon %d, want one in [%d, %d)", got, old, recent-2)
		}
		if got := n.Store().Revision() - recent; got > 10 {
			t.Errorf("the idle cluster has written %d entries, want at most 10", got)
		}
	})
}

func TestRetention_RestartWithClocksAheadDiscardsNothing(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		ids := l.startWithHistory(t)
		propose(t, l.running("n1"), write(1))

		l.restartAllAfter(t, func() { l.setClocks(year, ids...) }, ids...)
		l.awaitReady(t, ids...)
		<-time.After(2 * maxStep)

		if got := l.running("n1").Store().Horizon(); got != 0 {
			t.Errorf("got the horizon %d, want 0", got)
		}
	})
}
