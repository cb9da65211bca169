package cluster

import (
	"sync/atomic"
	"testing"
	"time"
)

// wantLatestTime checks that a read at the latest revision sees a time that is ahead of the real time by want.
func (l *lab) wantLatestTime(t *testing.T, want time.Duration, id string) {
	t.Helper()
	n := l.running(id)
	if err := n.Wait(t.Context(), must(n.ReadIndex(t.Context()))); err != nil {
		t.Fatal(err)
	}
	l.wantTime(t, want, id)
}

// To the nodes, a suspension of all machines looks like a jump of all wall clocks.
func TestReadIndex_WaitsForTheTimeAfterASuspensionOfAll(t *testing.T) {
	for _, role := range []string{"leader", "follower"} {
		t.Run(role, func(t *testing.T) {
			labTest(t, func(t *testing.T, l *lab) {
				ids := l.startThree(t, nil)
				reader := l.leaderOf(t, ids...)
				if role == "follower" {
					reader = followers(reader, ids)[0]
				}
				for _, id := range ids {
					l.setClock(id, time.Hour)
				}
				l.wantLatestTime(t, time.Hour, reader)
			})
		})
	}
}

// A suspension of one follower makes its monotonic clock lose an hour, and leaves its wall clock right.
func TestReadIndex_WaitsForTheTimeAfterASuspensionOfAFollower(t *testing.T) {
	labTest(t, func(t *testing.T, l *lab) {
		lost := map[string]*atomic.Int64{}
		ids := l.startThree(t, func(c *Config) {
			mono, own := c.Mono, new(atomic.Int64)
			lost[c.NodeID] = own
			c.Mono = func() int64 { return mono() - own.Load() }
		})
		id := followers(l.leaderOf(t, ids...), ids)[0]
		// Let the cluster become idle, because every command brings the time.
		<-time.After(5*clockCheckInterval + clockCheckInterval/3)
		clock := l.running(id).clock
		clock.mu.Lock()
		lost[id].Store(int64(time.Hour))
		setting := *clock.setting.Load()
		setting.time -= int64(time.Hour)
		setting.mono -= int64(time.Hour)
		clock.setting.Store(&setting)
		clock.mu.Unlock()
		l.wantLatestTime(t, 0, id)
	})
}
