package bench

import (
	"context"
	"fmt"
	"math"
	"runtime"
	"time"
)

// A Bound sets the limits on latency and errors that a server must meet. A request rate "holds" if a
// run at this rate stays within the bound.
type Bound struct {
	P99 time.Duration `json:"p99_ns"`
	// MaxErrors is the share of requests that may be rejected or fail, from 0 to 1.
	MaxErrors float64 `json:"max_error_ratio"`
}

// Capacity is the result of a search for the highest request rate at which a server stays within a Bound.
type Capacity struct {
	Bound
	// Rate is the highest rate that stayed within the bound, in requests per second. It is zero if no rate
	// did.
	Rate float64 `json:"rate"`
	// FailedRate is the lowest rate at which two runs missed the bound. Exceeded says which limit was
	// exceeded at that rate. Both fields are zero if no rate failed.
	FailedRate float64 `json:"failed_rate,omitempty"`
	Exceeded   Excess  `json:"exceeded,omitempty"`
	// Limit is set if the bottleneck was the load generator rather than the server. It describes the
	// bottleneck.
	Limit string `json:"generator_bottleneck,omitempty"`
	// Steps lists all runs of the search in order.
	Steps []Step `json:"steps"`
	// Best is the run at Rate. If no rate stayed within the bound, it is the last run.
	Best Series `json:"-"`
}

// A Step is one run of a search.
type Step struct {
	Result
	// Exceeded is empty if the run stayed within the bound.
	Exceeded Excess `json:"exceeded,omitempty"`
}

// An Excess identifies the limit of a Bound that a run exceeded.
type Excess string

// These are the ways to miss a bound.
const (
	ExcessLatency Excess = "latency"
	ExcessErrors  Excess = "errors"
	// ExcessRate means that more than 1 % of the requests were never sent.
	ExcessRate Excess = "rate"
)

const (
	// firstRate is the default rate at which the search starts, in requests per second.
	firstRate = 500
	// MaxRate is the highest rate that any load may have, in requests per second.
	MaxRate = 1e7
	// minArrivals is the smallest number of requests that makes a run meaningful.
	minArrivals = 20
	// resolution is the precision of the search. The search ends once the lowest failing rate is within this
	// factor of the highest passing rate.
	resolution = 1.05
)

// exceeded returns the value of Step.Exceeded for a run with the result r.
func (b Bound) exceeded(r *Result) Excess {
	errors := float64(r.Overloaded + r.Failed)
	switch {
	case errors > b.MaxErrors*(errors+float64(r.Requests)):
		return ExcessErrors
	case r.P99 > b.P99.Microseconds():
		return ExcessLatency
	case r.Unsent*100 > r.Requests:
		return ExcessRate
	}
	return ""
}

// FindCapacity searches for the highest request rate that the server can sustain within the given bound. It
// starts at load.Rate or a default, doubles the rate until a run misses the bound, and then bisects.
//
// A failed run is repeated, so that a single stall does not end the search. The run at the final rate is also
// repeated, because a server may tolerate a short burst that it cannot sustain.
//
// If a run stops early, FindCapacity returns its error together with the search so far, whose Rate is not
// confirmed. The Capacity is nil if nothing was measured.
func FindCapacity(ctx context.Context, load Load, bound Bound) (*Capacity, error) {
	capacity := &Capacity{Bound: bound}
	minRate := minArrivals / load.Duration.Seconds()
	if load.Rate == 0 {
		load.Rate = max(firstRate, math.Ceil(minRate))
	}
	load.Retry = len(load.Conns) > 0
	load.lateAfter = bound.P99 / 2
	if err := warmUp(ctx, load, []Op{load.Op}); err != nil {
		return nil, err
	}

	var s rateSearch
	var failure error
	for ok := true; ok; load.Rate, ok = s.next(minRate) {
		var step Step
		step, failure = capacity.run(ctx, load)
		if failure == nil && step.Exceeded != "" {
			step, failure = capacity.run(ctx, load)
		}
		if failure != nil {
			break
		}
		s.add(step)
	}
	if len(capacity.Steps) == 0 {
		return nil, failure
	}

	capacity.FailedRate = s.failed.Offered
	capacity.Exceeded = s.failed.Exceeded
	best := capacity.Steps[len(capacity.Steps)-1]
	if len(s.held) > 0 {
		best = s.held[len(s.held)-1]
		capacity.Rate = best.Offered
	}
	capacity.Best = Summarize([]Result{best.Result})

	if err := capacity.Best.verify(load.Queries.population); err != nil {
		return nil, err
	}
	if failure != nil {
		return capacity, failure
	}
	return capacity, capacity.findLimit(ctx, load, &s.failed)
}

// A rateSearch chooses the rates of FindCapacity.
type rateSearch struct {
	// held lists the passing runs in order of increasing rate. All of them have a lower rate than s.failed.
	held []Step
	// failed is the failed run with the lowest rate. It is the zero Step if no run has failed.
	failed Step
	// isConfirmed is true if the highest passing rate has passed a second run.
	isConfirmed bool
}

// add records the outcome of a run. A repeated run replaces the earlier run at the same rate.
func (s *rateSearch) add(step Step) {
	isRepeated := len(s.held) > 0 && s.held[len(s.held)-1].Offered == step.Offered
	if isRepeated {
		s.held = s.held[:len(s.held)-1]
	}
	if step.Exceeded != "" {
		s.failed = step
		return
	}
	s.held = append(s.held, step)
	s.isConfirmed = isRepeated
}

// next returns the rate of the next run. ok is false at the end of the search.
func (s *rateSearch) next(minRate float64) (rate float64, ok bool) {
	high := s.failed.Offered
	if len(s.held) == 0 {
		return high / 2, high/2 >= minRate
	}
	switch low := s.held[len(s.held)-1].Offered; {
	case high == 0:
		// No rate has failed yet, so keep doubling.
		return 2 * low, 2*low <= MaxRate
	case high > low*resolution:
		// Bisect at the geometric mean.
		return math.Sqrt(low * high), true
	default:
		// The search has converged. Run the same rate once more to confirm it.
		return low, !s.isConfirmed
	}
}

func (c *Capacity) run(ctx context.Context, load Load) (Step, error) {
	r, err := load.Run(ctx)
	step := Step{r, c.exceeded(&r)}
	if err == nil || !r.isEmpty() {
		c.Steps = append(c.Steps, step)
	}
	return step, err
}

// findLimit checks whether a run failed because the load generator was too slow. If so, it describes the
// bottleneck in c.Limit.
func (c *Capacity) findLimit(ctx context.Context, load Load, failed *Step) error {
	switch busy := failed.GeneratorCores / float64(runtime.GOMAXPROCS(0)); {
	case failed.Offered == 0:
		c.Limit = "it cannot send at a higher rate"
	case failed.Exceeded == ExcessErrors:
		// Rejected and failed requests are caused by the server, not by the load generator.
	case busy > 0.8:
		c.Limit = fmt.Sprintf("it used %.0f %% of its CPUs; run it on a larger machine, or on several", 100*busy)
	case failed.late*100 > failed.Requests+failed.Unsent:
		c.Limit = "it started more than 1 % of the requests late by half of the bound; give it a machine of its own"
	case c.Rate > 0:
		// All callers may have been busy because the server was saturated, or because there were too
		// few of them. Only a run with more callers can tell.
		load.Callers *= 4
		load.Rate = 1.25 * c.Rate
		step, err := c.run(ctx, load)
		if err == nil && step.Exceeded == "" {
			c.Limit = fmt.Sprintf("%d callers reached %.0f/s; use more callers", load.Callers, load.Rate)
		}
		return err
	}
	return nil
}
