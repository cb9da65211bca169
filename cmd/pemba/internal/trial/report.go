package trial

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/pemba-authz/pemba/bench"
)

// slowestPerSide is the number of slowest queries that a report lists for each server.
const slowestPerSide = 5

// A Report is the result of a trial. Its latencies are in microseconds.
type Report struct {
	Figures

	// Unsent counts the queries that had not been sent when the trial was stopped.
	Unsent int `json:"unsent"`

	// Seconds is the time spent sending the queries. It excludes the later steps that verify differences.
	Seconds float64 `json:"seconds"`

	// Permissions holds statistics for each combination of operation and permission, most frequent first.
	Permissions []Permission `json:"permissions"`

	// Slowest lists the peer's slowest queries, followed by pemba's slowest queries.
	Slowest     []Slow       `json:"slowest"`
	Differences []Difference `json:"differences"`
	Errors      []ErrorGroup `json:"errors"`

	// UnevenLists counts the list queries whose results differed harmlessly, for example because of
	// truncation. Both servers agreed when each differing entry was checked, and pemba's list was consistent
	// with those checks. These queries count as equal.
	UnevenLists int `json:"inconsistent_lists"`

	// OnlyPembaFailed counts the queries that succeeded on the peer but failed on pemba.
	OnlyPembaFailed int `json:"only_pemba_failed"`

	// Abort is nil unless a server has failed too often.
	Abort *Abort `json:"abort,omitempty"`
}

// Figures holds the statistics of a set of queries. Equal, Different, Changing, Failed and Unverified add up
// to Queries.
type Figures struct {
	Queries int `json:"queries"`

	// Equal counts the queries with the same result on both servers. It includes the lists in
	// Report.UnevenLists.
	Equal     int `json:"equal"`
	Different int `json:"different"`

	// Changing counts the queries whose results differed at first but did not stay the same on retry.
	Changing int `json:"unstable"`

	// Failed counts the queries for which a server returned an error or timed out.
	Failed int `json:"failed"`

	// Unverified counts the queries whose results differed, but could not be verified because the trial ended
	// or the retries failed.
	Unverified int `json:"unverified"`

	// Timed counts the queries that succeeded on both servers. The latencies in Peer and Pemba cover only
	// these queries.
	Timed int     `json:"timed"`
	Peer  Latency `json:"peer"`
	Pemba Latency `json:"pemba"`
}

// A Latency summarizes the response times of one server, in microseconds.
type Latency struct {
	Min int64 `json:"min_us"`
	P50 int64 `json:"p50_us"`
	P99 int64 `json:"p99_us"`
}

// A Permission holds the statistics for one combination of operation and permission.
type Permission struct {
	Op bench.Op `json:"operation"`

	// Name is TYPE#PERMISSION.
	Name string `json:"permission"`
	Figures
}

// A Slow describes one of the slowest queries, with its latency on both servers.
type Slow struct {
	Query string `json:"query"`
	Peer  Timing `json:"peer"`
	Pemba Timing `json:"pemba"`
}

// A Timing describes one request.
type Timing struct {
	Took int64 `json:"latency_us"`

	// Error is "timeout", or the code of another failure. It is empty if the request succeeded.
	Error string `json:"error,omitempty"`
}

// A Difference is a check on which the two servers disagree, or a check that contradicts one of pemba's
// lists.
type Difference struct {
	// Check is the check whose result differs. The next five fields hold its parts as text, for the JSON
	// report.
	Check      Query    `json:"-"`
	Query      string   `json:"query"`
	Tenant     string   `json:"tenant,omitempty"`
	Model      string   `json:"openfga_model_id,omitempty"`
	Context    string   `json:"context,omitempty"`
	Contextual []string `json:"contextual_tuples,omitempty"`

	// List is the list query that revealed the difference. It is empty if a check alone revealed it.
	List string `json:"list,omitempty"`

	Peer        Decision `json:"peer"`
	Pemba       Decision `json:"pemba"`
	Explanation string   `json:"explanation"`

	// Rejection is the peer's error message, if the peer rejected the check.
	Rejection string `json:"peer_error,omitempty"`

	// Contradiction is set if both servers agree on the check, but pemba's result for List contradicts it.
	Contradiction *Contradiction `json:"contradiction,omitempty"`
}

// A Contradiction describes a list from pemba that contradicts one or more checks. The enclosing Difference
// holds the first of those checks.
type Contradiction struct {
	// Listed is the decision that the list implies. It is Denied for an omitted entry.
	Listed Decision `json:"listed"`

	// Entries counts the checks that the list contradicts.
	Entries int `json:"entries"`

	// Advice tells the user which flag to raise. It is set only if pemba truncated the list at its result
	// limit.
	Advice string `json:"fix,omitempty"`
}

// MarshalText returns "peer" or "pemba".
func (s Side) MarshalText() ([]byte, error) { return []byte([...]string{"peer", "pemba"}[s]), nil }

func (res *result) outcome() outcome {
	highest := equal
	switch {
	case res.check != nil:
		return res.check.outcome
	case res.hasDroppedEntries:
		return unverified
	case !bothSucceeded(res.replies):
		highest = failed
	}
	for _, e := range res.entries {
		highest = max(highest, e.check.outcome)
	}
	if res.list != nil {
		highest = max(highest, res.list.outcome)
	}
	return highest
}

func (r *run) report(elapsed time.Duration) *Report {
	report := &Report{Seconds: elapsed.Seconds(), Errors: r.errors.groups}

	var all []*result
	groups := map[Permission][]*result{}
	for i := range r.results {
		res := &r.results[i]
		all = append(all, res)
		p := Permission{Op: res.query.Op, Name: res.query.Object.Type + "#" + res.query.Permission}
		groups[p] = append(groups[p], res)

		if len(res.entries) > 0 && res.outcome() == equal {
			report.UnevenLists++
		}
		if res.replies[Peer].failure == nil && res.replies[Pemba].failure != nil {
			report.OnlyPembaFailed++
		}
	}

	report.Figures = figuresOf(all)
	for p, results := range groups {
		p.Figures = figuresOf(results)
		report.Permissions = append(report.Permissions, p)
	}
	slices.SortFunc(report.Permissions, func(a, b Permission) int {
		return cmp.Or(cmp.Compare(b.Queries, a.Queries), cmp.Compare(a.Name, b.Name), cmp.Compare(a.Op, b.Op))
	})
	report.Slowest = slowestOf(all)

	for _, s := range r.suspects {
		if s.outcome == different {
			report.Differences = append(report.Differences, s.difference())
		}
	}
	for _, s := range r.lists {
		if s.outcome == different {
			report.Differences = append(report.Differences, s.difference())
		}
	}
	slices.SortStableFunc(report.Differences, func(a, b Difference) int { return cmp.Compare(a.Query, b.Query) })
	return report
}

func figuresOf(results []*result) Figures {
	var counts [different + 1]int
	var times [2][]time.Duration
	for _, res := range results {
		counts[res.outcome()]++
		if bothSucceeded(res.replies) {
			times[Peer] = append(times[Peer], res.replies[Peer].took)
			times[Pemba] = append(times[Pemba], res.replies[Pemba].took)
		}
	}
	return Figures{
		Queries:    len(results),
		Equal:      counts[equal],
		Different:  counts[different],
		Changing:   counts[changing],
		Failed:     counts[failed],
		Unverified: counts[unverified],
		Timed:      len(times[Peer]),
		Peer:       latencyOf(times[Peer]),
		Pemba:      latencyOf(times[Pemba]),
	}
}

// latencyOf sorts times in place, and returns their percentiles by the nearest-rank method.
func latencyOf(times []time.Duration) Latency {
	if len(times) == 0 {
		return Latency{}
	}
	slices.Sort(times)
	percentile := func(p float64) int64 { return times[int(math.Ceil(p*float64(len(times))/100))-1].Microseconds() }
	return Latency{Min: times[0].Microseconds(), P50: percentile(50), P99: percentile(99)}
}

// slowestOf returns the slowest queries of each server, without duplicates. It reorders results.
func slowestOf(results []*result) (slowest []Slow) {
	for _, side := range []Side{Peer, Pemba} {
		slices.SortFunc(results, func(a, b *result) int { return cmp.Compare(b.replies[side].took, a.replies[side].took) })
		limit := len(slowest) + slowestPerSide
		for _, res := range results {
			if len(slowest) == limit {
				break
			}
			text := res.query.String()
			if !slices.ContainsFunc(slowest, func(s Slow) bool { return s.Query == text }) {
				slowest = append(slowest, Slow{Query: text, Peer: res.replies[Peer].timing(), Pemba: res.replies[Pemba].timing()})
			}
		}
	}
	return slowest
}

func (r reply) timing() Timing {
	t := Timing{Took: r.took.Microseconds()}
	switch {
	case r.failure != nil && r.failure.Kind == TimedOut:
		t.Error = "timeout"
	case r.failure != nil:
		t.Error = r.failure.Code
	}
	return t
}

func (s *suspect) difference() Difference {
	d := Difference{
		Check:       s.check,
		Query:       s.check.String(),
		Tenant:      s.check.Tenant,
		Model:       s.check.Model,
		Context:     s.check.Context,
		Peer:        s.decisions[Peer],
		Pemba:       s.decisions[Pemba],
		Explanation: s.explanation,
		Rejection:   s.rejection,
	}
	for _, t := range s.check.Contextual {
		d.Contextual = append(d.Contextual, t.String())
	}
	if s.list != nil {
		d.List = s.list.String()
	}
	return d
}
