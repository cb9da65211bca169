package bench

import (
	"math/rand/v2"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"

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
	sample   sample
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
	record(t.times, time.Since(due))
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

// merge adds o to t.
func (t *stats) merge(o *stats) {
	t.times.Merge(o.times)
	if o.first != nil && t.first != nil {
		t.first.Merge(o.first)
	}
	t.requests, t.items = t.requests+o.requests, t.items+o.items
	t.decided, t.allowed = t.decided+o.decided, t.allowed+o.allowed
	t.refused += o.refused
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
