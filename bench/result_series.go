package bench

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
)

// Series summarizes repeated runs of one operation at a fixed number of callers. Its throughput ratio compares
// runs from the same round, because the machine's speed drifts over time.
type Series struct {
	Op      Op  `json:"operation"`
	Callers int `json:"callers"`

	// The latencies cover every request of all rounds. The other fields below are medians over the rounds. A
	// partial round counts toward a median only if it is the only round.
	PerSecond      float64 `json:"per_second"`
	ItemsPerSecond float64 `json:"items_per_second"`
	P50            float64 `json:"p50_us"`
	P90            float64 `json:"p90_us"`
	P99            float64 `json:"p99_us"`
	P999           float64 `json:"p999_us"`
	Max            float64 `json:"max_us"`
	FirstP50       float64 `json:"first_result_p50_us,omitempty"`
	FirstP99       float64 `json:"first_result_p99_us,omitempty"`
	AllowedShare   float64 `json:"allowed_ratio,omitempty"`
	GeneratorCores float64 `json:"generator_cores,omitempty"`
	MachineBusy    float64 `json:"machine_cpu_ratio,omitempty"`

	// Against is the operation that Ratio and P99Ratio use as their baseline, or empty if there is none.
	Against Op `json:"baseline_operation,omitempty"`
	// Ratio is ItemsPerSecond divided by the baseline's ItemsPerSecond. P99Ratio is P99 divided by
	// the baseline's P99.
	Ratio    float64 `json:"ratio,omitempty"`
	P99Ratio float64 `json:"p99_ratio,omitempty"`

	// The following counts are sums over the rounds.
	Overloaded int64 `json:"overloaded,omitempty"`
	Failed     int64 `json:"failed,omitempty"`
	Invalid    int64 `json:"invalid,omitempty"`
	Unsent     int64 `json:"unsent,omitempty"`
	// Behind is true if at least one round did not reach the requested rate.
	Behind bool `json:"below_target_rate,omitempty"`
	// Verified counts the results that were compared with the reference evaluator.
	Verified int      `json:"verified"`
	Rounds   []Result `json:"rounds"`
	// Parts holds a series for each operation of a mixed load.
	Parts []Series `json:"parts,omitempty"`

	// Costs sums up the checks of each permission over all rounds. It is set only for queries about
	// a user's own data.
	Costs []Cost `json:"permissions,omitempty"`
}

// Summarize combines rounds of the same load into a Series. There must be at least one round.
func Summarize(rounds []Result) Series {
	s := Series{Rounds: rounds}
	s.summarize()
	return s
}

// Errors returns the number of rejected requests, failed attempts and invalid checks.
func (s *Series) Errors() int64 { return s.Overloaded + s.Failed + s.Invalid }

// Requests returns the number of requests that received a response, over all rounds.
func (s *Series) Requests() (n int64) {
	for i := range s.Rounds {
		n += s.Rounds[i].Requests
	}
	return n
}

// Quantile returns a latency quantile over all requests, in microseconds. share is between 0 and 1. Quantile
// does not work on a Series decoded from JSON, which lacks the histograms.
func (s *Series) Quantile(share float64) float64 {
	times, _ := s.histograms()
	return float64(times.ValueAtQuantile(100 * share))
}

// histograms merges the latencies of all rounds, and their times to a list's first result.
func (s *Series) histograms() (times, first *hdrhistogram.Histogram) {
	times, first = newTimes(), newTimes()
	for _, r := range s.Rounds {
		if r.times != nil {
			times.Merge(r.times)
		}
		if r.firstTimes != nil {
			first.Merge(r.firstTimes)
		}
	}
	return times, first
}

// Measure runs load with each of ops and returns one Series per operation. After a short warm-up, each round
// runs every operation once, and every other round reverses their order. Finally, Measure compares the
// sampled results with the reference evaluator. If any differ, the error wraps a *WrongResultError.
//
// If a run stops early, Measure returns its error together with the series that were measured until then.
func Measure(ctx context.Context, load Load, ops []Op, rounds int) ([]Series, error) {
	if err := warmUp(ctx, load, ops); err != nil {
		return nil, err
	}
	load.Verify = (load.Verify + rounds - 1) / rounds
	results, failure := runRounds(ctx, load, ops, rounds)
	var series []Series
	for _, op := range ops {
		if len(results[op]) > 0 {
			series = append(series, Summarize(results[op]))
		}
	}
	for i := range series {
		series[i].compare(series)
		if err := series[i].verify(load.Queries.population); err != nil {
			return nil, err
		}
	}
	return series, failure
}

// warmUp makes a short run of each operation.
func warmUp(ctx context.Context, load Load, ops []Op) error {
	load.Verify = 0
	load.Fault = nil
	load.OnProgress = nil
	load.OnResult = nil
	load.Duration = min(load.Duration, time.Second)
	load.Requests /= 4
	if load.Duration <= 0 {
		load.Requests = max(1, load.Requests)
	}
	if load.Rate > 0 && load.arrivals() == 0 {
		return nil
	}
	_, err := runRounds(ctx, load, ops, 1)
	return err
}

// runRounds returns the results of each operation. After an error, it returns the results so far.
func runRounds(ctx context.Context, load Load, ops []Op, rounds int) (map[Op][]Result, error) {
	results := make(map[Op][]Result, len(ops))
	order := slices.Clone(ops)
	for range rounds {
		for _, load.Op = range order {
			r, err := load.Run(ctx)
			if err == nil || !r.isEmpty() {
				results[load.Op] = append(results[load.Op], r)
			}
			if err != nil {
				return results, err
			}
		}
		slices.Reverse(order)
	}
	return results, nil
}

// verify compares the sampled results of all rounds with the reference evaluator, and then discards them. For
// a run on a user's own data, p is nil and verify does nothing.
func (s *Series) verify(p *Population) error {
	if p == nil {
		return nil
	}
	var observations []Observation
	for i := range s.Rounds {
		observations = append(observations, s.Rounds[i].observations...)
		s.Rounds[i].observations = nil
	}
	s.Verified = len(observations)
	if err := p.Verify(observations); err != nil {
		return fmt.Errorf("verify the answers to %s: %w", s.Op, err)
	}
	return nil
}

// values applies the function figure to each round and returns the results. It skips a partial round, which
// may be very short, unless that is the only one.
func (s *Series) values(figure func(*Result) float64) (values []float64) {
	for i := range s.Rounds {
		if i == 0 || !s.Rounds[i].Partial {
			values = append(values, figure(&s.Rounds[i]))
		}
	}
	return values
}

// summarize computes the figures of s from its rounds.
func (s *Series) summarize() {
	medianOf := func(f func(*Result) float64) float64 { return median(s.values(f)) }
	s.Op = s.Rounds[0].Op
	s.Callers = s.Rounds[0].Callers
	s.Costs = sumCosts(s.Rounds)
	s.PerSecond = medianOf(func(r *Result) float64 { return r.PerSecond })
	s.ItemsPerSecond = medianOf(func(r *Result) float64 { return r.ItemsPerSecond })

	times, first := s.histograms()
	all := latencyOf(times)
	s.P50 = float64(all.P50)
	s.P90 = float64(all.P90)
	s.P99 = float64(all.P99)
	s.P999 = float64(all.P999)
	s.Max = float64(all.Max)
	s.FirstP50 = float64(first.ValueAtQuantile(50))
	s.FirstP99 = float64(first.ValueAtQuantile(99))

	s.AllowedShare = medianOf(func(r *Result) float64 { return r.AllowedShare })
	s.GeneratorCores = medianOf(func(r *Result) float64 { return r.GeneratorCores })
	s.MachineBusy = medianOf(func(r *Result) float64 { return r.MachineBusy })
	for i := range s.Rounds {
		r := &s.Rounds[i]
		s.Overloaded += r.Overloaded
		s.Failed += r.Failed
		s.Invalid += r.Invalid
		s.Unsent += r.Unsent
		s.Behind = s.Behind || r.Behind
	}

	for i := range s.Rounds[0].parts {
		part := Series{}
		for _, r := range s.Rounds {
			part.Rounds = append(part.Rounds, r.parts[i])
		}
		part.summarize()
		s.Parts = append(s.Parts, part)
	}
}

// compare computes the ratios between s and its baseline, which is normally the series for s.Op.Against(). If
// that series was not measured, the first series is the baseline. In that case, echoes and the first series
// itself get no ratios.
func (s *Series) compare(all []Series) {
	against := slices.IndexFunc(all, func(o Series) bool { return o.Rounds[0].Op == s.Op.Against() })
	if against < 0 {
		if s.Op.IsEcho() || all[0].Rounds[0].Op == s.Op {
			return
		}
		against = 0
	}
	base := &all[against]
	s.Against = base.Op
	itemRate := func(r *Result) float64 { return r.ItemsPerSecond }
	rates, baseRates := s.values(itemRate), base.values(itemRate)
	ratios := make([]float64, min(len(rates), len(baseRates)))
	for i := range ratios {
		ratios[i] = rates[i] / max(baseRates[i], 1)
	}
	s.Ratio = median(ratios)
	s.P99Ratio = s.P99 / max(base.P99, 1)
}

func median(values []float64) float64 {
	slices.Sort(values)
	n := len(values)
	switch {
	case n == 0:
		return 0
	case n%2 == 1:
		return values[n/2]
	}
	return (values[n/2-1] + values[n/2]) / 2
}
