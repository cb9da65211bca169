package admission

import (
	"cmp"
	"fmt"
	"sync"
	"time"

	"github.com/pemba-authz/pemba/cluster/member"
	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/store"
)

const (
	// MinLimit is the smallest limit that operators can give a tenant, in bytes.
	MinLimit = 64 << 10
	// Revocations may exceed a limit by that limit divided by excessDivisor, and at least by MinLimit.
	excessDivisor = 8
	// In each logPeriod, an owner may add logFactor times its limit to the log.
	logFactor = 2
	logPeriod = time.Hour
)

// Limits enforces the limits of owners on one node. The zero value is ready for use. It is safe for concurrent use.
type Limits struct {
	// mu guards the fields below, and the accounts.
	mu       sync.Mutex
	accounts map[work.Owner]*account
	// periodEnd is when the counts of the log start again.
	periodEnd time.Time
}

// An account describes an owner that has a limit. It starts afresh when an operator changes the limit.
type account struct {
	// limit and size are those that the owner had at its last command.
	limit, size int64
	// base is the size from which the excess for revocations counts. It is above the limit if the owner was
	// already larger when it got the limit.
	base int64
	// logged is what the owner has added to the log in this period, in bytes.
	logged int64
	// failed is the bytes of the deletions beyond the limit that have failed in this period.
	failed int64
}

// excess returns by how many bytes c may exceed a limit.
func (c *Claim) excess(limit int64) int64 {
	if !c.revokes {
		return 0
	}
	return max(limit/excessDivisor, MinLimit)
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
	return &member.StoreFullError{
		IsLimit: true, Message: fmt.Sprintf("%s, and this write would exceed its limit of %d KiB", uses, c.limit>>10),
		Fix: "delete data, whose space is free once it has left the history",
	}
}

// require returns an error if c would exceed the limit of its owner, which has the given size in s.
func (l *Limits) require(s *store.Store, c *Claim, size int64) error {
	l.mu.Lock()
	a := l.accountOf(c, size)
	a.size = size
	a.base = max(a.limit, min(a.base, size))
	current, periodEnd := *a, l.periodEnd
	l.mu.Unlock()

	maxSize := c.limit
	if c.revokes {
		maxSize = current.base + c.excess(c.limit)
	}
	err := cmp.Or(c.requireSize(size, maxSize), c.requireLog(current.logged, periodEnd))
	c.isOverLimit = err != nil && c.deletesStored(s, current.failed < MinLimit)
	if c.isOverLimit {
		return nil
	}
	return err
}

// requireLog returns an error if c's owner, which has added logged bytes to the log in this period, may not add c.
func (c *Claim) requireLog(logged int64, periodEnd time.Time) error {
	maxLogged := logFactor * c.limit
	if c.isLogged || logged+c.logBytes() <= maxLogged+c.excess(maxLogged) {
		return nil
	}
	return &member.StoreFullError{
		IsLimit: true,
		Message: fmt.Sprintf("%s has added %d KiB to the log in this hour, and this write would exceed twice its limit of %d KiB", c.owner, logged>>10, c.limit>>10),
		Fix:     fmt.Sprintf("wait %v", time.Until(periodEnd).Round(time.Second)),
	}
}

// accountOf returns the account of c's owner, which has the given size. The caller must hold l.mu.
func (l *Limits) accountOf(c *Claim, size int64) *account {
	if now := time.Now(); !now.Before(l.periodEnd) {
		l.periodEnd = now.Add(logPeriod)
		// An owner above its limit keeps its base, or it would get another eighth in each period.
		kept := map[work.Owner]*account{}
		for owner, a := range l.accounts {
			if a.size > a.limit {
				kept[owner] = &account{limit: a.limit, size: a.size, base: a.base}
			}
		}
		l.accounts = kept
	}
	a := l.accounts[c.owner]
	if a == nil || a.limit != c.limit {
		a = &account{limit: c.limit, base: size}
		l.accounts[c.owner] = a
	}
	return a
}

// update changes the account of an owner, if it has one.
func (l *Limits) update(owner work.Owner, change func(*account)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if a := l.accounts[owner]; a != nil {
		change(a)
	}
}
