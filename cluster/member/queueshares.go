package member

import (
	"context"
	"strings"

	"github.com/pemba-authz/pemba/internal/work"
)

// CommandOverhead is the cost of a command apart from its bytes, in bytes. With it, as many small commands as
// may share an entry cost about as much as one full entry.
const CommandOverhead = 2 << 10

// QueueShares divides a queue of proposals among owners. An owner may fill three quarters of what the
// others leave free. The order is that of start-time fair queueing (Goyal, Vin and Cheng, 1996): a command
// is ranked by the cost that its own owner has queued before it, and so passes the backlog of others.
// The zero value is ready to use. It is not safe for concurrent use.
type QueueShares struct {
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

// QueueOwner returns the owner of a command for a tenant. The commands of a reserved tenant belong to the
// organization whose request ctx is, if it is one. A leader does not learn that for forwarded commands.
func QueueOwner(ctx context.Context, tenant string) work.Owner {
	if strings.HasPrefix(tenant, "_") {
		if owner := work.Of(ctx).Owner(); owner.Kind == work.KindOrganization {
			return owner
		}
	}
	return work.Tenant(tenant)
}

// Add counts a command and returns its rank. cost estimates the work of applying it, in bytes of ordinary
// updates. The error is a *QueueFullError if the command exceeds its owner's share of maxCommands or of maxBytes.
func (s *QueueShares) Add(owner work.Owner, bytes, cost, maxCommands, maxBytes int) (rank int64, err error) {
	own := s.byOwner[owner]
	if share := shareOf(maxCommands, s.total.commands-own.commands); own.commands >= share {
		return 0, &QueueFullError{Owner: owner.String(), Unit: "writes", Waiting: own.commands, Share: share, Max: maxCommands}
	}
	if share := shareOf(maxBytes, s.total.bytes-own.bytes); own.bytes+bytes > share {
		return 0, &QueueFullError{Owner: owner.String(), Unit: "bytes of writes", Waiting: own.bytes, Share: share, Max: maxBytes}
	}
	rank = max(s.rank, own.nextRank)
	s.count(owner, bytes, rank+int64(cost)+CommandOverhead)
	return rank, nil
}

// PutBack counts a command again that has returned to the front of the queue.
func (s *QueueShares) PutBack(owner work.Owner, bytes int, rank int64) { s.count(owner, bytes, rank) }

func (s *QueueShares) count(owner work.Owner, bytes int, nextRank int64) {
	if s.byOwner == nil {
		s.byOwner = map[work.Owner]queueShare{}
	}
	own := s.byOwner[owner]
	s.byOwner[owner] = queueShare{commands: own.commands + 1, bytes: own.bytes + bytes, nextRank: max(own.nextRank, nextRank)}
	s.total.commands++
	s.total.bytes += bytes
}

// shareOf returns three quarters, rounded up, of what the others leave of a limit.
func shareOf(limit, others int) int { return (3*(limit-others) + 3) / 4 }

// Remove notes that a command has left the queue.
func (s *QueueShares) Remove(owner work.Owner, bytes int, rank int64) {
	s.rank = max(s.rank, rank)
	s.total.commands--
	s.total.bytes -= bytes
	own := s.byOwner[owner]
	own.commands--
	own.bytes -= bytes
	if own.commands == 0 {
		delete(s.byOwner, owner)
	} else {
		s.byOwner[owner] = own
	}
}

// IsEmpty reports whether nothing is counted.
func (s *QueueShares) IsEmpty() bool { return len(s.byOwner) == 0 && s.total == queueShare{} }
