package bench

import (
	"math/rand/v2"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
	"google.golang.org/grpc/codes"

	"github.com/pemba-authz/pemba/client/failover"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// maxLatency is the largest latency that a histogram can hold. Longer latencies are clamped to it.
const maxLatency = time.Minute

// newTimes returns a histogram of latencies in microseconds, with three significant digits.
func newTimes() *hdrhistogram.Histogram {
	return hdrhistogram.New(1, maxLatency.Microseconds(), 3)
}

func record(h *hdrhistogram.Histogram, d time.Duration) {
	_ = h.RecordValue(min(d, maxLatency).Microseconds())
}

// stats holds the statistics of one caller for one operation. It needs no lock, because only that
// caller uses it during a run.
type stats struct {
	op Op
	// times records the latency of each request, from its due time until its response is complete.
	times *hdrhistogram.Histogram
	// first records the time until the first result of a list. It is nil for other operations.
	first *hdrhistogram.Histogram

	requests   int64 // requests that received a response
	items      int64 // checks, list results or written tuples
	decided    int64 // checks, not including echoes
	allowed    int64 // checks that were allowed
	overloaded int64 // requests rejected because of overload
	failed     int64 // attempts that were retried on another connection
	invalid    int64 // checks that failed with a tolerated error
	sample     sample

	// latency is the latency of the most recent response.
	latency time.Duration
	// timeline is shared by all callers. It is nil in merged statistics.
	timeline *timeline
	// costs is shared by all callers. It is nil unless the queries are about a user's own data.
	costs costs
}

func newStats(op Op, sample sample) *stats {
	st := &stats{op: op, times: newTimes(), sample: sample}
	if op == ListObjects || op == ListSubjects {
		st.first = newTimes()
	}
	return st
}

// recordResponse records that a request with n items has just completed. Latency is measured from the
// request's due time.
func (st *stats) recordResponse(due time.Time, n int) {
	st.latency = time.Since(due)
	record(st.times, st.latency)
	st.timeline.record(due, st.latency)
	st.requests++
	st.items += int64(n)
}

// recordUnanswered records the latency of a request that was still waiting when the run ended. Omitting it
// would make a stalled server look faster.
func (st *stats) recordUnanswered(waited time.Duration) {
	record(st.times, waited)
	if st.first != nil {
		record(st.first, waited)
	}
}

// countError increments counter, which is one of the error counts of st.
func (st *stats) countError(counter *int64) {
	*counter++
	st.timeline.progress.errors.Add(1)
}

// countDecision counts the decision of one check. Echoes decide nothing and are not counted.
func (st *stats) countDecision(d pb.Decision) {
	if st.op.IsEcho() {
		return
	}
	st.decided++
	if d == pb.Decision_DECISION_ALLOWED {
		st.allowed++
	}
}

// recordCheck records the decision for one query in the most recent response.
func (st *stats) recordCheck(q *Query, d pb.Decision, work *pb.Cost) {
	st.countDecision(d)
	if st.costs != nil && !st.op.IsEcho() {
		st.costs.record(q, st.latency, d, q.detail.recordWork(work), "")
	}
}

// tolerates reports whether the run can continue after a check fails with this code. Recorded traffic may
// contain invalid queries, which are only counted. Generated queries must never fail.
func (st *stats) tolerates(code codes.Code) bool {
	return st.costs != nil && (code == codes.InvalidArgument || code == codes.FailedPrecondition)
}

// recordRejection records that one query in the most recent response failed with a tolerated error.
func (st *stats) recordRejection(q *Query, message string) {
	st.countError(&st.invalid)
	st.countDecision(pb.Decision_DECISION_UNSPECIFIED)
	st.costs.record(q, st.latency, pb.Decision_DECISION_UNSPECIFIED, false, message)
}

// handleCheckError handles the error of a single check. If the error is tolerated, it records the check as
// invalid and returns nil. It returns any other error unchanged.
func (st *stats) handleCheckError(q *Query, due time.Time, err error) error {
	s := failover.Status(err)
	if !st.tolerates(s.Code()) {
		return err
	}
	st.recordResponse(due, 1)
	st.recordRejection(q, s.Message())
	return nil
}

// merge adds o to st.
func (st *stats) merge(o *stats) {
	st.times.Merge(o.times)
	if o.first != nil && st.first != nil {
		st.first.Merge(o.first)
	}
	st.requests += o.requests
	st.items += o.items
	st.decided += o.decided
	st.allowed += o.allowed
	st.overloaded += o.overloaded
	st.failed += o.failed
	st.invalid += o.invalid
	st.sample.groups = append(st.sample.groups, o.sample.groups...)
}

// An Observation is a query together with the decision that the server returned for it.
type Observation struct {
	Query
	Op       Op // the operation that was used
	Decision pb.Decision
}

// A sample holds some of a run's decisions for later verification. It uses reservoir sampling, so every
// request has the same chance of being included. The observations from one request form a group.
type sample struct {
	groups    [][]Observation
	maxGroups int // maximum number of groups
	size      int // observations per group
	offered   int64
	random    *rand.Rand
}

// newSample returns a sample that holds about n observations. A sampled list request contributes several
// observations.
func newSample(op Op, n int, random *rand.Rand) sample {
	s := sample{maxGroups: n, size: 1, random: random}
	if op.IsEcho() || op == Write {
		s.maxGroups = 0
	}
	if op == ListObjects || op == ListSubjects {
		// Spread the observations over about eight lists, but watch at most 64 IDs in each.
		s.size = min(max(1, n/8), 64)
		s.maxGroups = (n + s.size - 1) / s.size
	}
	return s
}

// offer decides whether to sample the next request. It returns the index in s.groups at which to store the
// request's observations, or -1 if the request is not sampled.
func (s *sample) offer() int {
	s.offered++
	if len(s.groups) < s.maxGroups {
		s.groups = append(s.groups, nil)
		return len(s.groups) - 1
	}
	if s.maxGroups == 0 {
		return -1
	}
	if i := s.random.Int64N(s.offered); i < int64(s.maxGroups) {
		return int(i)
	}
	return -1
}

// keep is a shorthand for requests with a single observation. It stores the observation if s.offer selects
// the request.
func (s *sample) keep(a Observation) {
	if i := s.offer(); i >= 0 {
		s.groups[i] = append(s.groups[i][:0], a)
	}
}

func (s *sample) observations() []Observation {
	var all []Observation
	for _, g := range s.groups {
		all = append(all, g...)
	}
	return all
}
