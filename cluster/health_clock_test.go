package cluster

import (
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/commitlog/clock"
	"github.com/pemba-authz/pemba/store"
	"github.com/pemba-authz/pemba/test/harness"
)

const year = 365 * 24 * time.Hour

// setClocks sets the clocks of the nodes ahead of the real time by d, and lets the cluster react.
func (l *lab) setClocks(d time.Duration, ids ...string) {
	for _, id := range ids {
		l.setClock(id, d)
	}
	<-time.After(3 * clock.CompareInterval)
}

// wantTime checks that the time that the nodes use for decisions is ahead of the real time by about want.
func (l *lab) wantTime(t *testing.T, want time.Duration, ids ...string) {
	t.Helper()
	for _, id := range ids {
		now, err := l.running(id).Clock().Verified(t.Context())
		if got := time.Until(time.Unix(0, now.Time())); err != nil || (got-want).Abs() > clock.Tolerance {
			t.Fatalf("%s: the time is %v ahead and the error is %v, want %v and none", id, got, err, want)
		}
	}
}

// wantOutvoted checks that a node has stopped serving, has transferred leadership, and reports an alarm.
func (l *lab) wantOutvoted(t *testing.T, id string) {
	t.Helper()
	n := l.running(id)
	_, readErr := n.Clock().Verified(t.Context())
	_, writeErr := n.Propose(t.Context(), write(1))
	if !errors.Is(readErr, clock.ErrWrong) || !errors.Is(writeErr, clock.ErrWrong) {
		t.Errorf("%s: got %v for a read and %v for a write, want clock.ErrWrong", id, readErr, writeErr)
	}
	<-time.After(3 * clock.CompareInterval)
	if n.Ready() || n.IsLeader() {
		t.Errorf("%s: ready is %v and leader is %v, want neither", id, n.Ready(), n.IsLeader())
	}
	l.wantClockAlarm(t, true, id)
}

func (l *lab) wantClockAlarm(t *testing.T, want bool, ids ...string) {
	t.Helper()
	for _, id := range ids {
		alarms := l.running(id).Status().Alarms
		if got := slices.ContainsFunc(alarms, func(a commitlog.Alarm) bool { return a.Cause == commitlog.AlarmClockSkew }); got != want {
			t.Errorf("%s has the alarms %v, want clock_skew to be %v", id, alarms, want)
		}
	}
}

// restartAllAfter kills the nodes, calls between, and starts them again.
func (l *lab) restartAllAfter(t *testing.T, between func(), ids ...string) {
	t.Helper()
	var configs []Config
	for _, id := range ids {
		configs = append(configs, l.nodes[id].cfg)
		l.kill(id)
	}
	between()
	for _, cfg := range configs {
		l.start(t, cfg)
	}
}

// writeWithID proposes a write whose request ID has the correct time, and returns the command.
func writeWithID(t *testing.T, n *Node) store.Command {
	t.Helper()
	c := write(1)
	c.RequestID = requestID(time.Now())
	if out, err := n.Propose(t.Context(), c); err != nil || out.Code != store.OK {
		t.Fatalf("a write with a request ID: got %v and %v, want OK", out.Err(), err)
	}
	return c
}

func TestClock_LeaderWithAWrongClockStopsServingAndLeading(t *testing.T) {
	for _, wrong := range []time.Duration{year, -year, 15 * time.Second} {
		labTest(t, func(t *testing.T, l *lab) {
			ids := l.startThree(t, nil)
			leader := l.leaderOf(t, ids...)
			others := followers(leader, ids)
			n := l.running(others[0])
			first := writeWithID(t, n)
			l.setClock(leader, wrong)
			if out := propose(t, n, first); !out.Replayed {
				t.Errorf("the retry returned %+v, want a replay", out)
			}
			if ahead := time.Until(time.Unix(0, l.running(l.leaderOf(t, others...)).Store().Time())); ahead.Abs() > time.Second {
				t.Errorf("the command is %v ahead of the real time", ahead)
			}
			l.wantOutvoted(t, leader)
			l.wantClockAlarm(t, false, others...)

			l.setClocks(0, leader)
			l.wantTime(t, 0, ids...)
			l.wantClockAlarm(t, false, ids...)
			harness.Must(n.TransferLeadership(t.Context(), leader))
		})
	}
}

func TestClock_NodeThatStartsAloneWaitsForAMajority(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		ids := l.startThree(t, nil)
		l.restartAllAfter(t, func() {
			l.restartAllAfter(t, func() { l.setClock("n1", year) }, "n1")
			if _, err := l.running("n1").Clock().Verified(t.Context()); !errors.Is(err, clock.ErrWrong) {
				t.Errorf("without a majority: got %v, want clock.ErrWrong", err)
			}
		}, ids[1:]...)
		l.awaitReady(t, ids[1:]...)
		<-time.After(2 * clock.CompareInterval)
		l.wantOutvoted(t, "n1")
		l.wantTime(t, 0, ids[1:]...)
	})
}

func TestClock_StaysOutvotedAcrossARestart(t *testing.T) {
	for _, wrong := range []time.Duration{24 * time.Hour, -24 * time.Hour} {
		labTest(t, func(t *testing.T, l *lab) {
			ids := l.startThree(t, nil)
			others := followers(l.leaderOf(t, ids...), ids)
			odd := others[0]
			l.setClocks(wrong, odd)
			l.kill(others[1])
			l.restartAllAfter(t, func() {}, odd)
			<-time.After(5 * clock.CompareInterval)
			if _, err := l.running(odd).Clock().Verified(t.Context()); !errors.Is(err, clock.ErrWrong) {
				t.Errorf("with a clock that is %v ahead: got %v, want clock.ErrWrong", wrong, err)
			}
			l.wantClockAlarm(t, true, odd)

			l.setClock(odd, 0)
			l.awaitReady(t, odd)
			l.wantTime(t, 0, odd)
		})
	}
}

func TestClock_WithoutAMajorityThereIsOnlyAnAlarm(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		ids := l.startThree(t, nil)
		l.setClock("n1", time.Hour)
		l.setClocks(2*time.Hour, "n2")
		l.wantClockAlarm(t, true, ids...)
		for _, id := range ids {
			writeWithID(t, l.running(id))
		}
	})
}

// To the nodes, a suspension of all machines looks like a jump of all wall clocks.
func TestClock_JumpOfAllIsFollowedButDeletesNothing(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		ids := l.startThree(t, func(c *Config) { c.HistoryRetention = time.Second })
		n := l.running("n1")
		propose(t, n, expiring(DefaultTenant, 5, 6, time.Now().Add(time.Hour)))
		for _, id := range ids {
			l.setClock(id, year)
		}
		l.wantTime(t, year, ids...)
		writeWithID(t, n)
		<-time.After(2 * maxStep)
		if got := n.Store().Stats().Tuples; got != 2 {
			t.Errorf("got %d tuples, want 2, including the one that has expired by the jump", got)
		}
		l.restartAllAfter(t, func() { l.setClocks(0, ids...) }, ids...)
		l.awaitReady(t, ids...)
		l.wantTime(t, 0, ids...)
		l.wantClockAlarm(t, false, ids...)
		writeWithID(t, l.running("n1"))
	})
}

func TestClock_StepBackOfAllRevivesNothingUntilAReset(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		ids := l.startThree(t, nil)
		l.setClocks(-time.Hour, ids...)
		l.wantTime(t, 0, ids...)
		l.wantClockAlarm(t, true, ids...)
		writeWithID(t, l.running("n1"))
		l.restartAllAfter(t, func() {}, ids...)
		l.awaitReady(t, ids...)
		l.wantTime(t, 0, ids...)

		n := l.running(followers(l.leaderOf(t, ids...), ids)[0])
		wall := n.Clock().Read().Wall
		propose(t, n, store.Command{Kind: store.KindResetTime, Time: wall, Watermark: store.Watermark{Resets: 1, Time: wall}})
		<-time.After(2 * clock.CompareInterval)
		l.wantTime(t, -time.Hour, ids...)
		l.wantClockAlarm(t, false, ids...)
	})
}

// NTP repairs a clock that is behind by running it faster. On Linux, that also speeds up the monotonic clock.
func TestClock_SlewedClockDoesNotAdvanceTheTime(t *testing.T) {
	if testing.Short() {
		t.Skip("simulates minutes of three nodes")
	}
	const behind, rate = 16 * time.Second, 12
	labTest(t, func(t *testing.T, l *lab) {
		gained := map[string]*atomic.Int64{}
		ids := l.startThree(t, func(c *Config) {
			mono, own := c.Mono, new(atomic.Int64)
			gained[c.NodeID] = own
			c.Mono = func() int64 { return mono() + own.Load() }
		})
		slow := l.leaderOf(t, ids...)
		l.setClocks(-behind, slow)
		for rest := behind; rest > 0; rest -= time.Second / 4 {
			<-time.After(rate * time.Second / 4)
			l.clock(slow).Add(int64(time.Second / 4))
			gained[slow].Add(int64(time.Second / 4))
			if rest == behind/4 {
				harness.Must(l.running(slow).TransferLeadership(t.Context(), slow))
			}
			propose(t, l.running(followers(slow, ids)[0]), write(1))
		}
		for _, id := range ids {
			if ahead := time.Until(l.running(id).Now()); ahead.Abs() > time.Second {
				t.Errorf("%s is %v ahead, want the real time", id, ahead)
			}
		}
		l.wantClockAlarm(t, false, ids...)
	})
}

// An idle node writes no commands, so only its time file records the latest watermark.
func TestTimeFile_KeepsTheWatermarkAcrossARestart(t *testing.T) {
	var wall atomic.Int64
	wall.Store(int64(year))
	cfg := testConfig(fastDir(t))
	cfg.Now, cfg.Mono = wall.Load, func() int64 { return 0 }
	n := open(t, cfg)
	want := store.Watermark{Time: wall.Add(int64(time.Hour))}
	n.Clock().Raise(want)
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
	wall.Store(int64(year))
	if got := open(t, cfg).Now().UnixNano(); got != want.Time {
		t.Errorf("the time is off by %v after a restart with a clock that is behind, want 0", time.Duration(got-want.Time))
	}

}

// leap moves a node's wall clock and monotonic clock ahead.
type leap struct{ wall, mono atomic.Int64 }

// startWithLeaps starts a cluster of three whose clocks can leap.
func (l *lab) startWithLeaps(t *testing.T) (ids []string, leaps map[string]*leap) {
	leaps = map[string]*leap{}
	ids = l.startThree(t, func(c *Config) {
		now, mono, own := c.Now, c.Mono, &leap{}
		leaps[c.NodeID] = own
		c.HistoryRetention = time.Second
		c.Now = func() int64 { return now() + own.wall.Load() }
		c.Mono = func() int64 { return mono() + own.mono.Load() }
	})
	return ids, leaps
}

func TestClock_LeapOnOneNodeDoesNotAdvanceTheWatermark(t *testing.T) {
	for _, c := range []struct {
		name                string
		isLeader, isOneDown bool
	}{{"a follower", false, false}, {"the leader", true, false}, {"the leader of two", true, true}} {
		t.Run(c.name, func(t *testing.T) {
			labTest(t, func(t *testing.T, l *lab) {
				ids, leaps := l.startWithLeaps(t)
				odd := l.leaderOf(t, ids...)
				if !c.isLeader {
					odd = followers(odd, ids)[0]
				}
				others := except(ids, odd)
				sound := l.running(others[0])
				propose(t, sound, expiring(DefaultTenant, 5, 6, time.Now().Add(10*time.Hour)))
				if c.isOneDown {
					l.kill(others[1])
				}
				wantNoCorruption := func() {
					t.Helper()
					writeWithID(t, sound)
					<-time.After(2 * maxStep)
					if ahead := time.Until(time.Unix(0, sound.Store().Time())); ahead > 0 || sound.Store().Stats().Tuples != 2 {
						t.Fatalf("the store is %v ahead and has %d tuples, want the real time and 2", ahead, sound.Store().Stats().Tuples)
					}
				}
				leaps[odd].wall.Store(int64(24 * time.Hour))
				leaps[odd].mono.Store(int64(24 * time.Hour))
				if _, err := l.running(odd).Clock().Verified(t.Context()); !c.isOneDown && !errors.Is(err, clock.ErrWrong) {
					t.Errorf("a read right after the leap: got %v, want clock.ErrWrong", err)
				}
				wantNoCorruption()

				leaps[odd].wall.Store(0)
				<-time.After(3 * clock.CompareInterval)
				l.wantTime(t, 0, odd, others[0])
				harness.Must(sound.TransferLeadership(t.Context(), odd))
				wantNoCorruption()
			})
		})
	}
}

func TestClock_NodeWithAWrongClockLeadsIfNoOtherCan(t *testing.T) {
	for _, wrong := range []time.Duration{15 * time.Second, -15 * time.Second, year} {
		labTest(t, func(t *testing.T, l *lab) {
			ids := l.startThree(t, nil)
			leader := l.leaderOf(t, ids...)
			off, sound := followers(leader, ids)[0], followers(leader, ids)[1]
			l.setClocks(wrong, off)
			l.restartAllAfter(t, func() {
				propose(t, l.running(leader), write(2))
				l.kill(leader)
			}, sound)
			l.awaitReady(t, sound)
			eventually(t, "the node with the right clock leads", l.running(sound).IsLeader)
			writeWithID(t, l.running(sound))
			if ahead := time.Until(time.Unix(0, l.running(sound).Store().Time())); ahead > 0 {
				t.Errorf("the command is %v ahead of the real time", ahead)
			}
		})
	}
}
