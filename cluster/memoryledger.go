package cluster

import (
	"fmt"
	"sync"

	"github.com/pemba-authz/pemba/cluster/member"
	"github.com/pemba-authz/pemba/store"
)

const (
	// openPart is the part of the store that every owner may fill. The rest is the last tenth.
	openPart = 0.9
	// crowdedPart is the part of the store that the tenants of one creator may fill while they
	// together hold more than an equal share for each creator.
	crowdedPart = 0.95
	// measuresPerLimit is how often the ledger measures an almost full store while commands that would
	// fill the whole memory are applied. Between measurements it relies on their estimates.
	measuresPerLimit = 1024
	// maxUnderestimate is the factor by which a command can take more memory than its claim. That happens
	// if its tuples bring new shapes and need many keys in the store's index.
	maxUnderestimate = 16
)

// almostFull is the beginning of every refusal.
const almostFull = "the cluster's memory is almost full"

// A claim is the memory that one command needs.
type claim struct {
	owner store.Owner
	// creator is the owner's store.Holding.Creator, in case that the owner does not exist yet.
	creator string
	bytes   int64
	// mayUseReserve says that the command only revokes access or only deletes.
	mayUseReserve bool
	// isInFlight is set from memoryLedger.admit until memoryLedger.settle.
	isInFlight bool
}

func claimOf(c *store.Command) claim {
	out := claim{owner: store.Owner{Tenant: c.Tenant, Name: c.Owner}, creator: c.Actor, bytes: c.Growth(), mayUseReserve: c.Revokes || !c.AddsData()}
	if c.Owner != "" {
		out.creator = c.Tenant
	}
	return out
}

// A memoryLedger decides, on the leader, whether the store has room for a command. Its state is local, so
// Apply does not depend on it. internal/work/MEMORY.md explains the rules. It is safe for concurrent use.
type memoryLedger struct {
	// measure returns the size of this node's store, and how it is divided.
	measure func() (int64, []store.Holding)

	// mu guards the fields below.
	mu sync.Mutex
	// voter is the last report of the fullest voter, and offset is how much more it used than this node.
	voter  voterMemory
	offset int64
	// admitted and settled are the bytes of all claims that have ever been admitted and settled.
	admitted, settled int64
	// base plus admitted is what the fullest voter will use when all commands in flight are applied.
	base int64
	// inFlight holds the bytes of each owner's claims that are admitted and not settled.
	inFlight map[store.Owner]int64
	// shares is the division of the store as last measured, plus the claims admitted since. It is nil
	// if it has not been needed since the last report.
	shares *shares
	// measured is the value that settled had at the last report or measurement.
	measured int64
	reserve  reserve
	// observed is the division of an almost full store at the last call of inherit. It is nil on a leader.
	observed *shares
}

// settledBytes returns a position that report needs. Call it before measuring the store.
func (l *memoryLedger) settledBytes() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.settled
}

// report tells the ledger what the fullest voter uses, and what this node used at the same time.
// settled is the result of settledBytes before that measurement.
func (l *memoryLedger) report(voter voterMemory, local, settled int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.voter = voter
	l.offset = voter.Used - local
	l.base = voter.Used - settled
	l.measured = settled
	l.shares = nil
	if l.fits(0, openPart*fullMemory) {
		l.reserve = reserve{}
	}
}

// inherit is called after report while this node does not lead. The node cannot see what the leader grants from
// the reserve. So it charges the growth of each owner above its share to that owner's part. It may have missed
// earlier grants, so it also assumes that everything beyond nine tenths of the store came from the shared half.
func (l *memoryLedger) inherit() {
	l.mu.Lock()
	defer l.mu.Unlock()
	before := l.observed
	l.observed = nil
	l.reserve.inherited = max(l.voter.Used-l.bytesOf(openPart*fullMemory), 0)
	if l.reserve.inherited == 0 {
		return
	}
	_, holdings := l.measure()
	l.observed = newShares(holdings)
	if before != nil {
		l.chargeGrowth(before, l.observed)
	}
	l.reserve.refund(l.observed)
}

// chargeGrowth records in the reserve how the owners have grown under another leader. The caller must hold mu.
func (l *memoryLedger) chargeGrowth(before, now *shares) {
	for owner, earlier := range before.holdings {
		growth := claim{owner: owner, bytes: now.holdings[owner].Bytes - earlier.Bytes}
		if growth.bytes <= 0 {
			continue
		}
		if s := now.standingOf(&growth); !s.isAlone && l.isAboveShare(s) {
			l.reserve.take(&growth, earlier.Bytes)
		} else {
			l.reserve.exclude(&growth)
		}
	}
}

// admit returns a *member.StoreFullError if there is no room for c. Otherwise it counts c as in flight,
// and the caller must call settle when the command has its outcome.
func (l *memoryLedger) admit(c *claim) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.voter.Limit <= 0 {
		return nil
	}
	// base plus admitted already counts each claim since the last measurement once.
	worstCase := maxUnderestimate*c.bytes + (maxUnderestimate-1)*(l.admitted-l.measured)
	if !l.fits(worstCase, openPart*fullMemory) {
		l.measureIfOutdated()
		if err := l.admitToAlmostFull(c); err != nil {
			return err
		}
	}
	if l.inFlight == nil {
		l.inFlight = map[store.Owner]int64{}
	}
	c.isInFlight = true
	l.admitted += c.bytes
	l.inFlight[c.owner] += c.bytes
	if l.shares != nil {
		l.shares.add(store.Holding{Owner: c.owner, Creator: c.creator, Bytes: c.bytes})
	}
	return nil
}

// settle ends the flight of c. It does nothing if admit has not counted c.
func (l *memoryLedger) settle(c *claim) {
	if !c.isInFlight {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	c.isInFlight = false
	l.settled += c.bytes
	l.inFlight[c.owner] -= c.bytes
	if l.inFlight[c.owner] == 0 {
		delete(l.inFlight, c.owner)
	}
}

// fits reports whether the fullest voter stays within a share of its limit if bytes are added. The
// caller of this and the following methods must hold mu.
func (l *memoryLedger) fits(bytes int64, share float64) bool {
	return l.base+l.admitted+bytes <= l.bytesOf(share)
}

// bytesOf converts a share of the fullest voter's limit to bytes.
func (l *memoryLedger) bytesOf(share float64) int64 { return int64(share * float64(l.voter.Limit)) }

func (l *memoryLedger) isAboveShare(owner standing) bool {
	return float64(owner.bytes) > owner.share*float64(l.bytesOf(fullMemory))
}

// measureIfOutdated replaces the estimates of settled claims by a measurement, unless they are small.
func (l *memoryLedger) measureIfOutdated() {
	if l.shares != nil && l.settled-l.measured <= l.voter.Limit/measuresPerLimit {
		return
	}
	size, holdings := l.measure()
	l.base = size + l.offset - l.settled
	l.measured = l.settled
	l.shares = newShares(holdings)
	l.observed = nil
	for owner, bytes := range l.inFlight {
		l.shares.add(store.Holding{Owner: owner, Bytes: bytes})
	}
	l.reserve.refund(l.shares)
}

// admitToAlmostFull decides about a claim that may reach into the last tenth of the store, or beyond.
func (l *memoryLedger) admitToAlmostFull(c *claim) error {
	if l.fits(c.bytes, openPart*fullMemory) {
		l.reserve = reserve{}
		return nil
	}
	owner := l.shares.standingOf(c)
	refusal := l.checkShare(c, owner)
	switch {
	case refusal == nil:
		l.reserve.exclude(c)
		return nil
	case !c.mayUseReserve:
		return refusal
	case !l.hasReserveFor(c, owner):
		return &member.StoreFullError{
			Message: fmt.Sprintf("%s, and %s has used its part of the reserve for revocations, %d KiB", almostFull, c.owner, l.reserve.takenBy(c.owner)>>10),
			Fix:     "delete data by filter or without a request ID, which needs no memory, or raise --memory-limit",
		}
	}
	l.reserve.take(c, owner.bytes)
	return nil
}

// checkShare returns why c does not fit into the store without its reserve, or nil if it does.
func (l *memoryLedger) checkShare(c *claim, owner standing) *member.StoreFullError {
	capacity := l.bytesOf(fullMemory)
	share := int64(owner.share * float64(capacity))
	isCrowded := owner.hasSiblings && float64(owner.creatorBytes) > owner.creatorShare*float64(capacity)
	// What owners have taken from the reserve does not reduce the room for others.
	needed := c.bytes - min(l.reserve.total, l.bytesOf(exhaustedMemory-fullMemory))
	var why string
	switch {
	case !l.fits(needed, fullMemory):
		why = fmt.Sprintf("data may take %d KiB on node %s, of which %s holds %d KiB", capacity>>10, l.voter.id, c.owner, owner.bytes>>10)
	case owner.bytes+c.bytes > share:
		why = fmt.Sprintf("the last tenth is for owners below their share of %d KiB, and %s holds %d KiB and needs %d bytes more",
			share>>10, c.owner, owner.bytes>>10, c.bytes)
	case isCrowded && !l.fits(needed, crowdedPart*fullMemory):
		why = fmt.Sprintf("the last twentieth is for others, because %s and the other owners with the same creator hold more than %d KiB",
			c.owner, int64(owner.creatorShare*float64(capacity))>>10)
	default:
		return nil
	}
	return &member.StoreFullError{Message: almostFull + ": " + why, Fix: "delete data, or raise --memory-limit"}
}

// hasReserveFor reports whether c fits into the reserve for revocations. One half of the reserve goes to
// whoever comes first. The other half is divided among the owners, whose shares add up to at most 2.
func (l *memoryLedger) hasReserveFor(c *claim, owner standing) bool {
	if owner.isAlone {
		return l.fits(c.bytes, exhaustedMemory)
	}
	half := l.bytesOf(exhaustedMemory-fullMemory) / 2
	// An owner within its share keeps its part even if the store has grown far beyond the reserve, as the
	// history of a large deletion can make it.
	taken, ceiling := l.reserve.total, maxMemory
	if l.isAboveShare(owner) {
		// A new leader must not let a large owner take the same memory again.
		taken += l.reserve.inherited
		ceiling = overdrawnMemory
	}
	if taken+c.bytes <= half && l.fits(c.bytes, exhaustedMemory) {
		return true
	}
	part := int64(owner.share * float64(half) / 2)
	return l.reserve.takenBy(c.owner)+c.bytes <= part && l.fits(c.bytes, ceiling)
}
