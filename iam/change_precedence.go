package iam

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"time"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/tuple"
)

// This file implements precedence claims, which keep removals from being starved.
//
// Changes use optimistic concurrency. An attacker who keeps rewriting a record, such as their own account or
// the organization, could make every removal that reads the record fail with a conflict. So after repeated
// conflicts, a removal stores a claim on the contested record or tuple set, and other changes that write it
// wait until the claim ends. The claim is stored because the other writer may use another node. A claim only
// delays changes, and never affects an access decision.

const (
	// precedenceTime is the duration of a claim, during which other changes wait for the removal.
	precedenceTime = 2 * time.Second
	// maxPrecedenceLead is how far in the future a valid claim can end. A claim that ends later is ignored,
	// because it must have been stored before the cluster's time was set back.
	maxPrecedenceLead = time.Minute
	// conflictsBeforeClaim is the number of conflicts after which a removal claims precedence.
	conflictsBeforeClaim = 2
	// maxRemovalAttempts replaces maxAttempts for removals. With backoff, the attempts take about 25 seconds.
	// Only sign-ins and other removals ignore precedence claims. Neither can be repeated indefinitely, so
	// this is long enough to outlast them.
	maxRemovalAttempts = 100
	// removalBackoffStep sets the backoff between attempts of a removal. After n conflicts, the removal
	// sleeps for a random time of up to n steps.
	removalBackoffStep = 10 * time.Millisecond
)

// precedenceKey returns the key of the record that stores a precedence claim. The name identifies the claimed
// data, and is either a record key or a tupleSetName. The record's value is the time at which the claim ends.
func precedenceKey(name string) string {
	sum := sha256.Sum256([]byte(name))
	return fmt.Sprintf("precedence/%x", sum[:16])
}

func tupleSetName(k tuple.Key) string { return k.Object.String() + "#" + k.Relation }

// claimedFor returns the remaining duration of the precedence claim with this key, or 0 if there is no claim.
func (c *change) claimedFor(key string) time.Duration {
	var end int64
	if found, err := load(c.view, key, &end); err != nil || !found {
		return 0
	}
	if left := time.Duration(end - c.view.Time); left > 0 && left < maxPrecedenceLead {
		return min(left, precedenceTime)
	}
	return 0
}

// isRemoval reports whether the change only removes or disables stored data.
func (c *change) isRemoval() bool {
	j, err := c.summarizeEffects()
	return err == nil && (j.effect == narrows || j.effect == disables)
}

// awaitPrecedence waits until none of the records and tuples that the change writes is under a precedence
// claim. A change that is itself a removal does not wait.
func (c *change) awaitPrecedence() error {
	var left time.Duration
	for _, u := range c.write.Records {
		left = max(left, c.claimedFor(precedenceKey(u.Key)))
	}
	for _, u := range c.write.Updates {
		left = max(left, c.claimedFor(precedenceKey(tupleSetName(u.Tuple.Key()))))
	}
	if left == 0 || c.isRemoval() {
		return nil
	}
	return authz.Sleep(c.ctx, left)
}

// prepareRetry handles a commit that failed with a conflict, and reports whether the change should be
// retried. count is the number of conflicts so far, including this one. If the change is a removal that keeps
// conflicting, prepareRetry claims precedence on the contested data and backs off.
func (c *change) prepareRetry(conflict error, count int) (isRetried bool, err error) {
	if count < conflictsBeforeClaim || !c.isRemoval() {
		return count < maxAttempts, nil
	}
	if key, ok := c.contested(conflict); ok && c.claimedFor(key) < precedenceTime/2 {
		claim := c.s.systemChange(c.ctx, c.view)
		claim.organizations = c.organizations
		// Exempt the claim from the quota. This cannot be abused, because every claim results from a conflict
		// with a committed change, and that change was charged.
		claim.write.IsMaintenance = false
		claim.write.IsPrepaid = true
		claim.put(key, c.view.Time+int64(precedenceTime))
		claim.expire(key, precedenceTime)
		// Ignore errors, because the removal may succeed even without the claim.
		_, _ = claim.commit(maintenanceCaller)
	}
	return count < maxRemovalAttempts, authz.Sleep(c.ctx, rand.N(time.Duration(count)*removalBackoffStep))
}

// contested finds the record or tuple set that caused a conflict, and returns the key of its precedence
// claim.
func (c *change) contested(conflict error) (key string, ok bool) {
	e, ok := errors.AsType[*Error](conflict)
	if !ok {
		return "", false
	}
	i, err := strconv.Atoi(e.Metadata["index"])
	if err != nil || i >= len(c.write.Require) {
		return "", false
	}
	switch r := c.write.Require[i]; r.Kind {
	case authz.RecordUnchanged, authz.RecordIs:
		return precedenceKey(r.Record), true
	case authz.TupleExists, authz.RelationUnmodified:
		return precedenceKey(tupleSetName(r.Key)), true
	}
	return "", false
}
