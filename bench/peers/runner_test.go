package main

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/pemba-authz/pemba/bench"
	"github.com/pemba-authz/pemba/bench/workload"
)

// slowBackend denies every check after a delay. It implements only what a meter needs for checks.
type slowBackend struct {
	backend
	bench.Client
	delay time.Duration
}

func (s slowBackend) clients() []bench.Client { return []bench.Client{s} }

func (s slowBackend) Check(bench.Query) func(context.Context) (bool, error) {
	return func(ctx context.Context) (bool, error) {
		select {
		case <-time.After(s.delay):
			return false, nil
		case <-ctx.Done():
			return false, ctx.Err()
		}
	}
}

func TestMeter_BoundsTheTimeOfASlowSystem(t *testing.T) {
	population, err := bench.NewPopulation(workload.Plan{Workload: workload.Docs, Tuples: workload.MinTuples})
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		name    string
		delay   time.Duration
		repeat  uint64
		outcome string
	}{
		{"it hangs", time.Hour, 0, outcomeTimedOut},
		{"it answers just after the timeout", 15500 * time.Millisecond, 0, outcomeTimedOut},
		{"it answers just before the timeout", 14 * time.Second, 0, ""},
		{"it cannot fill its cache", time.Second, 200, outcomeColdCache},
		{"it can fill its cache", 100 * time.Millisecond, 200, ""},
	} {
		synctest.Test(t, func(t *testing.T) {
			restarts := 0
			slow := &system{name: "slow", backend: slowBackend{delay: c.delay}, isOptional: true}
			slow.restart = func(context.Context) error {
				restarts++
				return nil
			}
			fast := &system{name: "fast", backend: slowBackend{delay: 10 * time.Millisecond}}
			m := meter{
				population: population, systems: []*system{slow, fast}, duration: 2 * time.Second, rounds: 3, timeout: 15 * time.Second, distinctQueries: c.repeat,
			}
			start := time.Now()
			r, err := m.measure(t.Context(), point{Op: bench.Check, Callers: 2})
			if err != nil {
				t.Fatalf("%s: %v", c.name, err)
			}
			fails := c.outcome != ""
			if r.Failed["slow"].Outcome != c.outcome || (r.Systems["slow"] == nil) != fails || (restarts == 1) != fails {
				t.Errorf("%s: got the failures %v and %d restarts, want %q and a restart after a failure", c.name, r.Failed, restarts, c.outcome)
			}
			if f := r.Systems["fast"]; f == nil || len(f.Rounds) != m.rounds {
				t.Errorf("%s: got %+v for the other system, want %d rounds", c.name, f, m.rounds)
			}
			if took := time.Since(start); took > 40*time.Second {
				t.Errorf("%s: took %s, want at most 40s", c.name, took)
			}
		})
	}
}

// recordingBackend reports each check to onCheck.
type recordingBackend struct {
	slowBackend
	onCheck func(bench.Query)
}

func (r recordingBackend) clients() []bench.Client { return []bench.Client{r} }

func (r recordingBackend) Check(q bench.Query) func(context.Context) (bool, error) {
	return func(ctx context.Context) (bool, error) {
		r.onCheck(q)
		return r.slowBackend.Check(q)(ctx)
	}
}

func TestMeter_NeverWarmsUpWithTheUniqueChecks(t *testing.T) {
	for _, workloadName := range workload.Names {
		population, err := bench.NewPopulation(workload.Plan{Workload: workloadName, Tuples: workload.MinTuples})
		if err != nil {
			t.Fatal(err)
		}
		synctest.Test(t, func(t *testing.T) {
			start := time.Now()
			warmed := map[bench.Query]bool{}
			var measured, repeated int
			// The delay does not divide a minute, so no check starts just as the warm-up ends.
			rival := recordingBackend{slowBackend{delay: 7 * time.Millisecond}, func(q bench.Query) {
				if time.Since(start) < time.Minute {
					warmed[q] = true
					return
				}
				measured++
				if warmed[q] {
					repeated++
				}
			}}
			m := meter{
				population: population, systems: []*system{{name: "rival", backend: rival}}, duration: 2 * time.Second, rounds: 3,
				timeout: rivalTimeout, warmUps: map[string]time.Duration{"rival": settings["full"].cacheWarmUp},
			}
			if _, err := m.measureAll(t.Context(), point{Op: bench.Check, Callers: 1}); err != nil {
				t.Fatal(err)
			}
			if measured == 0 || repeated > 0 {
				t.Errorf("%s: got %d checks after one minute, %d of them from the warm-up; want only new checks", workloadName, measured, repeated)
			}
		})
	}
}
