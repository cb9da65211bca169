//go:build external

package pglog

import (
	"errors"
	"log/slog"
	"testing"

	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/store"
)

func beat(t testing.TB, nodes ...*Node) {
	t.Helper()
	for _, n := range nodes {
		if err := n.sendHeartbeat(t.Context()); err != nil {
			t.Fatalf("send a heartbeat: %v", err)
		}
	}
}

// pauseHeartbeats keeps a node from sending heartbeats until the result is called.
func pauseHeartbeats(n *Node) (resume func()) {
	n.roster.mu.Lock()
	return n.roster.mu.Unlock
}

func hasAlarm(n *Node, cause commitlog.Cause) bool {
	for _, a := range n.Health().Alarms {
		if a.Cause == cause {
			return true
		}
	}
	return false
}

func TestRoster_LeaseAndLimitFollowTheRunningNodes(t *testing.T) {
	db := newDatabaseForTest(t)
	small := openNode(t, Config{URL: db.OwnerURL, NodeID: "n1", MemoryLimit: 1 << 30})
	large := openNode(t, Config{URL: db.OwnerURL, NodeID: "n1", MemoryLimit: 2 << 30})
	want := func(when string, n *Node, hasLease bool, limit int64) {
		t.Helper()
		beat(t, n)
		if n.IsLeader() != hasLease || n.smallestLimit() != limit {
			t.Errorf("%s: got the lease %v and the limit %d, want %v and %d", when, n.IsLeader(), n.smallestLimit(), hasLease, limit)
		}
	}
	want("the older node", small, true, 1<<30)
	want("the younger node", large, false, 1<<30)
	if nodes := large.Nodes(t.Context()); len(nodes) != 2 {
		t.Errorf("got the nodes %+v, want two nodes with the same ID", nodes)
	}

	resume := pauseHeartbeats(small)
	db.Exec(t, `UPDATE pemba_log.nodes SET seen = seen - interval '1 hour', joined = joined - interval '1 hour'`)
	want("after an outage", large, true, 1<<30)
	db.Exec(t, `UPDATE pemba_log.nodes SET joined = joined - interval '1 minute'`)
	want("after the older node has stayed silent", large, true, 2<<30)
	resume()
	want("the node that returns", small, false, 1<<30)
	large.Close()
	want("after the holder has stopped", small, true, 1<<30)
	if hasAlarm(small, commitlog.AlarmDatabaseWritesLost) {
		t.Error("a row that has expired has raised the alarm about a loss")
	}
}

func TestRoster_LevelRisesUnlessHeldAndExcludesOldNodes(t *testing.T) {
	db := newDatabaseForTest(t)
	n := openNode(t, Config{URL: db.OwnerURL})
	if _, err := n.HoldLevel(t.Context(), commitlog.Actor{Name: "ann"}, true); err != nil || !n.Health().LevelHeld {
		t.Fatalf("the level is not held after HoldLevel has returned %v", err)
	}
	db.Exec(t, `UPDATE pemba_log.shared_state SET level = 0`)
	beat(t, n)
	if got := n.FeatureLevel(); got != 0 {
		t.Errorf("the held level has risen to %d", got)
	}
	if level, err := n.HoldLevel(t.Context(), commitlog.Actor{Name: "ann"}, false); err != nil || level != store.FeatureLevel {
		t.Errorf("the release returned the level %d and the error %v, want %d", level, err, store.FeatureLevel)
	}

	db.Exec(t, `UPDATE pemba_log.shared_state SET level = level + 1`)
	if _, err := Open(t.Context(), Config{URL: db.OwnerURL, Log: slog.New(slog.DiscardHandler)}); !errors.Is(err, store.ErrNewerVersion) {
		t.Errorf("Open returned %v for a higher level, want ErrNewerVersion", err)
	}
	<-n.Failed()
}
