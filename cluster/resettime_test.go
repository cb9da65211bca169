package cluster

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/cluster/member"
	"github.com/pemba-authz/pemba/store"
)

// setClocks sets the clocks of the nodes ahead of the real time by d, and lets the cluster react.
func (l *lab) setClocks(d time.Duration, ids ...string) {
	for _, id := range ids {
		l.setClock(id, d)
	}
	<-time.After(3 * clockCheckInterval)
}

// wantTime checks that the nodes would answer questions at a time that is ahead of the real time by want.
func (l *lab) wantTime(t *testing.T, want time.Duration, ids ...string) {
	t.Helper()
	for _, id := range ids {
		n := l.running(id)
		got := time.Duration(n.TimeOf(must(n.Store().View(DefaultTenant, 0))) - time.Now().UnixNano())
		if (got-want).Abs() > member.MaxSlew || !n.Ready() {
			t.Fatalf("%s: the time is %v ahead and ready is %v, want %v and true", id, got, n.Ready(), want)
		}
	}
}

// wantTimeAlarms checks that each of the nodes has exactly the alarms in want.
func (l *lab) wantTimeAlarms(t *testing.T, ids []string, want ...member.AlarmCause) {
	t.Helper()
	for _, id := range ids {
		<-time.After(member.ClockAlarmDelay + clockCheckInterval - time.Since(l.running(id).started))
		var got []member.AlarmCause
		for _, a := range l.running(id).Status().Alarms {
			got = append(got, a.Cause)
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s has the alarms %v, want %v", id, got, want)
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
	l.awaitReady(t, ids...)
}

// writeWithID proposes a write with a request ID from a clock that is right.
func writeWithID(t *testing.T, n *Node) {
	t.Helper()
	c := write(1)
	c.RequestID = requestID(time.Now())
	if out, err := n.Propose(t.Context(), c); err != nil || out.Code != store.OK {
		t.Fatalf("a write with a request ID: got %v and %v, want OK", out.Err(), err)
	}
}

func TestTime_JumpIsTakenBackWithoutAnOperator(t *testing.T) {
	for _, jump := range []time.Duration{20 * time.Second, time.Hour, year} {
		t.Run(fmt.Sprint(jump), func(t *testing.T) {
			labTest(t, func(t *testing.T, l *lab) {
				ids := l.startThree(t, func(c *Config) { c.HistoryRetention = time.Second })
				n := l.running("n1")
				propose(t, n, expiring(DefaultTenant, 5, 6, time.Now().Add(jump)))
				l.setClocks(jump, ids...)
				l.setClocks(2*jump, ids...)
				l.wantTime(t, 2*jump, ids...)
				writeWithID(t, n)
				<-time.After(expiryInterval)
				if n.Store().Stats().Tuples != 2 || n.ReliableTime() > time.Now().Add(member.MaxSlew).UnixNano() {
					t.Fatal("the tuple that expired during the jump is deleted, or the jump counts as reliable; want neither")
				}

				// Another leader completes the correction, although its own clock stays wrong.
				next := followers(l.leaderOf(t, ids...), ids)[0]
				if _, err := n.TransferLeadership(t.Context(), next); err != nil {
					t.Fatal(err)
				}
				right := followers(next, ids)
				l.setClocks(0, right...)
				l.wantTime(t, 0, ids...)
				writeWithID(t, n)
				l.wantTimeAlarms(t, right)
				l.wantTimeAlarms(t, []string{next}, member.AlarmClockWrong)

				// The correction may have been the mistake.
				l.setClocks(2*jump, ids...)
				l.wantTime(t, 2*jump, ids...)
				l.wantTimeAlarms(t, ids)
			})
		})
	}
}

func TestTime_ClocksThatAreBehindReviveNothing(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		ids := l.startThree(t, nil)
		l.setClocks(-time.Hour, ids...)
		l.wantTime(t, 0, ids...)
		l.wantTimeAlarms(t, ids, member.AlarmTimeAhead)
		writeWithID(t, l.running("n1"))
		l.restartAllAfter(t, func() {}, ids...)
		l.wantTime(t, 0, ids...)
		l.setClocks(0, ids...)
		l.wantTimeAlarms(t, ids)
	})
}

func TestTime_FollowerStartsWithAWrongClock(t *testing.T) {
	for _, wrong := range []time.Duration{year, -year} {
		labTest(t, func(t *testing.T, l *lab) {
			ids := l.startThree(t, nil)
			id := followers(l.leaderOf(t, ids...), ids)[0]
			// The log's time is old by now.
			<-time.After(5 * time.Second)
			l.restartAllAfter(t, func() { l.setClock(id, wrong) }, id)
			l.wantTime(t, 0, ids...)
			l.wantTimeAlarms(t, []string{id}, member.AlarmClockWrong)
		})
	}
}

func TestTime_FollowerRepairsItsCopy(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		ids := l.startThree(t, nil)
		n := l.running(followers(l.leaderOf(t, ids...), ids)[0])
		n.clock.adjust(0, time.Now().Add(year).UnixNano(), 0)
		<-time.After(2 * clockCheckInterval)
		l.wantTime(t, 0, ids...)
	})
}

func TestResetTime_AfterARestart(t *testing.T) {
	for _, restartsDuringJump := range []bool{false, true} {
		t.Run(fmt.Sprint("jump first=", restartsDuringJump), func(t *testing.T) {
			labTest(t, func(t *testing.T, l *lab) {
				ids := l.startThree(t, nil)
				if restartsDuringJump {
					l.setClocks(year, ids...)
					l.restartAllAfter(t, func() { l.setClocks(0, ids...) }, ids...)
				} else {
					l.restartAllAfter(t, func() { l.setClocks(year, ids...) }, ids...)
				}
				l.setClocks(0, ids...)
				l.wantTimeAlarms(t, ids, member.AlarmTimeAhead)
				n := l.running(followers(l.leaderOf(t, ids...), ids)[0])
				writeWithID(t, n)

				by := must(n.TimeAhead(t.Context()))
				if (by - year).Abs() > store.ClockTolerance {
					t.Fatalf("the time is %v ahead, want a year", by)
				}
				if err := n.ResetTime(t.Context(), time.Hour, "ann", ""); !errors.As(err, new(*RefusedError)) {
					t.Errorf("a reset by another amount: got %v, want a refusal", err)
				}
				if err := n.ResetTime(t.Context(), by, "ann", ""); err != nil {
					t.Fatal(err)
				}
				<-time.After(2 * clockCheckInterval)
				l.wantTime(t, 0, ids...)
				l.wantTimeAlarms(t, ids)
				writeWithID(t, n)
			})
		})
	}
}

func TestTime_SlowCommitIsNotAnotherJump(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		disk := &slowDisk{}
		cfg := l.config("n1")
		cfg.Disk.Log = slowDiskLog{cfg.Disk.Log, disk}
		l.start(t, cfg)
		l.awaitReady(t, "n1")
		disk.set(3 * time.Second)
		defer disk.set(0)
		for i, ahead := range []time.Duration{time.Hour, 0} {
			l.setClock("n1", ahead)
			<-time.After(30 * time.Second)
			l.wantTime(t, ahead, "n1")
			if record, _ := l.running("n1").Store().Clock(); record.Version != uint64(i+1) {
				t.Fatalf("got %d changes of the time, want %d: %+v", record.Version, i+1, record)
			}
		}
	})
}

// The newest command of an idle cluster is old, so its time must not replace the corrected time.
func TestTimeOf_ViewFromBeforeACorrection(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		l.start(t, l.config("n1"))
		l.awaitReady(t, "n1")
		n := l.running("n1")
		l.setClocks(2*store.ClockTolerance, "n1")
		<-time.After(time.Minute)
		v := must(n.Store().View(DefaultTenant, 0))
		l.setClocks(0, "n1")
		if behind := time.Since(time.Unix(0, n.TimeOf(v))); behind.Abs() > member.MaxSlew {
			t.Errorf("the time is %v behind, want 0", behind)
		}
	})
}
