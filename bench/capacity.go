package bench

import (
	"context"
	"fmt"
	"math"
	"runtime"
	"time"
)

// A Bound says when a rate holds.
type Bound struct {
	P99       time.Duration `json:"p99_ns"`
	MaxErrors float64       `json:"max_errors"` // share of the requests that may be refused or fail
}

// Capacity is the result of a search for the highest rate within a Bound.
type Capacity struct {
	Bound
	Rate  float64 `json:"rate"`                      // requests per second; 0 = no rate held
	Limit string  `json:"generator_limit,omitempty"` // why the load generator was the limit, "" = it was not
	Steps []Step  `json:"steps"`                     // in the order of the runs
	Best  Series  `json:"-"`                         // the run at Rate, else the last one
}

// A Step is one run of a search.
type Step struct {
	Result
	Exceeded string `json:"exceeded,omitempty"` // "latency", "errors" or "rate"; "" = the rate held
}

// Parameters of the search.
const (
	firstRate   = 500
	MaxRate     = 1e7  // of any load
	minArrivals = 20   // a run with fewer requests says nothing
	resolution  = 1.05 // the search ends when the rates that held and failed are this close
)

// exceeded returns what r exceeds, "" = nothing.
func (b Bound) exceeded(r *Result) string {
	errors := float64(r.Refused + r.Failed)
	switch {
	case errors > b.MaxErrors*(errors+float64(r.Requests)):
		return "errors"
	case r.P99 > b.P99.Microseconds():
		return "latency"
	case r.Unsent*100 > r.Requests:
		return "rate"
	}
	return ""
}

// FindCapacity doubles the rate of load, from load.Rate or a default, until it exceeds the bound, and
// then bisects. A rate has to fail twice, so that a single stall does not end the search. The result
// has to hold twice, because a server may allow a burst that lasts for one run.
func FindCapacity(ctx context.Context, load Load, bound Bound) (*Capacity, error) {
	c := &Capacity{Bound: bound}
	minRate := minArrivals / load.Duration.Seconds()
	if load.Rate == 0 {
		load.Rate = max(firstRate, math.Ceil(minRate))
	}
	load.Retry, load.lateAfter = true, bound.P99/2
	if err := warmUp(ctx, load, []Op{load.Op}); err != nil {
		return nil, err
	}
	var s rateSearch
	for ok := true; ok; load.Rate, ok = s.next(minRate) {
		step, err := c.run(ctx, load)
		if err == nil && step.Exceeded != "" {
			step, err = c.run(ctx, load)
		}
		if err != nil {
			return nil, err
		}
		s.add(step)
	}
	best := s.failed
	if len(s.held) > 0 {
		best = s.held[len(s.held)-1]
		c.Rate = best.Offered
	}
	c.Best = Summarize([]Result{best.Result})
	if err := c.Best.verify(load.Questions.population); err != nil {
		return nil, err
	}
	return c, c.findLimit(ctx, load, &s.failed)
}

// A rateSearch chooses the rates of FindCapacity.
type rateSearch struct {
	held        []Step // by ascending rate, all below that of failed
	failed      Step   // at the lowest rate; zero = none has failed
	isConfirmed bool   // the last of held has held twice
}

func (s *rateSearch) add(step Step) {
	isRepeated := len(s.held) > 0 && s.held[len(s.held)-1].Offered == step.Offered
	if isRepeated {
		s.held = s.held[:len(s.held)-1]
	}
	if step.Exceeded != "" {
		s.failed = step
		return
	}
	s.held, s.isConfirmed = append(s.held, step), isRepeated
}

// next returns the rate of the next run. ok is false at the end of the search.
func (s *rateSearch) next(minRate float64) (rate float64, ok bool) {
	high := s.failed.Offered
	if len(s.held) == 0 {
		return high / 2, high/2 >= minRate
	}
	switch low := s.held[len(s.held)-1].Offered; {
	case high == 0:
		return 2 * low, 2*low <= MaxRate
	case high > low*resolution:
		return math.Sqrt(low * high), true
	default:
		return low, !s.isConfirmed
	}
}

func (c *Capacity) run(ctx context.Context, load Load) (Step, error) {
	r, err := load.Run(ctx)
	step := Step{r, c.exceeded(&r)}
	c.Steps = append(c.Steps, step)
	return step, err
}

// findLimit sets c.Limit if the run failed because of the load generator.
func (c *Capacity) findLimit(ctx context.Context, load Load, failed *Step) error {
	switch busy := failed.GeneratorCores / float64(runtime.GOMAXPROCS(0)); {
	case failed.Offered == 0:
		c.Limit = "it cannot send at a higher rate"
	case failed.Exceeded == "errors":
	case busy > 0.8:
		c.Limit = fmt.Sprintf("it used %.0f %% of its processors; run it on a larger machine, or on several", 100*busy)
	case failed.late*100 > failed.Requests+failed.Unsent:
		c.Limit = "it started more than 1 % of the requests late by half of the bound; give it a machine of its own"
	case c.Rate > 0:
		// A saturated server also keeps all callers busy. Only a run with more of them shows which it is.
		load.Callers, load.Rate = 4*load.Callers, 1.25*c.Rate
		step, err := c.run(ctx, load)
		if err == nil && step.Exceeded == "" {
			c.Limit = fmt.Sprintf("%d callers reached %.0f/s; use more callers", load.Callers, load.Rate)
		}
		return err
	}
	return nil
}
