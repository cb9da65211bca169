package decisionlog

import "unique"

// An Owner is the party whose share of the buffer a line uses. It is a tenant, a caller, or a caller of a
// tenant. The zero Owner stands for lines whose owner is unknown.
type Owner struct{ Tenant, Caller string }

// An ownerID is an interned Owner. It does not keep the memory of a request alive.
type ownerID = unique.Handle[Owner]

var unknownOwner = unique.Make(Owner{})

// shareOf returns how much of some space a single owner may use.
func shareOf(space int64) int64 { return space / 4 * 3 }

// A tally holds a sum for each owner.
type tally map[ownerID]int64

// maxOwners limits the owners in a tally.
const maxOwners = 10_000

// add adds n to the sum of owner. If the tally is full, new owners count as unknownOwner.
func (t tally) add(owner ownerID, n int64) {
	if len(t) >= maxOwners && t[owner] == 0 {
		owner = unknownOwner
	}
	t[owner] += n
}
