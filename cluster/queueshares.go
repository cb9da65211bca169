package cluster

import (
	"context"
	"strings"

	"github.com/pemba-authz/pemba/cluster/member"
	"github.com/pemba-authz/pemba/internal/work"
)

// commandOverhead is the cost of a command apart from its bytes, in bytes. With it, maxGroup small commands
// cost about as much as one full group.
const commandOverhead = maxGroupBytes / maxGroup

// queueShares divides the queue of proposals among owners. An owner may fill three quarters of what the
// others leave free. The order is that of start-time fair queueing (Goyal, Vin and Cheng, 1996): a command
// is ranked by the cost that its own owner has queued before it, and so passes the backlog of others.
// The zero value is ready to use. proposer.mu guards it.
type queueShares struct {
	// byOwner has an entry for each owner with a queued command.
	byOwner map[work.Owner]queueShare
	total   queueShare
	// rank is the highest rank of a command that has left the queue.
	rank int64
}

// A queueShare is what an owner has in the queue.
type queueShare struct {
	commands, bytes int
	// nextRank is the lowest rank that the owner's next command can have.
	nextRank int64
}

// queueOwner returns the owner of a command for a tenant. The commands of a reserved tenant belong to the
// organization whose request ctx is, if it is one. A leader does not learn that for forwarded commands.
func queueOwner(ctx context.Context, tenant string) work.Owner {
	if strings.HasPrefix(tenant, "_") {
		if owner := work.Of(ctx).Owner(); owner.Kind == work.KindOrganization {
			return owner
		}
	}
	return work.Tenant(tenant)
}

// add counts p and sets its rank. It returns a *member.QueueFullError if p exceeds its owner's share of
// maxCommands or of maxBytes.
func (s *queueShares) add(p *proposal, maxCommands, maxBytes int) error {
	own := s.byOwner[p.owner]
	if share := shareOf(maxCommands, s.total.commands-own.commands); own.commands >= share {
		return &member.QueueFullError{Owner: p.owner.String(), Unit: "writes", Waiting: own.commands, Share: share, Max: maxCommands}
	}
	if share := shareOf(maxBytes, s.total.bytes-own.bytes); own.bytes+len(p.data) > share {
		return &member.QueueFullError{Owner: p.owner.String(), Unit: "bytes of writes", Waiting: own.bytes, Share: share, Max: maxBytes}
	}
	p.rank = max(s.rank, own.nextRank)
	own.nextRank = p.rank + int64(p.cost()) + commandOverhead
	own.commands++
	own.bytes += len(p.data)
	s.total.commands++
	s.total.bytes += len(p.data)
	if s.byOwner == nil {
		s.byOwner = map[work.Owner]queueShare{}
	}
	s.byOwner[p.owner] = own
	return nil
}

// queueBytes returns the size of the queue of proposals on a node with the given memory limit, which may be 0 for none.
func queueBytes(memoryLimit int64) int {
	if memoryLimit == 0 {
		return maxQueuedBytes
	}
	return int(min(max(memoryLimit/32, minQueuedBytes), maxQueuedBytes))
}

// shareOf returns three quarters, rounded up, of what the others leave of a limit.
func shareOf(limit, others int) int { return (3*(limit-others) + 3) / 4 }

// remove notes that p has left the queue.
func (s *queueShares) remove(p *proposal) {
	s.rank = max(s.rank, p.rank)
	s.total.commands--
	s.total.bytes -= len(p.data)
	own := s.byOwner[p.owner]
	own.commands--
	own.bytes -= len(p.data)
	if own.commands == 0 {
		delete(s.byOwner, p.owner)
	} else {
		s.byOwner[p.owner] = own
	}
}
