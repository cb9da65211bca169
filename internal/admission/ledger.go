package admission

import (
	"fmt"
	"sync"

	"github.com/pemba-authz/pemba/cluster/member"
	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/store"
)

// measuresPerCapacity is how often a ledger measures the memory while commands that would fill it are applied.
// Between measurements it relies on their estimates, which can be many times too low.
const measuresPerCapacity = 1024

// A Ledger admits the commands of one log. Its state is local, so Apply does not depend on it. Do not change
// the exported fields after the first use. A Ledger is safe for concurrent use.
type Ledger struct {
	Store *store.Store
	// Measure returns the current state of the memory.
	Measure func() Memory
	// Limits is shared by all ledgers of a node, so that an owner gains nothing when its log is evicted.
	Limits *Limits

	// mu guards the fields below.
	mu sync.Mutex
	// memory is the last result of Measure, and isMeasured says that it is still valid.
	memory     Memory
	isMeasured bool
	// unmeasured is the growth of the commands that were in flight at that measurement or have been admitted since.
	unmeasured int64
	// inFlight is the growth of each owner's commands that are admitted and not settled, and allInFlight is the sum.
	inFlight    map[work.Owner]int64
	allInFlight int64

	memoryReserve, diskReserve reserve
	// starts has an entry for each owner that has asked for the reserve of the memory.
	starts map[work.Owner]reserveStart
}

// A reserveStart is what an owner held in a tenant before it used the reserve, in bytes.
type reserveStart struct {
	tenant string
	held   int64
}

// Expire makes the ledger measure the memory again. Call it when something other than its own commands may have
// changed the result.
func (l *Ledger) Expire() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.isMeasured = false
}

// Admit returns an error if there is no room for c. The error is a *member.StoreFullError, or wraps
// member.ErrDiskFull. Otherwise the caller must call Settle when the command has its outcome or will not be sent.
func (l *Ledger) Admit(c *Claim, disk Disk) error {
	if c.data == nil {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.requireDisk(c, disk); err != nil {
		return err
	}
	if c.limit > 0 {
		size := l.Store.OwnerSize(c.tenant, c.owner) + l.inFlight[c.owner] + c.compiledSize
		if err := l.Limits.require(l.Store, c, size); err != nil {
			return err
		}
	}
	if err := l.takeMemory(c); err != nil {
		return err
	}

	if disk.Shortage != nil {
		l.diskReserve.add(c.owner, c.logBytes())
	}
	if c.limit > 0 && !c.isLogged && !c.isOverLimit {
		c.isLogged = true
		l.Limits.update(c.owner, func(a *account) { a.logged += c.logBytes() })
	}
	if l.inFlight == nil {
		l.inFlight = map[work.Owner]int64{}
	}
	c.isInFlight = true
	l.inFlight[c.owner] += c.growth
	l.allInFlight += c.growth
	l.unmeasured += c.growth
	return nil
}

// Settle ends the flight of c, which Store has applied if it has an outcome. It does nothing if c is not in flight.
func (l *Ledger) Settle(c *Claim, out store.Outcome) {
	if !c.isInFlight {
		return
	}
	c.isInFlight = false
	if c.isOverLimit && out.Code != store.OK {
		l.Limits.update(c.owner, func(a *account) { a.failed += c.logBytes() })
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.allInFlight -= c.growth
	l.inFlight[c.owner] -= c.growth
	if l.inFlight[c.owner] == 0 {
		delete(l.inFlight, c.owner)
	}
}

// requireDisk returns an error if the disks have no room for c. The caller of this and the following methods must hold mu.
func (l *Ledger) requireDisk(c *Claim, disk Disk) error {
	switch {
	case disk.Shortage == nil:
		l.diskReserve = reserve{}
	case !c.revokes:
		return disk.Shortage
	case !l.diskReserve.fits(c.owner, c.logBytes(), disk.Reserve, disk.Free):
		return fmt.Errorf("%w, and %s has used its share of the reserve for revocations", disk.Shortage, c.owner)
	}
	return nil
}

// takeMemory returns an error unless c fits into its owner's share of the memory, or else of the reserve.
func (l *Ledger) takeMemory(c *Claim) error {
	if c.growth == 0 {
		return nil
	}
	m := l.measure()
	if m.Capacity == 0 || m.Used+c.growth <= m.MaxShare() {
		return nil
	}
	r := &l.memoryReserve
	held := l.Store.Holding(c.tenant, c.owner) + l.inFlight[c.owner]
	// What the others have taken from the reserve does not reduce the share.
	others := max(m.Used-held-(r.total-r.taken[c.owner]), 0)
	if held+c.growth <= work.Share(work.DataPart, m.Capacity, others, 0) {
		r.add(c.owner, -r.taken[c.owner])
		delete(l.starts, c.owner)
		return nil
	}
	what := fmt.Sprintf("%s holds %d KiB and would exceed its share of the %d KiB for stored data on %s", c.owner, held>>10, m.Capacity>>10, m.Node)
	if c.revokes {
		if l.takeReserve(c, m, held) {
			return nil
		}
		what = fmt.Sprintf("%s has used its share of the reserve for revocations on %s", c.owner, m.Node)
	}
	return &member.StoreFullError{
		Message: "the memory is almost full: " + what, Fix: "delete data, whose space is free once it has left the history, or raise --memory-limit",
	}
}

// takeReserve charges c to the reserve of the memory, and reports whether it fits. Its owner holds held bytes.
func (l *Ledger) takeReserve(c *Claim, m Memory, held int64) bool {
	size := m.Capacity / memoryReserveDivisor
	if _, isKnown := l.starts[c.owner]; !isKnown {
		if l.starts == nil {
			l.starts = map[work.Owner]reserveStart{}
		}
		// An owner above the largest share may have used the reserve under an earlier leader. But its last grant may
		// also have taken far more than its estimate, so a quarter of the reserve is left.
		takenEarlier := min(max(held-m.MaxShare(), 0), size/4*3)
		l.starts[c.owner] = reserveStart{c.tenant, held - takenEarlier}
		l.measureReserve(c.owner)
	}
	if !l.memoryReserve.fits(c.owner, c.growth, size, m.Capacity+m.Capacity/maxExcessDivisor-m.Used) {
		return false
	}
	l.memoryReserve.add(c.owner, c.growth)
	return true
}

// measure returns the memory as it will be when all commands in flight are applied.
func (l *Ledger) measure() Memory {
	if !l.isMeasured || l.memory.Capacity > 0 && l.unmeasured-l.allInFlight > l.memory.Capacity/measuresPerCapacity {
		l.memory = l.Measure()
		l.isMeasured = true
		l.unmeasured = l.allInFlight
		if l.memory.Used < l.memory.MaxShare() {
			l.memoryReserve = reserve{}
			l.starts = nil
		}
		for owner := range l.starts {
			l.measureReserve(owner)
		}
	}
	m := l.memory
	m.Used += l.unmeasured
	return m
}

// measureReserve sets what an owner has taken from the reserve to how much it has really grown. So a deletion
// counts only when its memory is free, and an owner gains nothing by deleting and rewriting.
func (l *Ledger) measureReserve(owner work.Owner) {
	r, start := &l.memoryReserve, l.starts[owner]
	grown := max(l.Store.Holding(start.tenant, owner)+l.inFlight[owner]-start.held, 0)
	// The history of a deletion can exceed the owner's share, and must not count against the others.
	r.add(owner, min(grown, r.share(owner, l.memory.Capacity/memoryReserveDivisor))-r.taken[owner])
}
