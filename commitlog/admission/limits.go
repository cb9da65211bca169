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
	// wasted counts the deletions beyond it that had little or no effect.
	wasted int64
	// inFlight is the number of deletions beyond the limit that have no outcome yet.
	inFlight int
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

// require returns an error if c would exceed the limit of its owner, which has the given size in s.
func (l *Limits) require(s *store.Store, c *Claim, size int64) error {
	a, periodEnd := l.add(c, account{})
	maxSize := c.limit
	if c.revokes {
		maxSize += c.limit / excessDivisor
	}
	sizeErr, logErr := c.requireSize(size, maxSize), c.requireLog(a.logged, periodEnd)
	err := cmp.Or(sizeErr, logErr)
	c.isOverLimit = err != nil && c.deletesStored(s, a)
	if c.isOverLimit {
		return nil
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	if size+c.growth <= c.limit {
		l.reserve.release(c.owner)
	}
	if sizeErr != nil && logErr == nil && c.mayUseReserve {
		l.reserve.refund(c.owner, size)
		// The limits have no total that owners would have to divide.
		if l.reserve.take(c.owner, c.growth, math.MaxInt32, MinLimit) {
			return nil
		}
	}
	return err
}

// requireLog returns an error if c's owner, which has added logged bytes to the log in this period, may not add c.
func (c *Claim) requireLog(logged int64, periodEnd time.Time) error {
	maxLogged := logFactor * c.limit
	if c.revokes {
		maxLogged += max(maxLogged/excessDivisor, MinLimit)
	}
	if c.isLogged || logged+c.logBytes() <= maxLogged {
		return nil
	}
	return &commitlog.StoreFullError{
		IsLimit: true,
		Message: fmt.Sprintf("%s has added %d KiB to the log in this hour, and this write would exceed twice its limit of %d KiB", c.owner, logged>>10, c.limit>>10),
		Fix:     fmt.Sprintf("wait %v", time.Until(periodEnd).Round(time.Second)),
	}
}

// add adds to the account of c's owner. It returns the sum, and the end of the period.
func (l *Limits) add(c *Claim, more account) (account, time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if now := time.Now(); !now.Before(l.periodEnd) {
		l.periodEnd = now.Add(logPeriod)
		l.accounts = map[accountKey]account{}
	}
	key := accountKey{c.owner, c.limit}
	sum := l.accounts[key]
	sum.logged += more.logged
	sum.wasted += more.wasted
	sum.inFlight = max(sum.inFlight+more.inFlight, 0)
	l.accounts[key] = sum
	return sum, l.periodEnd
}
