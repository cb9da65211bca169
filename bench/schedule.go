package bench

import (
	"context"
	"sync/atomic"
	"time"
)

// schedule determines when requests are due and when a run ends. All callers share it.
//
// Without a rate it is a closed loop: a request is due when its caller is free. With
// a rate it is an open loop: request i is due i/rate after the start, even if no
// caller is free. So a server that pauses is charged for every request that becomes
// due during the pause.
type schedule struct {
	load    Load // a copy, because goroutines may briefly outlive the run
	start   time.Time
	end     chan struct{} // closed at the end of the duration
	left    atomic.Int64  // closed loop with a limit: requests not yet started
	due     chan int64    // open loop: due times in nanoseconds after the start; closed at the end
	started atomic.Int64  // open loop: started requests
	lag     atomic.Int64  // open loop: delay of the last started request, nanoseconds
	late    atomic.Int64  // open loop: requests that were released more than Load.lateAfter late
}

// Tests in virtual time replace these functions, which use the kernel's clocks.
var newSleep, usedCPU = preciseSleep, processCPU

// dueQueueSize is the capacity of the channel of due requests. Requests that do not fit
// keep their due times.
const dueQueueSize = 1 << 12

// begin starts the clock. Everything that it starts ends with ctx.
func (l *Load) begin(ctx context.Context) *schedule {
	p := &schedule{load: *l, start: time.Now(), end: make(chan struct{})}
	p.left.Store(l.Requests)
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

// at returns the due time of the i-th request, in nanoseconds after the start.
func (l *Load) at(i int64) int64 { return int64(float64(i) / l.Rate * 1e9) }

// feed sends the due times of n requests. If there is a duration, requests that no
// caller has started by then are dropped.
func (p *schedule) feed(ctx context.Context, n int64) {
	defer close(p.due)
	sleep, wasFull := newSleep(), false
	for i := range n {
		at := p.load.at(i)
		for ctx.Err() == nil && !p.isDone() {
			wait := time.Duration(at) - time.Since(p.start)
			if wait <= 0 {
				break
			}
			sleep(wait)
		}
		// Once the queue is full, the callers delay this goroutine.
		wasFull = wasFull || len(p.due) == cap(p.due)
		if !wasFull && time.Since(p.start)-time.Duration(at) > p.load.lateAfter {
			p.late.Add(1)
		}
		select {
		case p.due <- at:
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
		if p.isDone() || ctx.Err() != nil || p.load.Requests > 0 && p.left.Add(-1) < 0 {
			return time.Time{}, false
		}
		return time.Now(), true
	}
	select {
	case at, ok := <-p.due:
		if !ok || p.isDone() {
			return time.Time{}, false
		}
		p.started.Add(1)
		p.lag.Store(int64(time.Since(p.start)) - at)
		return p.start.Add(time.Duration(at)), true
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

// unsent adds the waiting times of requests that no caller has started to t and
// returns their number. Omitting them would improve the result of a server that
// pauses.
func (p *schedule) unsent(t *stats) int64 {
	if p.due == nil {
		return 0
	}
	waited, n := time.Since(p.start), p.load.arrivals()
	for i := p.started.Load(); i < n; i++ {
		record(t.times, waited-time.Duration(p.load.at(i)))
	}
	return n - p.started.Load()
}

// behind reports whether the load was below the requested rate: more than a hundredth of the
// requests were not sent, or the last ones were late by more than a hundredth of the run. The very
// last request may miss the end by chance.
func (p *schedule) behind(unsent int64) bool {
	const allowed = 100
	return unsent > max(1, p.load.arrivals()/allowed) || p.lag.Load() > p.load.at(p.load.arrivals())/allowed
}
