package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/internal/wait"
)

// hanging is a latency that outlasts every test.
const hanging = time.Hour

// slowDisk delays all synced writes of a node.
type slowDisk struct {
	// latency is the duration of a write, in nanoseconds.
	latency atomic.Int64
	// changed is notified when latency changes. That also affects the running writes.
	changed wait.Signal
	// delayNextProbe makes one probe last until the end of the test.
	delayNextProbe atomic.Bool
	// isOff makes the disk lose log writes, including the one in progress. lostWrites counts them.
	isOff      atomic.Bool
	lostWrites atomic.Int64
}

func (d *slowDisk) set(latency time.Duration) {
	d.latency.Store(int64(latency))
	d.changed.Notify()
}

func (d *slowDisk) sync() error {
	began := time.Now()
	for {
		changed := d.changed.Changed()
		remaining := time.Duration(d.latency.Load()) - time.Since(began)
		if remaining <= 0 {
			return nil
		}
		select {
		case <-time.After(remaining):
		case <-changed:
		}
	}
}

type slowDiskLog struct {
	raft.LogStore
	disk *slowDisk
}

func (l slowDiskLog) StoreLogs(logs []*raft.Log) error {
	err := l.disk.sync()
	if l.disk.isOff.Load() {
		l.disk.lostWrites.Add(1)
		return errProcessExited
	}
	return errors.Join(err, l.LogStore.StoreLogs(logs))
}

type slowDiskStable struct {
	raft.StableStore
	disk *slowDisk
}

func (s slowDiskStable) Set(key, val []byte) error {
	return errors.Join(s.disk.sync(), s.StableStore.Set(key, val))
}

// slowCluster is a cluster whose disks a test can slow down.
type slowCluster struct {
	*lab
	// leader is the first leader, and followers are the other nodes.
	leader    string
	followers []string
	disks     map[string]*slowDisk
}

// slowClusterTest runs f with a cluster of the given size. All disks recover afterward.
func slowClusterTest(t *testing.T, size int, f func(t *testing.T, c *slowCluster)) {
	t.Helper()
	labTest(t, func(t *testing.T, l *lab) {
		// A vote takes three writes, so this is the timeout of the real transport.
		l.rpcTimeout = 10 * time.Second
		c := &slowCluster{lab: l, disks: map[string]*slowDisk{}}
		var ids []string
		for i := range size {
			ids = append(ids, fmt.Sprint("n", i+1))
		}
		for _, id := range ids {
			cfg := l.config(id, ids...)
			cfg.BootstrapExpect = size
			d := &slowDisk{}
			c.disks[id] = d
			cfg.Disk.Log, cfg.Disk.Stable = slowDiskLog{cfg.Disk.Log, d}, slowDiskStable{cfg.Disk.Stable, d}
			cfg.Disk.Probe = func() error {
				if d.delayNextProbe.Swap(false) {
					<-t.Context().Done()
				}
				return d.sync()
			}
			l.start(t, cfg)
		}
		l.awaitReady(t, ids...)
		// Let the members finish announcing themselves. The resulting writes would lengthen the outages that
		// the tests measure.
		<-time.After(3 * time.Second)
		c.leader = l.leaderOf(t, ids...)
		c.followers = except(ids, c.leader)
		defer c.setAll(0)
		f(t, c)
	})
}

func (c *slowCluster) setAll(latency time.Duration) {
	for _, d := range c.disks {
		d.set(latency)
	}
}

// longestOutage writes through the node id for the given time, and returns the longest time without a
// successful write.
func (c *slowCluster) longestOutage(t *testing.T, id string, length time.Duration) time.Duration {
	ctx, cancel := context.WithTimeout(t.Context(), length)
	defer cancel()
	var longest time.Duration
	last := time.Now()
	for i := 0; wait.Sleep(ctx, 50*time.Millisecond); i++ {
		if _, err := c.nodes[id].Propose(ctx, write(i)); err == nil {
			longest = max(longest, time.Since(last))
			last = time.Now()
		}
	}
	return max(longest, time.Since(last))
}

// requireSameLeader fails the test unless the first leader still leads in term.
func (c *slowCluster) requireSameLeader(t *testing.T, term uint64) {
	t.Helper()
	if n := c.nodes[c.leader]; !n.transport.LeadsIn(term) {
		t.Errorf("%s is a %v in term %d, want the leader of term %d", c.leader, n.transport.State(), n.raft.CurrentTerm(), term)
	}
}

func isAlarmActive(n *Node, cause commitlog.Cause) bool {
	return slices.ContainsFunc(n.Status().Alarms, func(a commitlog.Alarm) bool { return a.Cause == cause })
}

func TestSlowDisk_LeaderIsReplaced(t *testing.T) {
	for _, size := range []int{3, 5} {
		for _, latency := range []time.Duration{hanging, 6 * time.Second, 2 * time.Second, time.Second, 400 * time.Millisecond} {
			t.Run(fmt.Sprint(size, " nodes, ", latency), func(t *testing.T) {
				slowClusterTest(t, size, func(t *testing.T, c *slowCluster) {
					if size == 5 {
						c.kill(c.followers[1])
					}
					slowNode := c.nodes[c.leader].Node
					c.disks[c.leader].set(latency)
					// Unless the disk counts as hanging, a write can wait for several others and for the transfer.
					want := 5 * time.Second
					if latency >= 2*time.Second {
						want = 2500 * time.Millisecond
					}
					var writers sync.WaitGroup
					for _, id := range []string{c.leader, c.followers[0]} {
						writers.Go(func() {
							if got := c.longestOutage(t, id, 12*time.Second); got > want {
								t.Errorf("writes through %s paused for %v, want at most %v", id, got, want)
							}
						})
					}
					writers.Wait()
					if slowNode.IsLeader() || !isAlarmActive(slowNode, commitlog.AlarmDiskSlow) {
						t.Errorf("got the status %+v, want a follower with an alarm", slowNode.Status())
					}
					c.disks[c.leader].set(0)
					eventually(t, "the alarm ends", func() bool { return !isAlarmActive(slowNode, commitlog.AlarmDiskSlow) })
					if got := slowNode.leadership.isRestricted(); got {
						t.Errorf("got the restriction %v after the recovery, want none", got)
					}
				})
			})
		}
	}
}

func TestSlowDisk_WritesResumeWithinTwoSecondsOfAHang(t *testing.T) {
	slowClusterTest(t, 3, func(t *testing.T, c *slowCluster) {
		c.disks[c.leader].set(hanging)
		if got := c.longestOutage(t, c.followers[0], 5*time.Second); got > 2*time.Second {
			t.Errorf("writes paused for %v, want at most 2s", got)
		}
	})
}

func TestSlowDisk_IdleLeaderIsReplaced(t *testing.T) {
	for _, latency := range []time.Duration{hanging, time.Second} {
		slowClusterTest(t, 3, func(t *testing.T, c *slowCluster) {
			c.disks[c.leader].set(latency)
			<-time.After(16 * time.Second)
			if c.nodes[c.leader].IsLeader() {
				t.Errorf("a leader whose writes take %v still leads, want another one", latency)
			}
		})
	}
}

func TestSlowDisk_ReadsOnAHangingNodeFailQuickly(t *testing.T) {
	slowClusterTest(t, 3, func(t *testing.T, c *slowCluster) {
		slowNode := c.nodes[c.leader].Node
		c.disks[c.leader].set(hanging)
		c.longestOutage(t, c.followers[0], 3*time.Second)
		written := propose(t, c.nodes[c.followers[0]].Node, write(1))
		ctx, cancel := context.WithTimeout(t.Context(), 1500*time.Millisecond)
		defer cancel()
		rev, err := slowNode.ReadIndex(ctx)
		if err != nil || rev < written.Revision {
			t.Fatalf("got the read index %d and %v, want at least %d", rev, err, written.Revision)
		}
		if err := slowNode.Wait(ctx, rev); !errors.Is(err, ErrDiskHangs) {
			t.Errorf("got %v, want ErrDiskHangs", err)
		}
	})
}

func TestSlowDisk_LeaderStaysIfAllDisksAreSlow(t *testing.T) {
	for _, latency := range []time.Duration{6 * time.Second, time.Second, 400 * time.Millisecond} {
		slowClusterTest(t, 3, func(t *testing.T, c *slowCluster) {
			term := c.nodes[c.leader].raft.CurrentTerm()
			c.setAll(latency)
			if got, want := c.longestOutage(t, c.followers[0], 40*time.Second), 4*latency; got > want {
				t.Errorf("writes paused for %v, want at most %v", got, want)
			}
			c.requireSameLeader(t, term)
		})
	}
}

// Without the slow leader there would be no majority, so an election could not help.
func TestSlowDisk_LeaderStaysIfItIsNeeded(t *testing.T) {
	for _, size := range []int{1, 3} {
		slowClusterTest(t, size, func(t *testing.T, c *slowCluster) {
			if size == 3 {
				c.kill(c.followers[0])
			}
			term := c.nodes[c.leader].raft.CurrentTerm()
			c.disks[c.leader].set(2 * time.Second)
			if got := c.longestOutage(t, c.leader, 15*time.Second); got > 5*time.Second {
				t.Errorf("writes paused for %v, want at most 5s", got)
			}
			c.requireSameLeader(t, term)
			if n := c.nodes[c.leader].Node; !isAlarmActive(n, commitlog.AlarmDiskSlow) {
				t.Errorf("got the alarms %v, want %s", n.Status().Alarms, commitlog.AlarmDiskSlow)
			}
		})
	}
}

func TestSlowDisk_RareSlowWritesCauseNoElection(t *testing.T) {
	slowClusterTest(t, 3, func(t *testing.T, c *slowCluster) {
		n := c.nodes[c.leader].Node
		term := n.raft.CurrentTerm()
		for i := range 60 {
			switch i % 6 {
			case 0, 1:
				c.disks[c.leader].set(1200 * time.Millisecond)
			case 5:
				c.setAll(0)
				<-time.After(time.Second)
			default:
				c.setAll(0)
			}
			propose(t, n, write(i))
			if alarms := n.Status().Alarms; len(alarms) > 0 {
				t.Fatalf("got the alarms %v after write %d, want none", alarms, i)
			}
		}
		// The disks of all nodes stall together, as they do on one machine.
		c.setAll(hanging)
		time.AfterFunc(4*time.Second, func() { c.setAll(0) })
		propose(t, n, write(0))
		<-time.After(3 * time.Second)
		c.requireSameLeader(t, term)
	})
}

func TestSlowDisk_FollowerDoesNotBecomeLeader(t *testing.T) {
	slowClusterTest(t, 5, func(t *testing.T, c *slowCluster) {
		// The follower with the lowest ID would otherwise win.
		slowNode := c.nodes[c.followers[0]].Node
		c.disks[c.followers[0]].set(300 * time.Millisecond)
		eventually(t, "the follower is restricted", func() bool { return slowNode.leadership.isRestricted() })
		_, err := c.nodes[c.leader].TransferLeadership(t.Context(), c.followers[0])
		if !errors.As(err, new(*RejectedError)) || !isAlarmActive(slowNode, commitlog.AlarmDiskSlow) {
			t.Errorf("got %v and the alarms %v, want a refused transfer and an alarm", err, slowNode.Status().Alarms)
		}
		c.kill(c.leader)
		if got := c.leaderOf(t, c.followers...); got == c.followers[0] {
			t.Errorf("%s leads, want a node with a fast disk", got)
		}
	})
}

func TestSlowDisk_StatusDoesNotWaitForTheDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := &slowDisk{}
		defer d.set(0)
		n, _ := gated(t, func(c *Config) {
			c.Disk.Probe = d.sync
			c.FreeDisk = func() (free, size int64, err error) { return 1 << 40, 1 << 40, d.sync() }
		})
		d.set(hanging)
		<-time.After(10 * time.Second)
		began := time.Now()
		nodes := n.Nodes(t.Context())
		if len(nodes[0].Alarms) != 1 || !isAlarmActive(n, commitlog.AlarmDiskSlow) || time.Since(began) > 0 {
			t.Errorf("got %+v after %v, want an alarm at once", nodes, time.Since(began))
		}
	})
}

// A node that is blocked on a write must not mistake the last heartbeat of a lost leader for a new leader's.
func TestSlowDisk_FollowersReplaceALostLeaderWhileTheyWrite(t *testing.T) {
	slowClusterTest(t, 3, func(t *testing.T, c *slowCluster) {
		for _, id := range c.followers {
			// This write lasts until the end of the test, but does not delay the log.
			c.disks[id].delayNextProbe.Store(true)
			go func() { _ = c.running(id).disk.Probe() }()
		}
		<-time.After(3 * time.Second)
		c.cut(c.leader)
		<-time.After(10 * time.Second)
		if !c.nodes[c.followers[0]].IsLeader() && !c.nodes[c.followers[1]].IsLeader() {
			t.Errorf("got the status %+v, want a new leader", c.nodes[c.followers[0]].Status())
		}
		c.heal()
	})
}

// A write of bbolt has two syncs, so syncs of 300 ms make it take 600 ms.
func TestSlowDisk_LeaderIsElectedAlthoughTheDisksAreSlow(t *testing.T) {
	if testing.Short() {
		t.Skip("simulates several clusters with slow disks")
	}
	for _, latency := range []time.Duration{600 * time.Millisecond, 1400 * time.Millisecond} {
		for _, size := range []int{3, 5} {
			for _, hasFastDisk := range []bool{false, true} {
				t.Run(fmt.Sprintf("%v on %d nodes, one fast: %v", latency, size, hasFastDisk), func(t *testing.T) {
					slowClusterTest(t, size, func(t *testing.T, c *slowCluster) {
						c.setAll(latency)
						if hasFastDisk {
							c.disks[c.followers[0]].set(0)
						}
						<-time.After(20 * time.Second)
						leader := c.leaderOf(t, append(c.followers, c.leader)...)
						c.kill(leader)
						rest := except(append(c.followers, c.leader), leader)
						// Votes are split now and then, which takes another election.
						for range 600 {
							if c.nodes[rest[0]].HasLeader() && slices.ContainsFunc(rest, func(id string) bool { return c.nodes[id].IsLeader() }) {
								break
							}
							<-time.After(time.Second)
						}
						propose(t, c.nodes[c.leaderOf(t, rest...)].Node, write(1))
					})
				})
			}
		}
	}
}

func TestSlowDisk_ReadsContinueWhileAMajorityHangs(t *testing.T) {
	if testing.Short() {
		t.Skip("simulates minutes of a cluster")
	}
	for _, leaderHangs := range []bool{true, false} {
		slowClusterTest(t, 3, func(t *testing.T, c *slowCluster) {
			leader := c.nodes[c.leader]
			term := leader.raft.CurrentTerm()
			c.setAll(hanging)
			if !leaderHangs {
				c.disks[c.leader].set(0)
			}
			pending, err := leader.Submit(t.Context(), write(1))
			if err != nil {
				t.Fatal(err)
			}
			// The leader retries its requests for long enough to fill the followers' queues.
			for range 40 {
				<-time.After(15 * time.Second)
				for id, n := range c.nodes {
					if age := n.LastContact(); !n.Ready() || age > 2*time.Second || !leader.transport.LeadsIn(term) {
						t.Fatalf("%s: ready is %v, and the data is %v old; want fresh data and the same leader", id, n.Ready(), age)
					}
				}
			}
			c.setAll(0)
			if _, err := pending.Wait(t.Context()); err != nil {
				t.Errorf("the write that has waited: %v", err)
			}
		})
	}
}
