package guard

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/authz"
	"github.com/pemba-authz/pemba/internal/work"
)

// A limiter divides a resource among callers. A caller may hold a fixed fraction of what the other
// callers leave free. So one caller cannot take everything, and shares shrink as more callers compete
// (Choudhury and Hahne, "Dynamic queue length thresholds", 1998). A group gets the share of one caller,
// and its members divide that share in the same way. A limiter is safe for concurrent use.
type limiter struct {
	resource
	pool string
	max  int64
	// eighths is the fraction that a caller may hold, in eighths.
	eighths int64

	// mu guards the fields below. The maps have no entries that are zero or empty.
	mu sync.Mutex
	// current is the amount that is divided now. It is below max while the heap has little room.
	current int64
	used    int64
	// excess is how much callers held above the largest share of current, when that was last set. It does not
	// count against other callers. Otherwise a caller that fills its share and then the heap would leave them nothing.
	excess int64
	usedBy map[callerID]int64
	// usedByGroup has the total of each group's callers.
	usedByGroup map[work.Owner]int64
	// waiters has a queue for each caller, oldest first.
	waiters map[callerID][]*waiter
}

// A resource names what a limiter divides.
type resource struct {
	// name identifies the resource in metrics.
	name string
	// reason is the reason of the error for a caller above its share.
	reason apierr.Reason
	// unit names the resource in the message of that error, such as "open requests".
	unit string
}

// A waiter waits for n units of a resource.
type waiter struct {
	n int64
	// granted is closed when the waiter holds the units.
	granted chan struct{}
}

func newLimiter(r resource, pool string, limit int, eighths int64) *limiter {
	return &limiter{resource: r, pool: pool, max: int64(max(limit, 1)), current: int64(max(limit, 1)), eighths: eighths,
		usedBy: map[callerID]int64{}, usedByGroup: map[work.Owner]int64{}, waiters: map[callerID][]*waiter{}}
}

// smallMessage is the size in bytes up to which a message does not count against a byte budget. The
// limit on open requests bounds the memory of such messages. A check without context has a few hundred
// bytes.
const smallMessage = 4 << 10

// weight returns how many bytes a message of n bytes counts as. The weight is at most half of the largest
// share, so that a message of any allowed size can be served.
func (l *limiter) weight(n int) int64 {
	if n <= smallMessage {
		return 0
	}
	largestShare := l.max * l.eighths / 8
	return min(int64(n), largestShare/2)
}

// largestShare returns how much a caller may hold if it is alone and the heap has room.
func (l *limiter) largestShare(id callerID) int64 {
	if id.Value().group != (work.Owner{}) {
		return l.fraction(l.fraction(l.max))
	}
	return l.fraction(l.max)
}

// shareLocked returns how much a caller may hold in total, given how much it holds now.
func (l *limiter) shareLocked(id callerID, held int64) int64 {
	if group := id.Value().group; group != (work.Owner{}) {
		heldByGroup := l.usedByGroup[group]
		groupShare := l.fraction(l.leftByOthersLocked(heldByGroup))
		return l.fraction(groupShare - (heldByGroup - held))
	}
	return l.fraction(l.leftByOthersLocked(held))
}

// leftByOthersLocked returns what the others leave to a caller or group that holds the given amount.
func (l *limiter) leftByOthersLocked(held int64) int64 {
	return l.current - max(l.used-held-l.excess, 0)
}

// fraction returns a caller's share of the amount that the others leave free. It is at least 1 if
// anything is free, so that the last unit can be used.
func (l *limiter) fraction(free int64) int64 { return max(free*l.eighths/8, min(free, 1), 0) }

// addLocked adds n, which may be negative, to the amount that a caller holds. held is the amount before.
func (l *limiter) addLocked(id callerID, held, n int64) {
	l.used += n
	setCount(l.usedBy, id, held+n)
	if group := id.Value().group; group != (work.Owner{}) {
		setCount(l.usedByGroup, group, l.usedByGroup[group]+n)
	}
}

// setCount sets an entry of counts, or deletes it if n is not positive.
func setCount[K comparable](counts map[K]int64, key K, n int64) {
	if n > 0 {
		counts[key] = n
	} else {
		delete(counts, key)
	}
}

// tryLocked takes n units for a caller if they fit into its share, and reports whether they did.
func (l *limiter) tryLocked(id callerID, n int64) bool {
	held := l.usedBy[id]
	if held+n > l.shareLocked(id, held) {
		return false
	}
	if n > 0 {
		l.addLocked(id, held, n)
	}
	return true
}

// acquire takes n units for a caller, or returns an error if that would exceed the caller's share. If n
// is 0, acquire only checks that the caller is not already above its share.
func (l *limiter) acquire(id callerID, n int64) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.tryLocked(id, n) {
		return l.refusalLocked(id)
	}
	return nil
}

// force takes n units even if that exceeds the caller's share.
func (l *limiter) force(id callerID, n int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.addLocked(id, l.usedBy[id], n)
}

// release returns n units that a caller has taken.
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

// resize sets the amount that is divided to n, but at most to the configured limit. Callers keep what they hold.
func (l *limiter) resize(n int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.current = min(n, l.max)
	l.excess = 0
	if l.current < l.max {
		l.excess = l.heldAboveLocked(l.fraction(l.current))
	}
	l.grantLocked()
}

// heldAboveLocked returns how much the groups, and the callers without one, together hold above share each.
func (l *limiter) heldAboveLocked(share int64) (excess int64) {
	for _, held := range l.usedByGroup {
		excess += max(held-share, 0)
	}
	for id, held := range l.usedBy {
		if id.Value().group == (work.Owner{}) {
			excess += max(held-share, 0)
		}
	}
	return excess
}

// grantLocked serves each caller's waiters in order, and stops at the first one that does not fit.
func (l *limiter) grantLocked() {
	for id, queue := range l.waiters {
		for len(queue) > 0 && l.tryLocked(id, queue[0].n) {
			close(queue[0].granted)
			queue = queue[1:]
		}
		l.waiters[id] = queue
		if len(queue) == 0 {
			delete(l.waiters, id)
		}
	}
}

// await takes n units for a caller. If they do not fit into its share, await waits until they do, for
// at most timeout. It fails at once if the caller's waiters would need more than maxQueued units together.
func (l *limiter) await(ctx context.Context, id callerID, n, maxQueued int64, timeout time.Duration) error {
	w, err := l.enqueue(id, n, maxQueued)
	if w == nil {
		return err
	}
	return l.wait(ctx, id, w, timeout)
}

// exchange returns the held units of a caller, and takes n instead. If they do not fit, it waits as await does, but
// ahead of the caller's other waiters. It holds nothing during the wait, so waiters cannot block each other.
func (l *limiter) exchange(ctx context.Context, id callerID, held, n int64, timeout time.Duration) error {
	l.mu.Lock()
	l.addLocked(id, l.usedBy[id], -held)
	if l.tryLocked(id, n) {
		l.mu.Unlock()
		return nil
	}
	w := &waiter{n, make(chan struct{})}
	l.waiters[id] = slices.Insert(l.waiters[id], 0, w)
	// Other callers may be waiting for the returned units.
	l.grantLocked()
	l.mu.Unlock()
	return l.wait(ctx, id, w, timeout)
}

// wait waits until a queued waiter of a caller holds its units. After an error, the waiter has left the queue.
func (l *limiter) wait(ctx context.Context, id callerID, w *waiter, timeout time.Duration) error {
	defer work.Suspend(ctx).Resume(ctx)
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
		return nil // the units were granted just as the wait ended
	}
	l.waiters[id] = slices.Delete(l.waiters[id], i, i+1)
	// The waiters behind this one may need less, and fit now.
	l.grantLocked()
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return l.refusalLocked(id)
}

// enqueue takes n units if they fit and no earlier waiter of the caller is queued. Otherwise it returns
// a new waiter, or an error if the queue is full.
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

// refusalLocked returns the error for a caller whose share is used up.
func (l *limiter) refusalLocked(id callerID) *authz.Error {
	held := l.usedBy[id]
	return &authz.Error{Reason: l.reason,
		Message: fmt.Sprintf("the caller (%s) has %d %s, and its share is %d of this node's limit of %d for %s",
			id.Value(), held, l.unit, l.shareLocked(id, held), l.current, l.pool),
		Fix: "try again later, with fewer at a time; " + l.howToRaiseLocked(), Metadata: map[string]string{"limit": l.name, "pool": l.pool}}
}

// howToRaiseLocked says what gives callers more of the resource. See Config.WithMemory.
func (l *limiter) howToRaiseLocked() string {
	if l.current < l.max {
		return "the limit is lower than usual because the node has little free memory: send smaller messages, or raise --memory-limit"
	}
	if l.name == LimitReads {
		return "each further node adds to the limit"
	}
	return "each further node adds to the limit, and so does a higher --memory-limit on a small node"
}

func (l *limiter) usage() Usage {
	l.mu.Lock()
	defer l.mu.Unlock()
	return Usage{Pool: l.pool, Limit: l.name, Used: l.used, Max: l.current}
}
