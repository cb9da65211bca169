package admission

import (
	"fmt"
	"sync"

	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/store"
)

// A Ledger measures memory use again whenever commands have added an estimated capacity/measuresPerCapacity
// bytes. It must measure often, because the estimates can be far too low.
const measuresPerCapacity = 1024

// A Ledger admits or rejects the commands of one log, and tracks the resources of the commands in flight. Its
// state is not replicated, so Store.Apply must not depend on it. Do not change the exported fields after the
// first use. A Ledger is safe for concurrent use.
type Ledger struct {
	Store *store.Store
	// Measure returns the current memory use and capacity.
	Measure func() Memory
	// Limits is shared by all ledgers on a node, so that evicting a log does not reset its owner's allowance.
	Limits *Limits

	// mu guards the fields below.
	mu sync.Mutex
	// memory is the last result of Measure. It is valid only if isMeasured is true.
	memory     Memory
	isMeasured bool
	// overdraft is the number of bytes by which the largest owner exceeded Memory.MaxShare at the last
	// measurement.
	overdraft int64
	// unmeasured estimates the memory growth that the last measurement has missed. It covers commands that
	// were still in flight then, and commands admitted later.
	unmeasured int64
	// inFlight is the estimated growth of each owner's admitted but unsettled commands. allInFlight is the
	// sum over all owners.
	inFlight    map[work.Owner]int64
	allInFlight int64

	memoryReserve, diskReserve reserve
}

// Expire invalidates the ledger's last memory measurement. Call it when something other than the ledger's own
// commands may have changed the memory use.
func (l *Ledger) Expire() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.isMeasured = false
}

// Admit returns an error if there is not enough memory, disk space or quota for c. The error is a
// *commitlog.StoreFullError, or wraps commitlog.ErrDiskFull. If Admit succeeds, the caller must call Settle
// once the command has an outcome or will not be sent.
func (l *Ledger) Admit(c *Claim, disk Disk) error {
	if c.data == nil {
		return nil
	}

	l.mu.Lock()
	defer l.mu.Unlock()

	c.isOverLimit = false
	var err error
	if c.hasAllowance {
		err = l.takePrepaid(c, disk, work.Owner{Kind: c.owner.Kind, Name: c.owner.Name, Caller: "allowances"})
	} else if err = l.take(c, disk, false); err != nil {
		err = l.takeByEffect(c, disk, err)
	}
	if err != nil {
		return err
	}

	switch {
	case c.isOverLimit:
		l.Limits.add(c, account{inFlight: 1, wasted: c.logBytes()})
	case c.limit > 0 && !c.isLogged:
		c.isLogged = true
		l.Limits.add(c, account{inFlight: 1, logged: c.logBytes()})
	case c.limit > 0:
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

// Settle records that c is no longer in flight. If the command was applied, out is its outcome, and l.Store
// must already include its changes. Settle does nothing if c was not admitted.
func (l *Ledger) Settle(c *Claim, out store.Outcome) {
	if !c.isInFlight {
		return
	}
	c.isInFlight = false
	if c.isCounted() {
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

// take checks that c fits within its owner's limit, the memory and the disks. A command that revokes access
// may use the reserves. The caller must hold l.mu, here and in all methods below.
func (l *Ledger) take(c *Claim, disk Disk, revokes bool) error {
	if c.limit > 0 {
		size := l.Store.OwnerSize(c.tenant, c.owner) + l.inFlight[c.owner] + c.compiledSize
		if err := l.Limits.require(c, size, revokes); err != nil {
			return err
		}
	}
	if err := l.takeMemory(c, revokes); err != nil {
		return err
	}
	if disk.Shortage != nil && !revokes {
		return disk.Shortage
	}
	return l.takeDisk(c, disk, c.owner)
}

// takeByEffect reconsiders a command that l.take has rejected with the given error. It admits the command if
// it only removes data, or if it revokes access and fits into the reserves.
func (l *Ledger) takeByEffect(c *Claim, disk Disk, rejection error) error {
	switch effect := c.effect(l.Store, l.inFlight[c.owner] > 0); {
	case effect == Removes && l.Limits.mayRemove(c):
		err := l.takePrepaid(c, disk, work.Owner{Kind: c.owner.Kind, Name: c.owner.Name, Caller: "removals"})
		c.isOverLimit = err == nil
		return err
	case effect == Restricts:
		return l.take(c, disk, true)
	}
	return rejection
}

// takePrepaid admits a command that is exempt from its owner's limit. It fails only if c would exhaust the
// node's memory or disk.
//
// If the disk is almost full, c is charged to the given payer. The payer has its own share of the disk
// reserve, which the owner's bans cannot use up.
func (l *Ledger) takePrepaid(c *Claim, disk Disk, payer work.Owner) error {
	if m := l.measure(); c.growth > maxDeletionGrowth && m.Capacity > 0 && c.growth > m.leftForRevocations() {
		return memoryFull(fmt.Sprintf("the data on %s exceeds the %d KiB for it by a quarter", m.Node, m.Capacity>>10))
	}
	return l.takeDisk(c, disk, payer)
}

// takeDisk charges c to payer's share of the disk reserve if the disks are almost full. It returns an error
// if c does not fit into that share.
func (l *Ledger) takeDisk(c *Claim, disk Disk, payer work.Owner) error {
	if disk.Shortage == nil {
		l.diskReserve = reserve{}
	} else if !l.diskReserve.take(payer, c.logBytes(), min(disk.Free, disk.Reserve-l.diskReserve.total), 0) {
		return fmt.Errorf("%w, and %s has used its share of the reserve for revocations", disk.Shortage, c.owner)
	}
	return nil
}

// takeMemory returns an error unless c fits into its owner's share of the memory, or else into the reserve.
func (l *Ledger) takeMemory(c *Claim, revokes bool) error {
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
		// Another owner may hold more than the maximum share. Ignore the excess, so that it does not block
		// this owner's writes.
		others -= l.overdraft
	}
	share := work.Share(work.DataPart, m.Capacity, max(others, 0), 0)

	if held+c.growth <= share {
		l.memoryReserve.release(c.owner)
		return nil
	}
	if revokes && held+c.growth <= share+share/shareExcessDivisor {
		return nil
	}

	what := fmt.Sprintf("%s holds %d KiB and would exceed its share of the %d KiB for stored data on %s", c.owner, held>>10, m.Capacity>>10, m.Node)
	if revokes && c.mayUseReserve {
		l.memoryReserve.refund(c.owner, held)
		if l.memoryReserve.take(c.owner, c.growth, m.leftForRevocations(), m.Capacity/reserveDivisor) {
			return nil
		}
		what = fmt.Sprintf("%s has used its share of the reserve for revocations on %s", c.owner, m.Node)
	}
	return memoryFull(what)
}

func memoryFull(what string) error {
	return &commitlog.StoreFullError{
		Message: "the memory is almost full: " + what,
		Fix:     "delete data, whose space is free once it has left the history, or raise --memory-limit",
	}
}

// measure estimates the memory use after all commands in flight have been applied.
func (l *Ledger) measure() Memory {
	if !l.isMeasured || (l.memory.Capacity > 0 && l.unmeasured-l.allInFlight > l.memory.Capacity/measuresPerCapacity) {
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
