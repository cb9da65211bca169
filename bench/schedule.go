package bench

import (
	"context"
	"sync/atomic"
	"time"
)

// schedule determines when requests are due and when a run ends. All callers share it.
//
// Without a rate, the schedule is a closed loop, in which a request is due as soon as its caller is
// free. With a rate, it is an open loop, in which request i is due i/rate after the start even if no
// caller is free. A server that pauses is then charged for every request that is due during the pause.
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
	// lag is how late the most recent request was started, in nanoseconds.
	lag atomic.Int64
	// late counts the requests that feed released more than Load.lateAfter after their due time.
	late atomic.Int64
}

// newSleep and usedCPU rely on the kernel's clocks. They are variables so that tests that run in
// virtual time can replace them.
var newSleep, usedCPU = preciseSleep, processCPU

// dueQueueSize is the capacity of schedule.due. A request that has to wait for room in the channel
// keeps its original due time.
const dueQueueSize = 1 << 12

// begin starts the clock and returns the schedule of a run. Its timer and goroutine end with ctx.
func (l *Load) begin(ctx context.Context) *schedule {
	p := &schedule{load: *l, start: time.Now(), end: make(chan struct{})}
	p.remaining.Store(l.Requests)
	if l.Duration > 0 {
		timer := time.AfterFunc(l.Duration, func() { close(p.end) })
		context.AfterFunc(ctx, func() { timer.Stop() })
	}
	if l.Rate > 0 {
		p.due = make(chan int64, dueQueueSize)
		go p.feed(ctx, l.arrivals())
	}
	return p
}

// arrivals returns the number of requests in an open loop.
func (l *Load) arrivals() int64 {
	n := int64(l.Rate * l.Duration.Seconds())
	if l.Duration <= 0 || l.Requests > 0 && l.Requests < n {
		n = l.Requests
	}
	return n
}

// dueTime returns the due time of the i-th request, in nanoseconds after the start.
func (l *Load) dueTime(i int64) int64 { return int64(float64(i) / l.Rate * 1e9) }

// feed sends the due times of n requests to p.due, each when its time has come. It stops early if the
// duration ends.
func (p *schedule) feed(ctx context.Context, n int64) {
	defer close(p.due)
	sleep := newSleep()
	wasFull := false
	for i := range n {
		dueNanos := p.load.dueTime(i)
		for ctx.Err() == nil && !p.isDone() {
			wait := time.Duration(dueNanos) - time.Since(p.start)
			if wait <= 0 {
				break
			}
			sleep(wait)
		}
		// Once the queue has been full, any lateness is the fault of the callers and is not counted.
		wasFull = wasFull || len(p.due) == cap(p.due)
		if !wasFull && time.Since(p.start)-time.Duration(dueNanos) > p.load.lateAfter {
			p.late.Add(1)
		}
		select {
		case p.due <- dueNanos:
		case <-p.end:
			return
		case <-ctx.Done():
			return
		}
	}
}

// next waits until a request is due and returns that time. It returns false at the
// end of the run.
func (p *schedule) next(ctx context.Context) (time.Time, bool) {
	if p.due == nil {
		if p.isDone() || ctx.Err() != nil || p.load.Requests > 0 && p.remaining.Add(-1) < 0 {
			return time.Time{}, false
		}
		return time.Now(), true
	}
	select {
	case dueNanos, ok := <-p.due:
		if !ok || p.isDone() {
			return time.Time{}, false
		}
		p.started.Add(1)
		p.lag.Store(int64(time.Since(p.start)) - dueNanos)
		return p.start.Add(time.Duration(dueNanos)), true
	case <-ctx.Done():
		return time.Time{}, false
	}
}

func (p *schedule) isDone() bool {
	select {
	case <-p.end:
		return true
	default:
		return false
	}
}

// unsent returns the number of requests that were due but never started, and records the time that
// they waited as latencies in t. Leaving them out would flatter a server that pauses.
func (p *schedule) unsent(tally *stats) int64 {
	if p.due == nil {
		return 0
	}
	waited, n := time.Since(p.start), p.load.arrivals()
	for i := p.started.Load(); i < n; i++ {
		record(tally.times, waited-time.Duration(p.load.dueTime(i)))
	}
	return n - p.started.Load()
}

// behind reports whether the run fell short of the requested rate. It did if more than 1 % of the
// requests were not sent, or if the last request was late by more than 1 % of the run's length. One
// unsent request is always tolerated, because the last one may miss the end by chance.
func (p *schedule) behind(unsent int64) bool {
	const onePercentDivisor = 100
	return unsent > max(1, p.load.arrivals()/onePercentDivisor) || p.lag.Load() > p.load.dueTime(p.load.arrivals())/onePercentDivisor
}
