//go:build linux

package histories

import (
	"context"
	"syscall"
	"testing"
	"time"
)

// TestHistory_Failover measures how long writes pause when the leader is killed, and when it shuts
// down gracefully. Each of the two cases runs for the duration in PEMBA_SIM, or until it has ended
// 50 leaders.
func TestHistory_Failover(t *testing.T) {
	seed, length := simulation(t)
	if length == 0 {
		t.Skip("takes a minute; set PEMBA_SIM")
	}
	p := plan{setup: setup{program: buildProgram(t, false), nodes: 3, cut: true}, seed: seed, logf: t.Logf}
	for _, c := range []struct {
		name            string
		signal          syscall.Signal
		median, longest time.Duration // upper limits for the pauses
	}{
		{"kill", syscall.SIGKILL, 500 * time.Millisecond, 3 * time.Second},
		{"terminate", syscall.SIGTERM, 500 * time.Millisecond, 500 * time.Millisecond},
	} {
		t.Run(c.name, func(t *testing.T) {
			got := p.loseLeaders(t, c.signal, length)
			t.Log(got)
			if got.median() > c.median || got.longest() > c.longest {
				t.Errorf("got pauses of %v in the median and %v at worst, want at most %v and %v", got.median(), got.longest(), c.median, c.longest)
			}
			for _, f := range got.failed() {
				t.Errorf("got a read at any that failed %s, want none", f)
			}
		})
	}
}

func (p plan) loseLeaders(t *testing.T, sig syscall.Signal, length time.Duration) failoverResults {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), length+2*nodeTimeout)
	defer cancel()
	r := &run{plan: p, history: &history{began: time.Now()}}
	var err error
	if r.cluster, err = launch(ctx, t.TempDir(), p.setup); err != nil {
		t.Fatal(err)
	}
	defer r.cluster.close()
	if err := r.writeSchema(ctx); err != nil {
		t.Fatal(err)
	}
	var out failoverResults
	end := time.Now().Add(length)
	for len(out) < 3 || (len(out) < 50 && time.Now().Before(end)) {
		l, err := r.loseLeader(ctx, sig)
		if err != nil {
			t.Fatalf("loss %d: %v\n%s", len(out)+1, err, r.cluster.logs())
		}
		out = append(out, l)
	}
	for _, f := range r.history.violations {
		t.Error(f)
	}
	return out
}
