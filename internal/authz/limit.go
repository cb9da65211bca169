package authz

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/pemba-authz/pemba/internal/apierr"
)

// MaxLimit is the highest number per second of a Limit.
const MaxLimit = 1_000_000_000

// A Limit is a token bucket that bounds how much a caller uses per second. It holds what may be
// used in one second. Costs that are known only afterwards, such as the tuples that a question
// reads, may make it negative; then the caller waits until it has refilled. There is no lock,
// because every check passes here. Safe for concurrent use.
type Limit struct {
	perSecond int64
	full      atomic.Int64 // when the bucket is full again, on the clock of sinceStart
}

// NewLimit returns a Limit of 1 to MaxLimit per second.
func NewLimit(perSecond int) *Limit {
	l := &Limit{perSecond: int64(perSecond)}
	l.full.Store(sinceStart())
	return l
}

// PerSecond returns the limit, 0 = there is none.
func (l *Limit) PerSecond() int {
	if l == nil {
		return 0
	}
	return int(l.perSecond)
}

var start = time.Now()

// sinceStart is a clock that does not jump.
func sinceStart() int64 { return int64(time.Since(start)) }

// take takes n from the bucket. If it contains less, take returns how long to wait.
func (l *Limit) take(now int64, n int) (wait time.Duration) {
	if l == nil {
		return 0
	}
	for {
		full := l.full.Load()
		next := max(full, now) + l.cost(n)
		if delay := next - now - int64(time.Second); delay > 0 {
			return time.Duration(delay)
		}
		if l.full.CompareAndSwap(full, next) {
			return 0
		}
	}
}

// wait returns how long it will take until the bucket has n.
func (l *Limit) wait(now int64, n int) time.Duration {
	if l == nil {
		return 0
	}
	return time.Duration(max(l.full.Load()-now, 0) + l.cost(n) - int64(time.Second))
}

// maxDebt is the longest time until a bucket is full again.
const maxDebt = 24 * time.Hour

// forceTake takes n from the bucket, even if it contains less.
func (l *Limit) forceTake(now int64, n int) {
	if l == nil || n <= 0 {
		return
	}
	for {
		full := l.full.Load()
		if l.full.CompareAndSwap(full, min(max(full, now)+l.cost(n), now+int64(maxDebt))) {
			return
		}
	}
}

// cost returns the time in which the bucket gains n.
func (l *Limit) cost(n int) int64 { return int64(n) * int64(time.Second) / l.perSecond }

// Admit counts a request. It returns an error if the caller has reached a limit.
func (r *Rights) Admit() error {
	if over := r.within((*Limit).take); over != nil {
		return over
	}
	return nil
}

// WithinLimits returns the error that Admit would return, and counts nothing.
func (r *Rights) WithinLimits() error {
	if over := r.within((*Limit).wait); over != nil {
		return over
	}
	return nil
}

// within returns an error if the caller has reached a limit. wait is how long until a limit has n.
func (r *Rights) within(wait func(l *Limit, now int64, n int) time.Duration) *Error {
	if r == nil || r.Rate == nil && r.Reads == nil {
		return nil
	}
	now := sinceStart()
	if delay := wait(r.Reads, now, 0); delay > 0 { // earlier questions have made it negative
		return overLimit(apierr.ReadsRateLimit, "tuples read", r.Reads, delay)
	}
	if delay := wait(r.Rate, now, 1); delay > 0 {
		return overLimit(apierr.RateLimit, "requests", r.Rate, delay)
	}
	return nil
}

// await counts a request as soon as the caller's limits allow it. Streams that their clients can
// only repeat as a whole slow down in this way.
func (r *Rights) await(ctx context.Context) error {
	for {
		over := r.within((*Limit).take)
		if over == nil {
			return nil
		}
		select {
		case <-time.After(over.Retry):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// IsOverLimit reports whether an error is one of Admit.
func IsOverLimit(e *Error) bool {
	return e.Reason == apierr.RateLimit || e.Reason == apierr.ReadsRateLimit
}

func overLimit(reason apierr.Reason, what string, l *Limit, wait time.Duration) *Error {
	return &Error{Reason: reason, Retry: wait,
		Message: fmt.Sprintf("the caller is over its limit of %d %s per second on this node", l.perSecond, what),
		Fix: fmt.Sprintf("try again in %s, send less, or ask the operator for a higher limit in the keys file",
			(wait + time.Millisecond - 1).Truncate(time.Millisecond))}
}

// CountChecks counts the checks of a request behind the first, which Admit has counted.
func CountChecks(ctx context.Context, n int) {
	if r := RightsOf(ctx); r != nil && r.Rate != nil {
		r.Rate.forceTake(sinceStart(), n-1)
	}
}
