package pglog

import (
	"fmt"
	"slices"
	"time"

	"github.com/pemba-authz/pemba/cluster/member"
	"github.com/pemba-authz/pemba/store"
)

// minRetention is the shortest history retention that a lack of room can cause.
const minRetention = time.Minute

// A claim is the memory that one command needs. The zero value is always admitted.
type claim struct {
	owner store.Owner
	bytes int64
	// usesReserve says that the command only revokes access or only deletes.
	usesReserve bool
}

func claimOf(c *store.Command) claim {
	return claim{owner: store.Owner{Tenant: c.Tenant, Name: c.Owner}, bytes: c.Growth(), usesReserve: c.Revokes || !c.AddsData()}
}

// room returns the size up to which the tenant may grow, in bytes. Every running node must be able to load it.
func (l *Log) room() int64 {
	m := l.node.memory
	room := m.part(tenantPercent)
	if smallest := l.node.smallestLimit(); smallest > 0 {
		room = min(room, smallest/100*tenantPercent)
	}
	if l.isKept {
		others := m.sum(forKept) - l.usage.size.Load()
		room = min(room, max(m.part(targetPercent-2*slackPercent)-others, 0))
	}
	return room
}

// admit refuses the commands for which the tenant has no room, and returns the others with their growth in
// bytes. It runs just before the append, so each node can exceed the room by one entry at most.
func (l *Log) admit(proposals []*proposal) (admitted []*proposal, growth int64) {
	room, size := l.room(), l.usage.size.Load()
	if size > room/10*9 {
		size = l.measure()
	}
	admitted = slices.DeleteFunc(proposals, func(p *proposal) bool {
		err := l.checkClaim(p.claim, size+growth, room)
		if err != nil {
			p.finish(store.Outcome{}, notProposed(err))
			return true
		}
		growth += p.claim.bytes
		return false
	})
	return admitted, growth
}

// checkClaim returns a *member.StoreFullError if c does not fit into the room of a tenant with the given size.
func (l *Log) checkClaim(c claim, size, room int64) error {
	lastTenth, reserve := room/10, room/4
	if c.bytes == 0 || size+c.bytes <= room-lastTenth {
		return nil
	}
	limit := room
	isAboveShare := c.owner.Name != "" && l.store.OwnerSize(c.owner)+c.bytes > room/l.countOwners()
	switch {
	case c.usesReserve && isAboveShare:
		limit += reserve / 2
	case c.usesReserve:
		limit += reserve
	case isAboveShare:
		limit -= lastTenth
	}
	if size+c.bytes <= limit {
		return nil
	}
	message := fmt.Sprintf("tenant %q uses %d of the %d KiB that the smallest node has for it", l.tenant, size>>10, room>>10)
	if c.owner.Name != "" {
		message = fmt.Sprintf("the memory for all organizations is almost full, and %s holds %d KiB", c.owner, l.store.OwnerSize(c.owner)>>10)
	}
	return &member.StoreFullError{Message: message, Fix: "delete data, whose space is free once it has left the history, or raise --memory-limit on all nodes"}
}

// countOwners returns the number of named owners with data, but at least 1. The result may be a second old.
func (l *Log) countOwners() int64 {
	c := &l.copy
	if now := monotonic(); c.owners == 0 || now-c.ownersAt > int64(time.Second) {
		c.owners, c.ownersAt = 0, now
		for _, h := range l.store.Holdings() {
			if h.HasData && h.Owner.Name != "" {
				c.owners++
			}
		}
	}
	return max(c.owners, 1)
}

// Retention returns how long old revisions stay readable. A negative result means forever. While the tenant
// grows from three quarters to nine tenths of its room, the configured retention shrinks to minRetention.
func (l *Log) Retention() time.Duration {
	const from, to = 0.75, 0.9
	configured := l.node.config.HistoryRetention
	used := float64(l.usage.size.Load()) / float64(max(l.room(), 1))
	if configured <= minRetention || used <= from {
		return configured
	}
	return max(minRetention, time.Duration(max(to-used, 0)/(to-from)*float64(configured)))
}
