package bench

import (
	"context"
	"sync/atomic"
	"time"
)

// A schedule determines when requests are due and when a run ends. All callers share it.
//
// Without a rate, the schedule is a closed loop, in which a request is due as soon as its caller is free.
// With a rate, it is an open loop, in which request i is due i/rate after the start even if no caller is
// free. A stall of the server then adds to the latency of every request that is due during the stall, which
// avoids coordinated omission.
type schedule struct {
	// load is a copy, because the schedule's goroutines may briefly outlive the run.
	load  Load
	start time.Time
	// end is closed when Load.Duration has passed.
	end chan struct{}
	// remaining counts the requests that a closed loop may still start, if Load.Requests is set.
	remaining atomic.Int64

	// The fields below are used only by an open loop.

	// due delivers the due times, in nanoseconds after start. It is closed after the last one.
	due chan int64
	// started counts the requests that callers have started.
	started atomic.Int64
	// lag is the delay between the most recent request's due time and its start, in nanoseconds.
	lag atomic.Int64
	// late counts the requests that were queued too late. See Load.lateAfter.
	late atomic.Int64
}

// newSleep and usedCPU rely on the kernel's clocks. They are variables so that tests that run in
// virtual time can replace them.
var newSleep, usedCPU = preciseSleep, processCPU

// dueQueueSize is the capacity of schedule.due. A request that has to wait for space in the channel keeps its
// original due time.
const dueQueueSize = 1 << 12

// begin starts the clock and returns the schedule of a run. Its timer and goroutine end with ctx.
func (l *Load) begin(ctx context.Context) *schedule {
	s := &schedule{load: *l, start: time.Now(), end: make(chan struct{})}
	s.remaining.Store(l.Requests)
	if l.Duration > 0 {
		timer := time.AfterFunc(l.Duration, func() { close(s.end) })
		context.AfterFunc(ctx, func() { timer.Stop() })
	}
	if l.Rate > 0 {
		s.due = make(chan int64, dueQueueSize)
		go s.feed(ctx, l.arrivals())
	}
	return s
}

// arrivals returns the number of requests in an open loop.
func (l *Load) arrivals() int64 {
	n := int64(l.Rate * l.Duration.Seconds())
	if l.Duration <= 0 || (l.Requests > 0 && l.Requests < n) {
		n = l.Requests
	}
	return n
}

// dueTime returns the due time of the i-th request, in nanoseconds after the start.
func (l *Load) dueTime(i int64) int64 { return int64(float64(i) / l.Rate * 1e9) }

// feed releases n requests on schedule by sending their due times to s.due. It stops early if the run ends.
func (s *schedule) feed(ctx context.Context, n int64) {
	defer close(s.due)
	sleep := newSleep()
	wasFull := false
	for i := range n {
		dueNanos := s.load.dueTime(i)
		for ctx.Err() == nil && !s.isDone() {
			wait := time.Duration(dueNanos) - time.Since(s.start)
			if wait <= 0 {
				break
			}
			sleep(wait)
		}
		// s.late measures only this goroutine's own delays. Once the queue has filled up, busy callers delay
		// it too, so stop counting.
		wasFull = wasFull || len(s.due) == cap(s.due)
		if !wasFull && time.Since(s.start)-time.Duration(dueNanos) > s.load.lateAfter {
			s.late.Add(1)
		}
		select {
		case s.due <- dueNanos:
		case <-s.end:
			return
		case <-ctx.Done():
			return
		}
	}
}

// next waits until a request is due and returns that time. It returns false at the
// end of the run.
func (s *schedule) next(ctx context.Context) (time.Time, bool) {
	if s.due == nil {
		if s.isDone() || ctx.Err() != nil || (s.load.Requests > 0 && s.remaining.Add(-1) < 0) {
			return time.Time{}, false
		}
		return time.Now(), true
	}
	select {
	case dueNanos, ok := <-s.due:
		if !ok || s.isDone() {
			return time.Time{}, false
		}
		s.started.Add(1)
		s.lag.Store(int64(time.Since(s.start)) - dueNanos)
		return s.start.Add(time.Duration(dueNanos)), true
	case <-ctx.Done():
		return time.Time{}, false
	}
}

func (s *schedule) isDone() bool {
	select {
	case <-s.end:
		return true
	default:
		return false
	}
}

// unsent returns the number of requests that were due but never started. It records the time that they waited
// in parts, which has an element for each operation of the mix. took is the length of the run.
func (s *schedule) unsent(parts []*stats, took time.Duration) (n int64) {
	if s.due == nil {
		return 0
	}
	mix := s.load.mix()
	random := newRandom(1)
	for i := s.started.Load(); i < s.load.arrivals() && s.load.dueTime(i) <= int64(took); i++ {
		parts[mix.draw(random, mix.total())].recordUnanswered(took - time.Duration(s.load.dueTime(i)))
		n++
	}
	return n
}

// behind reports whether the run fell short of the requested rate. That is the case if:
//
//   - more than 1 % of the requests were never sent, or
//   - the last request was late by more than 1 % of the run's length.
//
// A single unsent request is tolerated, because the run may end just before it is sent.
func (s *schedule) behind(unsent int64) bool {
	const onePercentDivisor = 100
	return unsent > max(1, s.load.arrivals()/onePercentDivisor) || s.lag.Load() > s.load.dueTime(s.load.arrivals())/onePercentDivisor
}
