package cluster

import "github.com/pemba-authz/pemba/store"

// A reserve records how much each owner has taken from the memory that a full store keeps for
// revocations. The zero value is an unused reserve.
type reserve struct {
	uses map[store.Owner]reserveUse
	// total is how much the owners have grown by using the reserve, in bytes. Unlike the amounts in uses,
	// it includes growth beyond the estimates.
	total int64
	// inherited is what owners may have taken under other leaders, in bytes.
	inherited int64
}

// A reserveUse is what one owner has taken, and what it held before that, in bytes.
type reserveUse struct{ taken, heldBefore int64 }

func (r *reserve) takenBy(owner store.Owner) int64 { return r.uses[owner].taken }

// take charges c to its owner, which now holds the given number of bytes.
func (r *reserve) take(c *claim, held int64) {
	if r.uses == nil {
		r.uses = map[store.Owner]reserveUse{}
	}
	use, isKnown := r.uses[c.owner]
	if !isKnown {
		use.heldBefore = held
	}
	use.taken += c.bytes
	r.uses[c.owner] = use
	r.total += c.bytes
}

// exclude notes that c makes its owner grow without the reserve.
func (r *reserve) exclude(c *claim) {
	if use, isKnown := r.uses[c.owner]; isKnown {
		use.heldBefore += c.bytes
		r.uses[c.owner] = use
	}
}

// refund returns to each owner what it no longer holds. A deletion therefore counts only when its
// memory is free, and an owner gains nothing by deleting and rewriting.
func (r *reserve) refund(now *shares) {
	r.total = 0
	for owner, use := range r.uses {
		grown := now.holdings[owner].Bytes - use.heldBefore
		use.taken = min(use.taken, grown)
		if use.taken <= 0 {
			delete(r.uses, owner)
			continue
		}
		r.uses[owner] = use
		r.total += grown
	}
}
