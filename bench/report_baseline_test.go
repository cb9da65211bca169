package bench

import (
	"math"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/pemba-authz/pemba/bench/workload"
)

// reportWith returns a report with a round for each value, which set puts into a result.
func reportWith(set func(*Result, float64), values ...float64) *Report {
	var rounds []Result
	for _, v := range values {
		r := Result{Op: Check, Callers: 1, Requests: 1000, Items: 1000, PerSecond: 1000, Latency: Latency{P50: 100, P99: 500}}
		set(&r, v)
		rounds = append(rounds, r)
	}
	s := Series{Op: Check, Callers: 1, Rounds: rounds, P50: 100}
	s.PerSecond = median(s.values(func(r *Result) float64 { return r.PerSecond }))
	for _, r := range rounds {
		// The worst round dominates the overall p99.
		s.P99 = max(s.P99, float64(r.P99))
		s.Overloaded += r.Overloaded
	}
	return &Report{Series: []Series{s}}
}

func setRate(r *Result, v float64) { r.PerSecond = v }

func TestCompare_JudgesAChangeByNoiseAndTolerance(t *testing.T) {
	setters := map[Figure]func(*Result, float64){
		FigureRate:    setRate,
		FigureP99:     func(r *Result, v float64) { r.P99 = int64(v) },
		FigureSuccess: func(r *Result, v float64) { r.Overloaded = int64(v) },
	}
	for _, c := range []struct {
		figure        Figure
		before, after []float64
		want          Verdict
	}{
		{FigureRate, []float64{99, 100, 101}, []float64{79, 80, 81}, Worse},
		{FigureRate, []float64{99, 100, 101}, []float64{119, 120, 121}, Better},
		{FigureRate, []float64{85, 100, 115}, []float64{79, 80, 81}, WithinNoise},
		{FigureRate, []float64{100, 100, 100}, []float64{100, 100, 100}, WithinNoise},
		{FigureRate, []float64{100, 100, 100}, []float64{97, 97, 97}, Tolerated},
		{FigureRate, []float64{100, 100, 100}, []float64{0, 0, 0}, Worse},
		{FigureRate, []float64{100, 100}, []float64{10, 10, 10}, NoiseUnknown},
		{FigureRate, []float64{99, 100, 101}, []float64{79, 80, 10, 80, 81}, Worse},
		{FigureSuccess, []float64{0, 0, 0}, []float64{0, 0, 0, 0, 50}, Worse},
		{FigureP99, []float64{99, 100, 101}, []float64{119, 120, 121}, Worse},
		{FigureSuccess, []float64{0, 0, 0}, []float64{20, 21, 22}, Worse},
		{FigureSuccess, []float64{0, 0, 0}, []float64{1000, 100, 4000}, TooNoisy},
		{FigureRate, []float64{99, 100, 101}, []float64{100, 2, 5}, TooNoisy},
		{FigureP99, []float64{99, 100, 101}, []float64{100, 9000, 3000, 200, 5000}, TooNoisy},
		{FigureP99, []float64{100, 100, 100}, []float64{100, 100, 200, 100, 100}, TooNoisy},
		{FigureP99, []float64{100, 100, 100}, []float64{100, 100, 140, 100, 100}, WithinNoise},
		{FigureP99, []float64{100, 100, 9000, 100, 100}, []float64{100, 100, 100}, WithinNoise},
		{FigureP99, []float64{100, 100, 9000, 100, 100}, []float64{300, 300, 300}, TooNoisy},
		{FigureRate, []float64{100, 2, 5}, []float64{99, 100, 101}, WithinNoise},
	} {
		var got Verdict
		for _, change := range reportWith(setters[c.figure], c.after...).Compare(reportWith(setters[c.figure], c.before...), 0.05) {
			if change.Figure == c.figure {
				got = change.Verdict
			}
		}
		if got != c.want {
			t.Errorf("%s from %v to %v: got %q, want %q", c.figure, c.before, c.after, got, c.want)
		}
	}
}

// The speed of a whole run varies too, which its rounds cannot show.
func TestCompare_RarelyRaisesAFalseAlarmAndFindsARegression(t *testing.T) {
	const trials, betweenRounds, betweenRuns = 1000, 0.03, 0.02
	random := newRandom(1)
	run := func(rounds int, rate float64) *Report {
		rate *= math.Exp(betweenRuns * random.NormFloat64())
		values := make([]float64, rounds)
		for i := range values {
			values[i] = rate * math.Exp(betweenRounds*random.NormFloat64())
		}
		return reportWith(setRate, values...)
	}
	for _, rounds := range []int{3, 5, 20} {
		falseAlarms, found := 0, 0
		for range trials {
			if run(rounds, 100).Compare(run(rounds, 100), 0)[0].Verdict == Worse {
				falseAlarms++
			}
			if run(rounds, 75).Compare(run(rounds, 100), 0)[0].Verdict == Worse {
				found++
			}
		}
		if falseAlarms > trials/40 || found < trials*95/100 {
			t.Errorf("%d rounds, %d trials: got %d false alarms and %d regressions, want at most 2.5 %% and at least 95 %%", rounds, trials, falseAlarms, found)
		}
	}
}

func TestDifferences_NamesEachChangedCondition(t *testing.T) {
	before := &Report{Consistency: "any", Population: workload.Plan{Workload: workload.Docs, Tuples: 1000, Seed: 1, Depth: 4}}
	after := &Report{Consistency: "latest", Traffic: &Traffic{}, Queries: "2 checks"}
	want := []string{"data: workload docs with 1000 tuples (seed 1, depth 4), now your own, with 2 checks", "consistency: any, now latest"}
	if diff := cmp.Diff(want, after.Differences(before)); diff != "" {
		t.Errorf("differences (-want +got):\n%s", diff)
	}
}
