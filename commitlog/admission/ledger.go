package admission

import (
	"fmt"
	"sync"

	"github.com/pemba-authz/pemba/commitlog"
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
	// overdraft is by how much the largest owner exceeded Memory.MaxShare at that measurement.
	overdraft int64
	// unmeasured is the growth of the commands that were in flight at that measurement or have been admitted since.
	unmeasured int64
	// inFlight is the growth of each owner's commands that are admitted and not settled, and allInFlight is the sum.
	inFlight    map[work.Owner]int64
	allInFlight int64

	memoryReserve, diskReserve reserve
}

// Expire makes the ledger measure the memory again. Call it when something other than its own commands may have
// changed the result.
func (l *Ledger) Expire() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.isMeasured = false
}

// Admit returns an error if there is no room for c. The error is a *commitlog.StoreFullError, or wraps
// commitlog.ErrDiskFull. Otherwise the caller must call Settle when the command has its outcome or will not be sent.
func (l *Ledger) Admit(c *Claim, disk Disk) error {
	if c.data == nil {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if c.limit > 0 {
		size := l.Store.OwnerSize(c.tenant, c.owner) + l.inFlight[c.owner] + c.compiledSize
		if err := l.Limits.require(l.Store, c, size); err != nil {
			return err
		}
	}
	if err := l.takeMemory(c); err != nil {
		return err
	}
	if err := l.takeDisk(c, disk); err != nil {
		return err
	}

	if c.limit > 0 && !c.isLogged && !c.isOverLimit {
		c.isLogged = true
		l.Limits.add(c, account{logged: c.logBytes()})
	}
	if c.isOverLimit {
		l.Limits.add(c, account{inFlight: 1})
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
	if c.isOverLimit {
		l.Limits.add(c, c.settlement(out))
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.allInFlight -= c.growth
	l.inFlight[c.owner] -= c.growth
	if l.inFlight[c.owner] == 0 {
		delete(l.inFlight, c.owner)
	}
}

// takeDisk returns an error if the disks have no room for c. The caller of this and the following methods must hold mu.
func (l *Ledger) takeDisk(c *Claim, disk Disk) error {
	switch {
	case disk.Shortage == nil:
		l.diskReserve = reserve{}
	case !c.revokes:
		return disk.Shortage
	case !l.diskReserve.take(c.owner, c.logBytes(), min(disk.Free, disk.Reserve-l.diskReserve.total), 0):
		return fmt.Errorf("%w, and %s has used its share of the reserve for revocations", disk.Shortage, c.owner)
	}
	return nil
}

// takeMemory returns an error unless c fits into its owner's share of the memory, or else into the reserve.
func (l *Ledger) takeMemory(c *Claim) error {
	if c.growth == 0 {
		return nil
	}
	m := l.measure()
	if m.Capacity == 0 || m.Used+c.growth <= m.MaxShare() {
		l.memoryReserve = reserve{}
		return nil
	}
	held := l.Store.Holding(c.tenant, c.owner) + l.inFlight[c.owner]
	others := m.Used - held
	if held <= m.MaxShare() {
		// What another owner holds beyond the largest share must not end this owner's grants.
		others -= l.overdraft
	}
	share := work.Share(work.DataPart, m.Capacity, max(others, 0), 0)
	if held+c.growth <= share {
		l.memoryReserve.release(c.owner)
		return nil
	}
	if c.revokes && held+c.growth <= share+share/shareExcessDivisor {
		return nil
	}
	what := fmt.Sprintf("%s holds %d KiB and would exceed its share of the %d KiB for stored data on %s", c.owner, held>>10, m.Capacity>>10, m.Node)
	if c.mayUseReserve {
		l.memoryReserve.refund(c.owner, held)
		if l.memoryReserve.take(c.owner, c.growth, m.Capacity+m.Capacity/maxExcessDivisor-m.Used, m.Capacity/reserveDivisor) {
			return nil
		}
		what = fmt.Sprintf("%s has used its share of the reserve for revocations on %s", c.owner, m.Node)
	}
	return &commitlog.StoreFullError{
		Message: "the memory is almost full: " + what, Fix: "delete data, whose space is free once it has left the history, or raise --memory-limit",
	}
}

// measure returns the memory as it will be when all commands in flight are applied.
func (l *Ledger) measure() Memory {
	if !l.isMeasured || l.memory.Capacity > 0 && l.unmeasured-l.allInFlight > l.memory.Capacity/measuresPerCapacity {
		l.memory = l.Measure()
		l.isMeasured = true
		l.unmeasured = l.allInFlight
		l.overdraft = 0
		if maxShare := l.memory.MaxShare(); maxShare > 0 && l.memory.Used > maxShare {
			l.overdraft = max(l.Store.LargestHolding()-maxShare, 0)
		}
	}
	m := l.memory
	m.Used += l.unmeasured
	return m
}
