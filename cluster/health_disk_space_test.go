package cluster

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/pemba-authz/pemba/cluster/internal/disk"
	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/test/harness"
)

// disks contains the free bytes of each node's disk.
type disks map[string]*atomic.Int64

// startWithDisks starts a cluster of three whose free disk space the test controls.
func (l *lab) startWithDisks(t *testing.T) (ids []string, free disks) {
	free = disks{}
	ids = l.startThree(t, func(c *Config) {
		available := new(atomic.Int64)
		free[c.NodeID] = available
		available.Store(1 << 40)
		c.TrailingBytes = 1
		c.FreeDisk = func() (int64, int64, error) { return available.Load(), 1 << 40, nil }
	})
	return ids, free
}

func TestDiskSpace_FullFollowerLeavesWritesToTheOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLab(t)
		ids, free := l.startWithDisks(t)
		leader := l.leaderOf(t, ids...)
		full := followers(leader, ids)[0]
		free[full].Store(31 << 20)
		for i := range 100 {
			propose(t, l.nodes[leader].Node, write(i))
			<-time.After(200 * time.Millisecond)
		}
		n := l.nodes[full]
		if n.Err() != nil || !n.Ready() || has(t, n.Node, 99) {
			t.Errorf("the full one: %v, ready %v", n.Err(), n.Ready())
		}
		if d := n.LastContact(); d < 15*time.Second {
			t.Errorf("its views have been growing old for 20 s, and it says %v", d)
		}
		if now, _ := l.nodes[leader].transport.Leader(); now != leader {
			t.Errorf("%s leads now, want the same leader as before", now)
		}
		free[full].Store(1 << 40)
		eventually(t, "it catches up", func() bool { return has(t, n.Node, 99) && n.LastContact() < time.Second })
		l.end(t)
	})
}

func TestDiskSpace_WritesRejectedWhenAQuorumIsFull(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLab(t)
		ids, free := l.startWithDisks(t)
		leader := l.leaderOf(t, ids...)
		n := l.nodes[leader]
		propose(t, n.Node, write(1))

		for _, id := range followers(leader, ids) {
			free[id].Store(1 << 20)
		}
		limited, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()

		// These commands fill all slots for batches in flight.
		stuck := map[int]Pending{}
		for i := range maxInFlight {
			if p, err := n.Submit(limited, write(20+i)); err == nil {
				stuck[20+i] = p
			} else if !errors.Is(err, ErrDiskFull) {
				t.Error(err)
			}
			<-time.After(time.Millisecond)
		}

		for i, p := range stuck {
			_, err := p.Wait(limited)
			if errors.Is(err, ErrNotProposed) {
				delete(stuck, i)
			} else if !errors.Is(err, ErrUnknownOutcome) {
				t.Errorf("a write that finds it out: %v", err)
			}
		}

		for range 60 {
			_, err := n.Propose(t.Context(), write(3))
			if !errors.Is(err, ErrNotProposed) || !errors.Is(err, ErrDiskFull) || !strings.Contains(err.Error(), "no majority") {
				t.Fatalf("got %v, want ErrNotProposed and ErrDiskFull that mention the majority", err)
			}
			rev, err := n.ReadIndex(t.Context())
			if err != nil || !has(t, n.Node, 1) || rev == 0 {
				t.Fatalf("a read: %v", err)
			}
			<-time.After(time.Second)
		}

		for _, id := range ids {
			free[id].Store(1 << 40)
		}
		eventually(t, "writes go on", func() bool {
			_, err := n.Propose(t.Context(), write(4))
			return err == nil
		})
		for i := range stuck { // their outcome becomes known
			if !has(t, n.Node, i) {
				t.Error("an entry in the log got lost")
			}
		}
		l.end(t)
	})
}

func TestDiskSpace_FullLeaderTransfersLeadership(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLab(t)
		ids, free := l.startWithDisks(t)
		old := l.leaderOf(t, ids...)
		free[old].Store(1 << 20)
		free[followers(old, ids)[0]].Store(60 << 20)
		target := followers(old, ids)[1]
		eventually(t, "another one leads", func() bool { return l.nodes[target].IsLeader() })
		l.leaderOf(t, ids...)
		// The majority depends on a voter's reserve, so only revocations are accepted, but on every node.
		propose(t, l.nodes[old].Node, revocations(l.nodes[old].Node)["ban"])
		<-time.After(10 * time.Second)
		if now := l.leaderOf(t, ids...); now != target {
			t.Errorf("%s leads, want the member with free space", now)
		}
		for _, id := range ids {
			free[id].Store(1 << 40)
		}
		l.end(t)
	})
}

func TestDiskSpace_SnapshotGivesUpBeforeTheDiskIsFull(t *testing.T) {
	cfg := testConfig(fastDir(t))
	var free atomic.Int64
	free.Store(1 << 40)
	cfg.FreeDisk = func() (int64, int64, error) { return free.Load(), 1 << 40, nil }
	n := open(t, cfg)
	propose(t, n, write(1))
	free.Store(15 << 20)
	if err := n.Snapshot(); err == nil || !strings.Contains(err.Error(), "almost full") {
		t.Errorf("got %v, want an error about an almost full disk", err)
	}
	if n.Status().SnapshotIndex != 0 || n.Err() != nil {
		t.Errorf("got status %+v and error %v, want no snapshot and no error", n.Status(), n.Err())
	}
	free.Store(1 << 40)
	propose(t, n, write(2))
	if err := n.Snapshot(); err != nil {
		t.Error(err)
	}
}

// revocations returns commands that revoke access or free space.
func revocations(n *Node) map[string]store.Command {
	deletion, ban := write(1), write(2)
	deletion.Updates[0].Op = store.OpDelete
	deletion.Actor = "with a name"
	ban.Revokes = true
	return map[string]store.Command{
		"deletion": deletion,
		"ban":      ban,
		"horizon":  {Kind: store.KindHorizon, Horizon: n.store.Revision(), Actor: actor},
	}
}

func TestDiskSpace_ReserveIsKeptForRevocations(t *testing.T) {
	for _, low := range []string{"all nodes", "the followers"} {
		labTest(t, func(t *testing.T, l *lab) {
			ids, free := l.startWithDisks(t)
			leader := l.leaderOf(t, ids...)
			follower := l.nodes[followers(leader, ids)[0]].Node
			propose(t, follower, write(1))
			setFree := func(bytes int64) {
				for _, id := range ids {
					if id != leader || low == "all nodes" {
						free[id].Store(bytes)
					}
				}
				<-time.After(time.Second)
			}
			setFree(50 << 20)
			if _, err := follower.Propose(t.Context(), write(3)); !errors.Is(err, ErrDiskFull) || !errors.Is(err, ErrNotProposed) {
				t.Errorf("%s low, a grant: got %v, want ErrDiskFull and ErrNotProposed", low, err)
			}
			for name, c := range revocations(follower) {
				if _, err := follower.Propose(t.Context(), c); err != nil {
					t.Errorf("%s low, %s: got %v, want no error", low, name, err)
				}
			}
			if !isAlarmActive(follower, commitlog.AlarmDiskFull) {
				t.Errorf("%s low: got the alarms %v on a follower, want %s", low, follower.Status().Alarms, commitlog.AlarmDiskFull)
			}
			setFree(31 << 20)
			if _, err := follower.Propose(t.Context(), revocations(follower)["ban"]); !errors.Is(err, ErrDiskFull) {
				t.Errorf("%s full, a ban: got %v, want ErrDiskFull", low, err)
			}
			setFree(1 << 40)
			propose(t, follower, write(3))
			if alarms := follower.Status().Alarms; len(alarms) > 0 {
				t.Errorf("got the alarms %v with free space, want none", alarms)
			}
		})
	}
}

func TestDiskSpace_FollowerCatchesUpAtOnce(t *testing.T) {
	for _, needsSnapshot := range []bool{false, true} {
		labTest(t, func(t *testing.T, l *lab) {
			ids, free := l.startWithDisks(t)
			leader := l.nodes[l.leaderOf(t, ids...)].Node
			full := followers(leader.cfg.NodeID, ids)[0]
			free[full].Store(1 << 20)
			last := 0
			if needsSnapshot {
				// The follower has enough space for entries, but the leader can only send it a snapshot.
				l.cut(full)
				free[full].Store(32<<20 + 1)
				last = 2 * disk.MinTrailingLogs
			}
			for i := range last + 1 {
				propose(t, leader, write(i))
			}
			harness.Must(0, leader.Snapshot())
			l.reconnect(full)
			<-time.After(32 * time.Second)
			if has(t, l.nodes[full].Node, last) {
				t.Fatal("the follower has caught up without disk space")
			}
			free[full].Store(1 << 40)
			<-time.After(300 * time.Millisecond)
			if !has(t, l.nodes[full].Node, last) {
				t.Errorf("the follower has not caught up after 300ms; it needs a snapshot: %v", needsSnapshot)
			}
		})
	}
}

// Rewriting a small record takes little memory, but fills the log.
func TestDiskSpace_OneOwnerCannotUseUpTheReserve(t *testing.T) {
	for _, low := range []string{"all nodes", "the followers"} {
		labTest(t, func(t *testing.T, l *lab) {
			ids, free := l.startWithDisks(t)
			leader := l.leaderOf(t, ids...)
			follower := l.nodes[followers(leader, ids)[0]].Node
			propose(t, follower, store.Command{Kind: store.KindCreateTenant, Tenant: "hog"})
			propose(t, follower, write(1))
			flood := store.Command{Kind: store.KindWrite, Tenant: "hog", Records: []store.RecordUpdate{{Key: "k"}}, Revokes: true, Event: make([]byte, 60<<10)}
			for _, c := range []struct{ free, want int64 }{{60 << 20, 15 << 19}, {40 << 20, 0}} {
				for _, id := range ids {
					if id != leader || low == "all nodes" {
						free[id].Store(c.free)
					}
				}
				<-time.After(time.Second)
				written := int64(0)
				_, err := follower.Propose(t.Context(), flood)
				for ; err == nil && written <= c.want; _, err = follower.Propose(t.Context(), flood) {
					written += int64(len(flood.Event))
					flood.Records[0].Value = fmt.Append(nil, written)
				}
				if !errors.Is(err, ErrDiskFull) || written > c.want || written < c.want*9/10 {
					t.Errorf("%s with %d bytes free: got %v after %d bytes, want ErrDiskFull after about %d", low, c.free, err, written, c.want)
				}
			}
			for name, c := range revocations(follower) {
				if _, err := follower.Propose(t.Context(), c); err != nil {
					t.Errorf("%s low, another tenant's %s: got %v, want no error", low, name, err)
				}
			}
			propose(t, follower, store.Command{Kind: store.KindDeleteTenant, Tenant: "hog"})
		})
	}
}

func TestDiskSpace_FullDisksElectALeaderAndServeReads(t *testing.T) {
	for _, hasCommandInFlight := range []bool{false, true} {
		labTest(t, func(t *testing.T, l *lab) {
			ids, free := l.startWithDisks(t)
			<-time.After(3*time.Second + diskInterval/2)
			leader := l.leaderOf(t, ids...)
			others := followers(leader, ids)
			for _, id := range others {
				free[id].Store(20 << 20)
			}
			if hasCommandInFlight {
				// Only the leader stores the command, so only the leader can win the next election.
				harness.Must(l.running(leader).Submit(t.Context(), write(1)))
				<-time.After(time.Millisecond)
			}
			free[leader].Store(20 << 20)
			l.kill(others[0])
			cfg := l.nodes[leader].cfg
			l.kill(leader)
			// As on a real disk, replication begins before the new leader has stored the first entry of its term.
			var slow slowDisk
			slow.set(time.Millisecond)
			cfg.Disk.Log = slowDiskLog{cfg.Disk.Log, &slow}
			l.start(t, cfg)
			l.awaitReady(t, leader, others[1])
			for _, id := range []string{leader, others[1]} {
				n := l.running(id)
				if err := n.Wait(t.Context(), harness.Must(n.ReadIndex(t.Context()))); err != nil {
					t.Errorf("a read on %s: %v", id, err)
				}
			}
		})
	}
}
