package bench

import (
	"math/rand/v2"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
	"google.golang.org/grpc/codes"

	"github.com/pemba-authz/pemba/internal/failover"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

const maxLatency = time.Minute

func newTimes() *hdrhistogram.Histogram {
	return hdrhistogram.New(1, maxLatency.Microseconds(), 3)
}

func record(h *hdrhistogram.Histogram, d time.Duration) {
	_ = h.RecordValue(min(d, maxLatency).Microseconds())
}

// stats holds the statistics of one caller for one operation. During a run only its
// caller uses it.
type stats struct {
	op       Op
	times    *hdrhistogram.Histogram // from the due time of a request to the end of its answer
	first    *hdrhistogram.Histogram // lists only: time to the first result
	requests int64                   // answered requests
	items    int64                   // checks, results or tuples
	decided  int64
	allowed  int64
	refused  int64 // refused for lack of capacity
	failed   int64 // attempts that were repeated on another connection
	sample   sample

	latency  time.Duration // of the last answer
	timeline *timeline     // shared; nil = none
	costs    costs         // shared; nil = the questions are not traffic
}

func newStats(op Op, sample sample) *stats {
	t := &stats{op: op, times: newTimes(), sample: sample}
	if op == ListObjects || op == ListSubjects {
		t.first = newTimes()
	}
	return t
}

// answered records a request with n items that was due at due.
func (t *stats) answered(due time.Time, n int) {
	t.latency = time.Since(due)
	record(t.times, t.latency)
	t.timeline.record(due, t.latency)
	t.requests++
	t.items += int64(n)
}

func (t *stats) decision(d pb.Decision) {
	if t.op.IsEcho() {
		return
	}
	t.decided++
	if d == pb.Decision_DECISION_ALLOWED {
		t.allowed++
	}
}

// checked records the decision of a question of the last answer.
func (t *stats) checked(q *Question, d pb.Decision, work *pb.Work) {
	t.decision(d)
	if t.costs != nil && !t.op.IsEcho() {
		t.costs.record(q, t.latency, d, q.detail.recordWork(work), "")
	}
}

// tolerates reports whether an error is an answer. Real traffic has questions that fail.
func (t *stats) tolerates(code codes.Code) bool {
	return t.costs != nil && (code == codes.InvalidArgument || code == codes.FailedPrecondition)
}

// rejected records a question of the last answer whose error t tolerates.
func (t *stats) rejected(q *Question, message string) {
	t.decision(pb.Decision_DECISION_UNSPECIFIED)
	t.costs.record(q, t.latency, pb.Decision_DECISION_UNSPECIFIED, false, message)
}

// checkFailed records the error of a single check as its answer if t tolerates it, else returns it.
func (t *stats) checkFailed(q *Question, due time.Time, err error) error {
	s := failover.Status(err)
	if !t.tolerates(s.Code()) {
		return err
	}
	t.answered(due, 1)
	t.rejected(q, s.Message())
	return nil
}

// merge adds o to t.
func (t *stats) merge(o *stats) {
	t.times.Merge(o.times)
	if o.first != nil && t.first != nil {
		t.first.Merge(o.first)
	}
	t.requests, t.items = t.requests+o.requests, t.items+o.items
	t.decided, t.allowed = t.decided+o.decided, t.allowed+o.allowed
	t.refused, t.failed = t.refused+o.refused, t.failed+o.failed
	t.sample.groups = append(t.sample.groups, o.sample.groups...)
}

// Answered is a question with the server's decision.
type Answered struct {
	Question
	Op       Op // the operation that was used
	Decision pb.Decision
}

// sample is a random sample of the answers of a run. Every request has the same
// probability. A request contributes one group of answers.
type sample struct {
	groups    [][]Answered
	maxGroups int // maximum number of groups
	size      int // answers per group
	offered   int64
	random    *rand.Rand
}

// newSample returns a sample of up to n answers. Lists contribute several answers
// each.
func newSample(op Op, n int, random *rand.Rand) sample {
	s := sample{maxGroups: n, size: 1, random: random}
	if op.IsEcho() || op == Write {
		s.maxGroups = 0
	}
	if op == ListObjects || op == ListSubjects {
		s.size = min(max(1, n/8), 64)
		s.maxGroups = (n + s.size - 1) / s.size
	}
	return s
}

// offer returns the index in s.groups for the next request's answers, -1 = not
// sampled.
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

// keep is like offer, for a request with one answer.
func (s *sample) keep(a Answered) {
	if i := s.offer(); i >= 0 {
		s.groups[i] = append(s.groups[i][:0], a)
	}
}

func (s *sample) answers() []Answered {
	var all []Answered
	for _, g := range s.groups {
		all = append(all, g...)
	}
	return all
}
