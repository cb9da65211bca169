package bench

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// Cost describes the checks of one permission. A check in a batch has the latency of the batch.
type Cost struct {
	Permission string `json:"permission"` // "type#permission"
	Checks     int64  `json:"checks"`
	Allowed    int64  `json:"allowed"`
	Cached     int64  `json:"cached"` // answered from the server's cache
	Errors     int64  `json:"errors,omitempty"`
	Error      string `json:"error,omitempty"` // an example
	Latency

	// Of the questions, without the cache. Report.AddTraffic sets them.
	MeanReads float64 `json:"mean_reads"`
	MaxReads  int64   `json:"max_reads"`
}

// costs collects the Cost of each permission of traffic in one run. All callers share it.
type costs []struct {
	mu sync.Mutex // guards the rest
	Cost
	times *hdrhistogram.Histogram // nil = no checks
}

func newCosts(t *traffic) costs {
	if t == nil {
		return nil
	}
	all := make(costs, len(t.permissions))
	for i, name := range t.permissions {
		all[i].Permission = name
	}
	return all
}

// newCoarseTimes is like newTimes, with a tenth of the precision and of the memory.
func newCoarseTimes() *hdrhistogram.Histogram {
	return hdrhistogram.New(1, maxLatency.Microseconds(), 2)
}

// record adds a check. failure is the message of its error, "" = none.
func (all costs) record(q *Question, latency time.Duration, d pb.Decision, isCached bool, failure string) {
	c := &all[q.detail.permission]
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.times == nil {
		c.times = newCoarseTimes()
	}
	record(c.times, latency)
	c.Checks++
	if isCached {
		c.Cached++
	}
	if d == pb.Decision_DECISION_ALLOWED {
		c.Allowed++
	}
	if failure != "" {
		if c.Errors++; c.Error == "" {
			c.Error = q.String() + ": " + failure
		}
	}
}

// sumCosts returns the costs of several runs, the most frequent permission first.
func sumCosts(rounds []Result) (all []Cost) {
	for i := range rounds[0].costs {
		sum, times := Cost{Permission: rounds[0].costs[i].Permission}, newCoarseTimes()
		for _, r := range rounds {
			if c := &r.costs[i]; c.times != nil {
				times.Merge(c.times)
				sum.Checks, sum.Allowed, sum.Cached = sum.Checks+c.Checks, sum.Allowed+c.Allowed, sum.Cached+c.Cached
				sum.Errors, sum.Error = sum.Errors+c.Errors, cmp.Or(sum.Error, c.Error)
			}
		}
		if sum.Checks > 0 {
			sum.Latency = latencyOf(times)
			all = append(all, sum)
		}
	}
	slices.SortStableFunc(all, func(a, b Cost) int { return cmp.Compare(b.Checks, a.Checks) })
	return all
}
