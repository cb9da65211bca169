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
	// excessDivisor lets revocations exceed an owner's limit by 1/excessDivisor of that limit.
	excessDivisor = 8
	// In each logPeriod, an owner may add logFactor times its limit to the log.
	logFactor = 2
	logPeriod = time.Hour
	// wasteDivisor limits the log space wasted by removals that have no effect. Once the waste reaches
	// 1/wasteDivisor of an owner's limit, its over-limit removals are admitted one at a time.
	wasteDivisor = 4
	// unlimitedWaste is the waste threshold, in bytes, for owners that have no limit; see wasteDivisor.
	unlimitedWaste = 1 << 20
)

// Limits enforces each owner's storage limit and hourly log allowance on one node. The zero value is ready
// for use. Limits is safe for concurrent use.
type Limits struct {
	// mu guards the fields below.
	mu       sync.Mutex
	accounts map[accountKey]account
	// periodEnd is when the accounts are next reset.
	periodEnd time.Time
	// reserve lets an owner revoke access even if it is far above its limit, which happens when an operator
	// lowers the limit.
	reserve reserve
}

// An accountKey identifies an account. It includes the limit, so that the owner gets a new account when an
// operator changes the limit.
type accountKey struct {
	owner work.Owner
	limit int64
}

// An account counts the bytes that an owner has added to the log in this period.
type account struct {
	// logged is the total size of the commands that were admitted within the limit.
	logged int64
	// wasted is the total size of over-limit removals that had little or no effect. A removal counts as
	// wasted until its outcome is known.
	wasted int64
	// inFlight is the number of commands that have no outcome yet.
	inFlight int
}

// A payer is an owner or a caller that is charged for a command. The tenants field multiplies its hourly log
// allowance.
type payer struct {
	owner   work.Owner
	tenants int
}

// payers yields the payers for c, starting with its owner. A caller with a max-tenants limit is charged as
// well. Otherwise the caller could get a new allowance just by using a new tenant name.
func (c *Claim) payers(yield func(payer) bool) {
	if yield(payer{c.owner, 1}) && c.maxTenants > 0 {
		yield(payer{work.Owner{Kind: "caller", Name: c.actor}, c.maxTenants})
	}
}

// RequireWithinLimit returns an error if proposing c now would exceed the storage limit of its owner. It is
// used to preview commands that grant access.
func RequireWithinLimit(s *store.Store, c *store.Command) error {
	claim := Claim{owner: c.Owner(), growth: c.Growth(), limit: c.Limit, compiledSize: c.CompiledSize}
	return claim.requireSize(s.OwnerSize(c.Tenant, claim.owner)+c.CompiledSize, c.Limit)
}

// requireSize returns an error if c would grow its owner's data beyond maxSize, given the data's current size
// in bytes.
func (c *Claim) requireSize(size, maxSize int64) error {
	if c.limit == 0 || c.growth == 0 || size+c.growth <= maxSize {
		return nil
	}
	uses := fmt.Sprintf("%s uses %d KiB", c.owner, size>>10)
	if c.compiledSize > 0 {
		uses += fmt.Sprintf(", of which the compiled schema takes %d KiB", c.compiledSize>>10)
	}
	return &commitlog.StoreFullError{
		IsLimit: true,
		Message: fmt.Sprintf("%s, and this write would exceed its limit of %d KiB", uses, c.limit>>10),
		Fix:     "delete data, whose space is free once it has left the history",
	}
}

// require checks that c fits within its owner's limit, given the owner's current size. A command that revokes
// access may use the reserve.
func (l *Limits) require(c *Claim, size int64, revokes bool) error {
	maxSize := c.limit
	if revokes {
		maxSize += c.limit / excessDivisor
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	sizeErr := c.requireSize(size, maxSize)
	logErr := l.requireLogLocked(c, revokes)
	if size+c.growth <= c.limit {
		l.reserve.release(c.owner)
	}
	if sizeErr != nil && logErr == nil && revokes && c.mayUseReserve {
		l.reserve.refund(c.owner, size)
		// This reserve has no total capacity, only a limit for each owner.
		if l.reserve.take(c.owner, c.growth, math.MaxInt32, MinLimit) {
			return nil
		}
	}
	return cmp.Or(sizeErr, logErr)
}

// requireLogLocked returns an error if c would exceed the hourly log allowance of one of its payers.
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
		// Use floating point, because the product could overflow an int64.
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

// mayRemove reports whether c, a removal by an owner that is over its limit, may be admitted now.
//
// Such a removal can turn out to be wasted log space: commands in flight may remove the same data first, or
// break its precondition. A payer that has wasted too much must therefore wait until it has no other command
// in flight.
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

// add adds the given amounts to the account of each payer for c.
func (l *Limits) add(c *Claim, more account) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.renewLocked()
	for p := range c.payers {
		key := accountKey{p.owner, c.limit}
		sum := l.accounts[key]
		// Clamp at zero, because the accounts may have been reset while the command was in flight.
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
