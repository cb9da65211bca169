package admission

import "github.com/pemba-authz/pemba/internal/work"

// A reserve is the room for revocations that a full memory, a full disk or a limit would refuse. The zero value is unused.
type reserve struct {
	uses map[work.Owner]use
	// total is what all owners have taken, in bytes.
	total int64
}

// A use is what an owner has taken from a reserve, and the least that it has held since it began to do so, in bytes.
type use struct{ taken, leastHeld int64 }

// take charges bytes to an owner and returns true, unless that exceeds its share of the reserve, of which free bytes
// are left. A limit of 0 means none.
func (r *reserve) take(owner work.Owner, bytes, free, limit int64) bool {
	u := r.uses[owner]
	u.taken += bytes
	if u.taken > work.Share(work.DataPart, r.uses[owner].taken+free, 0, limit) {
		return false
	}
	r.set(owner, u)
	return true
}

// refund returns to an owner what it has taken and no longer holds. So a deletion counts only when its memory
// is free, and an owner gains nothing by deleting and rewriting.
func (r *reserve) refund(owner work.Owner, held int64) {
	u, isKnown := r.uses[owner]
	if !isKnown || held < u.leastHeld {
		u.leastHeld = held
	}
	u.taken = min(u.taken, held-u.leastHeld)
	r.set(owner, u)
}

// release forgets an owner that no longer needs the reserve.
func (r *reserve) release(owner work.Owner) {
	r.total -= r.uses[owner].taken
	delete(r.uses, owner)
}

func (r *reserve) set(owner work.Owner, u use) {
	if r.uses == nil {
		r.uses = map[work.Owner]use{}
	}
	r.total += u.taken - r.uses[owner].taken
	r.uses[owner] = u
}
