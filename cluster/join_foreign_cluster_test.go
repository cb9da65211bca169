package cluster

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/cluster/internal/disk"
	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/test/harness"
)

// alarmText returns the text of n's alarm with the given cause, or "" if it is not active.
func alarmText(n *Node, cause commitlog.Cause) string {
	for _, a := range n.alarms.Active() {
		if a.Cause == cause {
			return a.Detail
		}
	}
	return ""
}

// takeOver kills the member id, and starts another cluster whose only node has the same ID and addresses.
func (l *lab) takeOver(t *testing.T, id string) (stranger *Node) {
	t.Helper()
	l.kill(id)
	stranger = l.start(t, l.config(id))
	if err := stranger.AwaitReady(t.Context()); err != nil {
		t.Fatal(err)
	}
	return stranger
}

func TestForeign_LeaderAddressIsTakenOver(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		ids := l.startThree(t, nil)
		cfg := l.config("n4", ids...)
		cfg.Nonvoter = true
		reader := l.start(t, cfg)
		l.awaitReady(t, "n4")
		leader := l.leaderOf(t, ids...)
		old, rest := l.nodes[leader].cfg, followers(leader, ids)
		for _, id := range ids {
			l.blockRaft(id, "n4")
		}
		ban := propose(t, l.nodes[leader].Node, write(1))
		stranger := l.takeOver(t, leader)
		if id, _ := reader.transport.Leader(); id != leader {
			t.Fatalf("the nonvoter follows %q, want the dead leader %s", id, leader)
		}

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		written := make(chan error)
		go func() {
			_, err := reader.Propose(ctx, write(2))
			written <- err
		}()
		if rev, err := reader.ReadIndex(ctx); err == nil {
			t.Errorf("got the read index %d after a write at %d, want an error", rev, ban.Revision)
		}
		if err := <-written; err == nil || has(t, stranger, 2) {
			t.Errorf("a write returned %v, and the other cluster has it: %v", err, has(t, stranger, 2))
		}

		l.heal()
		theirs, _ := stranger.Store().Cluster()
		for _, id := range append(slices.Clone(rest), "n4") {
			eventually(t, "an alarm on "+id, func() bool {
				return strings.Contains(alarmText(l.nodes[id].Node, commitlog.AlarmForeignNode), theirs)
			})
		}
		nodes := reader.Nodes(t.Context())
		if got := nodes[slices.Index(ids, leader)].Problem; !strings.Contains(got, theirs) {
			t.Errorf("got the problem %q, want the other cluster's ID", got)
		}
		if got := stranger.alarms.Active(); len(got) > 0 || stranger.raft.CurrentTerm() != 2 {
			t.Errorf("the node that was only called has the alarms %v and term %d, want none and 2", got, stranger.raft.CurrentTerm())
		}

		l.kill(leader)
		eventually(t, "the end of the alarm", func() bool { return alarmText(reader, commitlog.AlarmForeignNode) == "" })
		l.start(t, old)
		l.awaitReady(t, leader)
	})
}

func TestForeign_NodeAtAJoinAddressDoesNotStopAMember(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		l.startThree(t, nil)
		n1, n2, n3 := l.nodes["n1"].cfg, l.nodes["n2"].cfg, l.nodes["n3"].cfg
		l.takeOver(t, "n3")
		l.kill("n1")
		l.kill("n2")
		// At first, only the node of the other cluster responds.
		n := l.start(t, n1)
		eventually(t, "an alarm", func() bool { return alarmText(n, commitlog.AlarmForeignNode) != "" })
		l.start(t, n2)
		l.awaitReady(t, "n1", "n2")
		propose(t, n, write(1))
		l.kill("n3")
		l.start(t, n3)
	})
}

func TestRecover_CopiesWithClocksBehindGetDifferentEpochs(t *testing.T) {
	const previous = 1 << 60
	epochs := map[uint64]bool{}
	for range 3 {
		cfg := testConfig("")
		cfg.Disk = labDisk()
		cfg.Now = func() int64 { return 1 }
		n := unstarted(cfg)
		harness.Must(0, n.disk.Identity.Change(func(id *disk.Identity) error {
			id.RecoveryEpoch = previous
			return nil
		}))
		if err := n.beginRecovery(nil); err != nil {
			t.Fatal(err)
		}
		epochs[n.disk.Identity.Get().RecoveryEpoch] = true
	}
	if len(epochs) == 1 {
		t.Errorf("got the generations %v, want different ones", epochs)
	}
}
