package work

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
)

// A Part is the fraction of the available capacity that one owner may take, in sixteenths. Capacity is
// available if no other owner is using it.
type Part int64

const (
	// OwnerPart is three quarters. It is the default.
	OwnerPart Part = 12
	// AddressPart is an eighth. It applies to anonymous callers, which are identified by network address. It
	// is small because one caller can easily use many addresses.
	AddressPart Part = 2
	// DataPart is fifteen sixteenths. It applies to stored data, so that a single tenant can use nearly all memory.
	DataPart Part = 15
)

// Share returns how many units of a resource one owner may hold in total. The result is part/16 of (size -
// others), where size is the total capacity and others is the amount that other owners hold. If any capacity
// is left, the result is at least 1. A nonzero limit caps the result.
//
// This rule divides every resource except CPU time. It comes from Choudhury and Hahne, "Dynamic queue length
// thresholds", 1998.
func Share(part Part, size, others, limit int64) int64 {
	left := max(size-others, 0)
	// Dividing first avoids an overflow.
	share := left/16*int64(part) + left%16*int64(part)/16
	share = max(share, min(left, 1))
	if limit > 0 {
		return min(share, limit)
	}
	return share
}

// unlimited is the effective size of a Budget whose Size is 0.
const unlimited = 1 << 62

// A Budget divides one of a node's resources among owners, according to Share. Each owner's share is divided
// among its callers by the same rule. Do not change the exported fields after the first use. A Budget is safe
// for concurrent use.
type Budget struct {
	// Name identifies the budget in errors and metrics, such as "write_bytes".
	Name string
	// Size is the total capacity for all owners. If it is 0, only Limit applies, and no owner waits for
	// another.
	Size int64
	// Part is the fraction of the available capacity that one owner may take. The default is OwnerPart.
	Part Part
	// Limit is the most that one owner may hold. If it is 0, only the share applies.
	Limit int64
	// MaxAwaited limits the units that one owner may wait for. If it is 0, there is no limit.
	MaxAwaited int64
	// Reclaim, if set, asks an owner to release any units that it can spare. Lease.Raise calls it before
	// giving up.
	Reclaim func(Owner)

	// mu guards the fields below. The maps have no entries that are zero or empty.
	mu   sync.Mutex
	used int64
	// held has an entry with each owner's total, and another entry for each of the owner's callers.
	held map[Owner]int64
	// debts tracks how far Force has pushed each owner over its share. These units are not counted in b.used
	// or b.held.
	debts map[Owner]int64
	// waiters has a queue for each owner, oldest first.
	waiters map[Owner][]*waiter
}

// A waiter waits for n units of a Budget.
type waiter struct {
	n int64
	// granted is closed when the waiter holds the units.
	granted chan struct{}
}

// A BudgetError reports that a request was rejected because its owner would exceed its share of a Budget.
type BudgetError struct {
	// Budget is the name of the budget.
	Budget string
	Owner  Owner
	// Held is the number of units that the owner holds. Needed is how many more it requested. Share is the
	// most that it may hold.
	Held, Needed, Share int64
	// NeverFits is true if retrying is pointless: the operation would exceed its share even if nothing else
	// used the budget. Only Lease.Raise sets it.
	NeverFits bool
}

func (e *BudgetError) Error() string {
	return fmt.Sprintf("%s holds %d of this node's budget %s and needs %d more, but its share is %d", e.Owner, e.Held, e.Budget, e.Needed, e.Share)
}

// Take takes n units for an owner without waiting. Taking 0 units fails only if Force has pushed the owner
// over its share. Any error is a *BudgetError.
func (b *Budget) Take(owner Owner, n int64) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if (n == 0 && b.debts[owner] == 0) || b.tryLocked(owner, n) {
		return nil
	}
	return b.rejectionLocked(owner, n)
}

// Fits reports whether n more units would fit into an owner's share. It takes nothing.
func (b *Budget) Fits(owner Owner, n int64) bool {
	b.mu.Lock()
	defer b.mu.Unlock()

	held, share := b.shareLocked(owner)
	return held+n <= share
}

// Force takes n units even if that exceeds the owner's share. It is for memory that is already allocated. The
// excess counts only against this owner, so that it cannot starve the others.
func (b *Budget) Force(owner Owner, n int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	held, share := b.shareLocked(owner)
	if excess := min(n, held+n-share); excess > 0 {
		addTo(&b.debts, owner, excess)
		n -= excess
	}
	b.addLocked(owner, n)
}

// Release returns n units that an owner has taken.
func (b *Budget) Release(owner Owner, n int64) {
	if n == 0 {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.addLocked(owner, -n)
	b.grantLocked(owner)
}

// Await is like Take, but waits until the units are available. An owner's waiters are served in order. The
// task in ctx is suspended during the wait. The error is context.Cause(ctx), or a *BudgetError if MaxAwaited
// would be exceeded.
func (b *Budget) Await(ctx context.Context, owner Owner, n int64) error {
	return b.Exchange(ctx, owner, 0, n)
}

// Acquire waits for one unit and takes it. The caller must call release exactly once.
func (b *Budget) Acquire(ctx context.Context, owner Owner) (release func(), err error) {
	if err := b.Await(ctx, owner, 1); err != nil {
		return nil, err
	}
	return func() { b.Release(owner, 1) }, nil
}

// Exchange releases the units that the caller holds, and then waits for n units like Await. Releasing them
// first prevents a deadlock between waiters.
//
// A caller that held any units goes to the front of its owner's queue. Its memory is still in use but no
// longer counted, so the wait should be short.
func (b *Budget) Exchange(ctx context.Context, owner Owner, held, n int64) error {
	w, err := b.enqueue(owner, held, n)
	if w == nil {
		return err
	}
	defer Suspend(ctx).Resume(ctx)
	select {
	case <-w.granted:
		return nil
	case <-ctx.Done():
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	i := slices.Index(b.waiters[owner], w)
	if i < 0 {
		return nil // the units were granted just as the wait ended
	}
	b.waiters[owner] = slices.Delete(b.waiters[owner], i, i+1)
	// The remaining waiters may need fewer units, so try to serve them now.
	b.grantLocked(owner)
	return context.Cause(ctx)
}

// Used returns the total number of units that all owners hold.
func (b *Budget) Used() int64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	used := b.used
	for _, debt := range b.debts {
		used += debt
	}
	return used
}

// Held returns how many units an owner holds. The first result is the total for all its callers, and the
// second is for owner.Caller alone. If owner.Caller is empty, the results are equal.
func (b *Budget) Held(owner Owner) (whole, held int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.held[owner.Whole()], b.held[owner]
}

// Largest returns the owner that holds the most, and how much that is.
func (b *Budget) Largest() (largest Owner, most int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for owner, held := range b.held {
		if owner.Caller == "" && held > most {
			largest, most = owner, held
		}
	}
	return largest, most
}

// MaxShare returns how many units an owner may hold if nobody else uses the budget.
func (b *Budget) MaxShare(owner Owner) int64 {
	share := b.ownerShare(0)
	if owner.Caller != "" {
		return Share(b.part(), share, 0, 0)
	}
	return share
}

func (b *Budget) part() Part { return cmp.Or(b.Part, OwnerPart) }

func (b *Budget) ownerShare(others int64) int64 {
	return Share(b.part(), cmp.Or(b.Size, unlimited), others, b.Limit)
}

// shareLocked returns how many units an owner holds, and how many it may hold in total.
func (b *Budget) shareLocked(owner Owner) (held, share int64) {
	total := b.held[owner.Whole()]
	share = b.ownerShare(b.used - total)
	if owner.Caller == "" {
		return total + b.debts[owner], share
	}
	held = b.held[owner]
	return held + b.debts[owner], Share(b.part(), share, total-held, 0)
}

// tryLocked takes n units if they fit into the owner's share, and reports whether they did.
func (b *Budget) tryLocked(owner Owner, n int64) bool {
	if held, share := b.shareLocked(owner); held+n > share {
		return false
	}
	b.addLocked(owner, n)
	return true
}

// addLocked adds n, which may be negative, to an owner's units. Released units first repay the owner's debt
// from Force.
func (b *Budget) addLocked(owner Owner, n int64) {
	if repaid := min(-n, b.debts[owner]); repaid > 0 {
		addTo(&b.debts, owner, -repaid)
		n += repaid
	}
	b.used += n
	addTo(&b.held, owner, n)
	if owner.Caller != "" {
		addTo(&b.held, owner.Whole(), n)
	}
}

// addTo adds n to (*sums)[key], allocating the map if necessary. It deletes the entry if the sum is 0.
func addTo(sums *map[Owner]int64, key Owner, n int64) {
	if *sums == nil {
		*sums = map[Owner]int64{}
	}
	if sum := (*sums)[key] + n; sum != 0 {
		(*sums)[key] = sum
	} else {
		delete(*sums, key)
	}
}

// enqueue is the non-blocking part of Exchange. It returns a waiter if the caller must wait, and nil, nil if
// it took the units immediately.
func (b *Budget) enqueue(owner Owner, held, n int64) (*waiter, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.addLocked(owner, -held)
	ahead := b.waiters[owner]
	if held > 0 {
		ahead = nil
		defer b.grantLocked(owner)
	}
	if len(ahead) == 0 && b.tryLocked(owner, n) {
		return nil, nil
	}
	if b.MaxAwaited > 0 && len(ahead) > 0 && n+awaited(ahead) > b.MaxAwaited {
		return nil, b.rejectionLocked(owner, n)
	}
	if b.waiters == nil {
		b.waiters = map[Owner][]*waiter{}
	}
	w := &waiter{n, make(chan struct{})}
	b.waiters[owner] = slices.Insert(b.waiters[owner], len(ahead), w)
	return w, nil
}

func awaited(queue []*waiter) (n int64) {
	for _, w := range queue {
		n += w.n
	}
	return n
}

// grantLocked grants units to the waiters whose requests now fit. The argument is the owner that has just
// freed units. That owner is served last, so that its own backlog cannot starve other owners.
func (b *Budget) grantLocked(last Owner) {
	if len(b.waiters) == 0 {
		return
	}
	for owner := range b.waiters {
		if owner != last {
			b.grantToLocked(owner)
		}
	}
	b.grantToLocked(last)
}

// grantToLocked serves an owner's waiters in order, and stops at the first one that does not fit.
func (b *Budget) grantToLocked(owner Owner) {
	queue := b.waiters[owner]
	for len(queue) > 0 && b.tryLocked(owner, queue[0].n) {
		close(queue[0].granted)
		queue = queue[1:]
	}
	b.waiters[owner] = queue
	if len(queue) == 0 {
		delete(b.waiters, owner)
	}
}

func (b *Budget) rejectionLocked(owner Owner, n int64) *BudgetError {
	held, share := b.shareLocked(owner)
	return &BudgetError{Budget: b.Name, Owner: owner, Held: held, Needed: n, Share: share}
}
