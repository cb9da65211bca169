package authz

import (
	"context"
	"fmt"
	"hash/maphash"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pemba-authz/pemba/proto/apierr"
)

// MaxRateLimit is the highest rate that a Limit supports, per second.
const MaxRateLimit = 1_000_000_000

// A RateLimit is a token bucket that limits a caller's requests per second. The bucket holds one second's
// worth of tokens. A batch of checks can overdraw it, and the caller must then wait until it has refilled.
//
// A RateLimit is safe for concurrent use. It is lock-free, because every check uses it.
type RateLimit struct {
	perSecond int64
	// fullAt is the time at which the bucket will be full again, on the same scale as sinceStart.
	fullAt atomic.Int64
}

// NewRateLimit returns a RateLimit with a full bucket. perSecond must be between 1 and MaxRateLimit.
func NewRateLimit(perSecond int) *RateLimit {
	l := &RateLimit{perSecond: int64(perSecond)}
	l.fullAt.Store(sinceStart())
	return l
}

// PerSecond returns the rate of the limit, or 0 if l is nil.
func (l *RateLimit) PerSecond() int {
	if l == nil {
		return 0
	}
	return int(l.perSecond)
}

var processStart = time.Now()

// sinceStart returns the nanoseconds since the process started, by the monotonic clock.
func sinceStart() int64 { return int64(time.Since(processStart)) }

// take removes n tokens from the bucket and returns 0. If the bucket has too few, take removes
// nothing and returns how long to wait for them.
func (l *RateLimit) take(now int64, n int) (wait time.Duration) {
	for {
		full := l.fullAt.Load()
		next := max(full, now) + l.cost(n)
		if delay := next - now - int64(time.Second); delay > 0 {
			return time.Duration(delay)
		}
		if l.fullAt.CompareAndSwap(full, next) {
			return 0
		}
	}
}

// wait returns the time until the bucket has n tokens. The result is zero or negative if it already has them.
func (l *RateLimit) wait(now int64, n int) time.Duration {
	return time.Duration(max(l.fullAt.Load()-now, 0) + l.cost(n) - int64(time.Second))
}

// maxDebt limits how far a bucket can be overdrawn. It is the longest time that a bucket may need to refill.
const maxDebt = 24 * time.Hour

// forceTake removes n tokens from the bucket, even if that overdraws it.
func (l *RateLimit) forceTake(now int64, n int) {
	if n <= 0 {
		return
	}
	for {
		full := l.fullAt.Load()
		if l.fullAt.CompareAndSwap(full, min(max(full, now)+l.cost(n), now+int64(maxDebt))) {
			return
		}
	}
}

// cost returns the time that the bucket takes to gain n tokens, in nanoseconds.
func (l *RateLimit) cost(n int) int64 { return int64(n) * int64(time.Second) / l.perSecond }

// Admit charges one request to the caller's rate limit. It returns an error if the caller has reached that
// limit.
func (p *Privileges) Admit() error {
	if p == nil || p.Rate == nil {
		return nil
	}
	return p.Rate.rejection(p.Rate.take(sinceStart(), 1))
}

// WithinLimits returns the error that Admit would return, without charging a request.
func (p *Privileges) WithinLimits() error {
	if p == nil || p.Rate == nil {
		return nil
	}
	return p.Rate.rejection(p.Rate.wait(sinceStart(), 1))
}

// awaitRateLimit is like Admit, but waits instead of failing. It throttles streams that must not be
// rejected halfway, because their clients would have to start over.
func (p *Privileges) awaitRateLimit(ctx context.Context) error {
	for p != nil && p.Rate != nil {
		delay := p.Rate.take(sinceStart(), 1)
		if delay == 0 {
			break
		}
		if err := Sleep(ctx, delay); err != nil {
			return err
		}
	}
	return nil
}

// rejection returns the *Error that tells a caller to wait for the given duration, or nil if the duration is
// not positive. The message rounds the duration up to whole milliseconds.
func (l *RateLimit) rejection(wait time.Duration) error {
	if wait <= 0 {
		return nil
	}
	return &Error{
		Reason:     apierr.RateLimitExceeded,
		RetryDelay: wait,
		Message:    fmt.Sprintf("the caller is over its limit of %d requests per second on this node", l.perSecond),
		Fix: fmt.Sprintf("try again in %s, send less, or ask the operator for a higher limit in the keys file",
			(wait + time.Millisecond - 1).Truncate(time.Millisecond)),
	}
}

// CountChecks charges a request with n checks to the caller's rate limit. It charges n-1 tokens, because
// Admit has already charged one.
func CountChecks(ctx context.Context, n int) {
	if r := PrivilegesOf(ctx); r != nil && r.Rate != nil {
		r.Rate.forceTake(sinceStart(), n-1)
	}
}

// maxRedemptions limits the authorization codes per second, for each combination of client address and
// identity provider.
const maxRedemptions = 10

// redemptionSlots is the number of rate limiters that senders are hashed into.
const redemptionSlots = 1024

// RedemptionLimits limits the rate at which clients redeem authorization codes to sign in to the console, so
// that anonymous callers cannot flood an identity provider through this server. Senders are hashed into a
// fixed number of rate limiters, so some of them share a limit. The zero value is ready to use.
type RedemptionLimits struct {
	once   sync.Once
	seed   maphash.Seed
	limits []Privileges
}

// Admit applies the rate limit to one authorization code that a client address sends for the named provider.
// It returns an error if the limit is exceeded. It is safe for concurrent use.
func (r *RedemptionLimits) Admit(address, provider string) error {
	r.once.Do(func() {
		r.seed = maphash.MakeSeed()
		r.limits = make([]Privileges, redemptionSlots)
		for i := range r.limits {
			r.limits[i].Rate = NewRateLimit(maxRedemptions)
		}
	})

	// An IPv6 host can usually choose any address in its /64 network, so limit the network.
	if ip, err := netip.ParseAddr(address); err == nil && ip.Unmap().Is6() {
		address = netip.PrefixFrom(ip, 64).Masked().String()
	}

	slot := maphash.String(r.seed, address+" "+provider) % uint64(len(r.limits))
	if r.limits[slot].Admit() != nil {
		return &Error{
			Reason:  apierr.Throttled,
			Detail:  apierr.LimitName("sign_ins"),
			Message: "there are too many sign-ins from this address",
			Fix:     "try again in a few seconds",
		}
	}
	return nil
}
