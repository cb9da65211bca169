package guard

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/authz"
)

// A limiter divides a resource among callers. A caller may hold a fixed fraction of what the others
// leave, so it never gets all that is left, and shares shrink as more callers compete (Choudhury and
// Hahne, "Dynamic queue length thresholds", 1998). The callers of a group divide its share in the
// same way. Safe for concurrent use.
type limiter struct {
	resource
	pool    string
	max     int64
	eighths int64 // the fraction

	mu      sync.Mutex
	used    int64                  // guarded by mu
	usedBy  map[callerID]int64     // guarded by mu; without zeros
	usedIn  map[string]int64       // guarded by mu; by group, without zeros
	waiters map[callerID][]*waiter // guarded by mu; oldest first, without empty lists
}

// A resource names what a limiter divides.
type resource struct {
	name   string // in metrics
	reason apierr.Reason
	unit   string // in their messages
}

type waiter struct {
	n       int64
	granted chan struct{} // closed when the waiter holds n
}

func newLimiter(r resource, pool string, limit int, eighths int64) *limiter {
	return &limiter{resource: r, pool: pool, max: int64(max(limit, 1)), eighths: eighths,
		usedBy: map[callerID]int64{}, usedIn: map[string]int64{}, waiters: map[callerID][]*waiter{}}
}

// smallMessage is the size up to which a message is covered by the limit of open requests. A check
// without context has a few hundred bytes.
const smallMessage = 4 << 10

// weight returns what a message of n bytes counts as: at most half a share, so that a message of
// any size can be served.
func (l *limiter) weight(n int) int64 {
	if n <= smallMessage {
		return 0
	}
	return min(int64(n), l.max*l.eighths/16)
}

// shareLocked returns how much a caller may hold now. It holds own.
func (l *limiter) shareLocked(id callerID, own int64) int64 {
	if group := id.Value().group; group != "" {
		ofGroup := l.usedIn[group]
		return l.fraction(l.fraction(l.max-(l.used-ofGroup)) - (ofGroup - own))
	}
	return l.fraction(l.max - (l.used - own))
}

// fraction returns a caller's part of what others leave. The last unit goes to one that has none.
func (l *limiter) fraction(left int64) int64 { return max(left*l.eighths/8, min(left, 1), 0) }

// addLocked changes what a caller holds from own by n.
func (l *limiter) addLocked(id callerID, own, n int64) {
	l.used += n
	setCount(l.usedBy, id, own+n)
	if group := id.Value().group; group != "" {
		setCount(l.usedIn, group, l.usedIn[group]+n)
	}
}

func setCount[K comparable](counts map[K]int64, key K, n int64) {
	if n > 0 {
		counts[key] = n
	} else {
		delete(counts, key)
	}
}

func (l *limiter) tryLocked(id callerID, n int64) bool {
	own := l.usedBy[id]
	if own+n > l.shareLocked(id, own) {
		return false
	}
	if n > 0 {
		l.addLocked(id, own, n)
	}
	return true
}

// acquire takes n for a caller, or returns the refusal. With 0, it refuses callers above their share.
func (l *limiter) acquire(id callerID, n int64) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.tryLocked(id, n) {
		return l.refusalLocked(id)
	}
	return nil
}

// force takes n even if that exceeds the caller's share.
func (l *limiter) force(id callerID, n int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.addLocked(id, l.usedBy[id], n)
}

// release returns n that a caller has taken.
func (l *limiter) release(id callerID, n int64) {
	if n == 0 {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.addLocked(id, l.usedBy[id], -n)
	if len(l.waiters) > 0 {
		l.grantLocked()
	}
}

// grantLocked serves the waiters of each caller in order, until one does not fit.
func (l *limiter) grantLocked() {
	for id, queue := range l.waiters {
		for len(queue) > 0 && l.tryLocked(id, queue[0].n) {
			close(queue[0].granted)
			queue = queue[1:]
		}
		if l.waiters[id] = queue; len(queue) == 0 {
			delete(l.waiters, id)
		}
	}
}

// await is acquire, but waits for up to timeout. It refuses immediately if the caller's waiters
// would need more than maxQueued together.
func (l *limiter) await(ctx context.Context, id callerID, n, maxQueued int64, timeout time.Duration) error {
	w, err := l.enqueue(id, n, maxQueued)
	if w == nil {
		return err
	}
	timer := time.NewTimer(timeout)
	defer timer.Stop()
	select {
	case <-w.granted:
		return nil
	case <-ctx.Done():
	case <-timer.C:
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	i := slices.Index(l.waiters[id], w)
	if i < 0 {
		return nil // granted at the same moment
	}
	l.waiters[id] = slices.Delete(l.waiters[id], i, i+1)
	l.grantLocked() // those behind it may need less
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return l.refusalLocked(id)
}

// enqueue returns no waiter if it has taken or refused n.
func (l *limiter) enqueue(id callerID, n, maxQueued int64) (*waiter, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.waiters[id]) == 0 && l.tryLocked(id, n) {
		return nil, nil
	}
	queued := n
	for _, w := range l.waiters[id] {
		queued += w.n
	}
	if queued > maxQueued {
		return nil, l.refusalLocked(id)
	}
	w := &waiter{n, make(chan struct{})}
	l.waiters[id] = append(l.waiters[id], w)
	return w, nil
}

func (l *limiter) refusalLocked(id callerID) *authz.Error {
	own := l.usedBy[id]
	return &authz.Error{Reason: l.reason,
		Message: fmt.Sprintf("the caller has %d %s, and its share is %d of this node's limit of %d for %s",
			own, l.unit, l.shareLocked(id, own), l.max, l.pool),
		Fix: "try again later, with fewer at a time", Metadata: map[string]string{"limit": l.name, "pool": l.pool}}
}

func (l *limiter) usage() Usage {
	l.mu.Lock()
	defer l.mu.Unlock()
	return Usage{Pool: l.pool, Limit: l.name, Used: l.used, Max: l.max}
}
