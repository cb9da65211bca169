package admission

import (
	"cmp"
	"fmt"
	"math"
	"sync"
	"time"

	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/store"
)

const (
	// MinLimit is the smallest limit that operators can give a tenant, in bytes. It is also how much an owner
	// may take from the reserve.
	MinLimit = 64 << 10
	// Revocations may exceed a limit by that limit divided by excessDivisor.
	excessDivisor = 8
	// In each logPeriod, an owner may add logFactor times its limit to the log.
	logFactor = 2
	logPeriod = time.Hour
	// Removals beyond the room run side by side until their owner has wasted its limit divided by wasteDivisor.
	wasteDivisor = 4
	// unlimitedWaste takes the place of that amount for an owner without a limit, in bytes.
	unlimitedWaste = 1 << 20
)

// Limits enforces the limits of owners on one node. The zero value is ready for use. It is safe for concurrent use.
type Limits struct {
	// mu guards the fields below.
	mu       sync.Mutex
	accounts map[accountKey]account
	// periodEnd is when the accounts start again.
	periodEnd time.Time
	// reserve lets an owner revoke although it is far above its limit, because an operator has lowered that.
	reserve reserve
}

// An accountKey includes the limit, so that an account starts again when an operator changes the limit.
type accountKey struct {
	owner work.Owner
	limit int64
}

// An account counts the bytes that an owner has added to the log in this period.
type account struct {
	// logged counts the commands within the limit.
	logged int64
	// wasted counts the removals beyond the room that had little or no effect, or have no outcome yet.
	wasted int64
	// inFlight is the number of commands that have no outcome yet.
	inFlight int
}

// A payer is an account that a command is charged to. It has the hourly allowances of this many tenants.
type payer struct {
	owner   work.Owner
	tenants int
}

// payers yields the owner of c, and then its actor if that can rename its tenants at will.
func (c *Claim) payers(yield func(payer) bool) {
	if yield(payer{c.owner, 1}) && c.maxTenants > 0 {
		yield(payer{work.Owner{Kind: "caller", Name: c.actor}, c.maxTenants})
	}
}

// RequireWithinLimit returns the error that the limit of c's owner would cause if c were proposed now. It is for
// previews of commands that grant access.
func RequireWithinLimit(s *store.Store, c *store.Command) error {
	claim := Claim{owner: c.Owner(), growth: c.Growth(), limit: c.Limit, compiledSize: c.CompiledSize}
	return claim.requireSize(s.OwnerSize(c.Tenant, claim.owner)+c.CompiledSize, c.Limit)
}

// requireSize returns an error if c would make its owner, which has the given size, larger than maxSize.
func (c *Claim) requireSize(size, maxSize int64) error {
	if c.limit == 0 || c.growth == 0 || size+c.growth <= maxSize {
		return nil
	}
	uses := fmt.Sprintf("%s uses %d KiB", c.owner, size>>10)
	if c.compiledSize > 0 {
		uses += fmt.Sprintf(", of which the compiled schema takes %d KiB", c.compiledSize>>10)
	}
	return &commitlog.StoreFullError{
		IsLimit: true, Message: fmt.Sprintf("%s, and this write would exceed its limit of %d KiB", uses, c.limit>>10),
		Fix: "delete data, whose space is free once it has left the history",
	}
}

// require returns an error if c would exceed the limit of its owner, which has the given size. If revokes is set, c
// may use the reserve.
func (l *Limits) require(c *Claim, size int64, revokes bool) error {
	maxSize := c.limit
	if revokes {
		maxSize += c.limit / excessDivisor
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	sizeErr, logErr := c.requireSize(size, maxSize), l.requireLogLocked(c, revokes)
	if size+c.growth <= c.limit {
		l.reserve.release(c.owner)
	}
	if sizeErr != nil && logErr == nil && revokes && c.mayUseReserve {
		l.reserve.refund(c.owner, size)
		// The limits have no total that owners would have to divide.
		if l.reserve.take(c.owner, c.growth, math.MaxInt32, MinLimit) {
			return nil
		}
	}
	return cmp.Or(sizeErr, logErr)
}

// requireLogLocked returns an error if one of c's payers may not add c to the log in this period.
func (l *Limits) requireLogLocked(c *Claim, revokes bool) error {
	if c.isLogged {
		return nil
	}
	l.renewLocked()
	allowance := float64(c.limit) * logFactor
	if revokes {
		allowance += max(allowance/excessDivisor, MinLimit)
	}
	for p := range c.payers {
		logged := l.accounts[accountKey{p.owner, c.limit}].logged
		// The product could overflow an integer.
		if float64(logged+c.logBytes()) <= allowance*float64(p.tenants) {
			continue
		}
		limit := fmt.Sprintf("its limit of %d KiB", c.limit>>10)
		if p.owner != c.owner {
			limit = fmt.Sprintf("the limit of %d KiB for each tenant that it may have (max-tenants=%d)", c.limit>>10, p.tenants)
		}
		return &commitlog.StoreFullError{
			IsLimit: true,
			Message: fmt.Sprintf("%s has added %d KiB to the log in this hour, and this write would exceed twice %s", p.owner, logged>>10, limit),
			Fix:     fmt.Sprintf("wait %v", time.Until(l.periodEnd).Round(time.Second)),
		}
	}
	return nil
}

// mayRemove reports whether c, which would remove stored things if it were the next command, may pass now. A command in
// flight may remove the same things or break a precondition. So once much has been wasted in this way, c must go alone.
func (l *Limits) mayRemove(c *Claim) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.renewLocked()
	for p := range c.payers {
		a := l.accounts[accountKey{p.owner, c.limit}]
		if a.inFlight > 0 && a.wasted+c.logBytes() > cmp.Or(c.limit/wasteDivisor, unlimitedWaste) {
			return false
		}
	}
	return true
}

// add adds to the accounts of c's payers.
func (l *Limits) add(c *Claim, more account) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.renewLocked()
	for p := range c.payers {
		key := accountKey{p.owner, c.limit}
		sum := l.accounts[key]
		// The period may have ended while the command was in flight.
		l.accounts[key] = account{sum.logged + more.logged, max(sum.wasted+more.wasted, 0), max(sum.inFlight+more.inFlight, 0)}
	}
}

// renewLocked begins a new period if the last one has ended.
func (l *Limits) renewLocked() {
	if now := time.Now(); !now.Before(l.periodEnd) {
		l.periodEnd = now.Add(logPeriod)
		l.accounts = map[accountKey]account{}
	}
}
