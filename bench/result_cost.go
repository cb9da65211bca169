package bench

import (
	"cmp"
	"slices"
	"sync"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// Cost summarizes the checks of one permission. For a batched check, the latency is that of the whole batch.
type Cost struct {
	Permission string `json:"permission"` // "type#permission"
	Checks     int64  `json:"checks"`
	Allowed    int64  `json:"allowed"`
	// Cached counts the checks that the server served from its cache.
	Cached int64 `json:"cached"`
	Errors int64 `json:"errors,omitempty"`
	// Error is an example of a failed check. It contains the query and the error message.
	Error string `json:"error_message,omitempty"`
	Latency

	// MeanReads and MaxReads are the mean and the maximum number of tuple lookups that a check needs without
	// the cache. Report.AddTraffic sets them.
	MeanReads float64 `json:"mean_reads"`
	MaxReads  int64   `json:"max_reads"`
}

// costs collects a Cost for each permission during one run. It is used only when benchmarking a user's own
// data, and is shared by all callers.
type costs []struct {
	mu sync.Mutex // guards the fields below
	Cost
	times *hdrhistogram.Histogram // nil until the first check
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

// newCoarseTimes returns a latency histogram with two significant digits instead of three. This cuts its
// memory use to a tenth, which matters when there are thousands of permissions.
func newCoarseTimes() *hdrhistogram.Histogram {
	return hdrhistogram.New(1, maxLatency.Microseconds(), 2)
}

// record adds a check. failure is its error message, or empty if the check succeeded.
func (all costs) record(q *Query, latency time.Duration, d pb.Decision, isCached bool, failure string) {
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
		c.Errors++
		if c.Error == "" {
			c.Error = q.String() + ": " + failure
		}
	}
}

// sumCosts adds up the costs of several runs. The result is sorted by number of checks, highest first.
func sumCosts(rounds []Result) (all []Cost) {
	for i := range rounds[0].costs {
		sum := Cost{Permission: rounds[0].costs[i].Permission}
		times := newCoarseTimes()
		for _, r := range rounds {
			if c := &r.costs[i]; c.times != nil {
				times.Merge(c.times)
				sum.Checks += c.Checks
				sum.Allowed += c.Allowed
				sum.Cached += c.Cached
				sum.Errors += c.Errors
				sum.Error = cmp.Or(sum.Error, c.Error)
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
