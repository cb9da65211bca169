package commitlog

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/store"
)

const (
	// maxGroup limits the commands in a group. Each group becomes one log entry.
	maxGroup = 128
	// maxGroupBytes limits the cost of a group, unless it has only one command.
	maxGroupBytes = 256 << 10
	// preconditionBytes is what a precondition adds to the cost of a command. It can be encoded in a few
	// bytes, but its search can take as long as applying this many bytes of ordinary updates.
	preconditionBytes = 1024
	// CommandOverhead is what a command counts as apart from its bytes. With it, as many small commands as
	// may share an entry cost about as much as one full entry.
	CommandOverhead = 2 << 10

	// MaxGroupDeleted limits the bytes of the tuples that a group deletes, not counting its first
	// command. The limit is needed because the audit trail, watches and replicas hold all changes of a
	// revision in memory. It is approximate: sizes are estimated when a command is queued, and miss
	// the tuples that commands ahead of it will write.
	MaxGroupDeleted = 4 << 20
	// MaxEstimatedUpdates is the number of updates above which a command's deleted bytes are not
	// estimated, because that costs a lookup for each tuple. Such a command always begins a new group.
	MaxEstimatedUpdates = 2000
)

// QueueBudgetName is the name of the budget for the commands that wait to be proposed.
const QueueBudgetName = "queued_writes"

// The budget of the queue is the memory limit divided by queueDivisor, within these bounds in bytes.
const (
	queueDivisor   = 64
	minQueuedBytes = 4 << 20
	maxQueuedBytes = 64 << 20
)

// NewQueueBudget returns the budget for the queued commands of a node with the given memory limit, which may be 0 for none.
func NewQueueBudget(memoryLimit int64) *work.Budget {
	b := &work.Budget{Name: QueueBudgetName, Size: maxQueuedBytes}
	if memoryLimit > 0 {
		b.Size = min(max(memoryLimit/queueDivisor, minQueuedBytes), maxQueuedBytes)
	}
	return b
}

// A Ticket is what a Queue knows about a command. The elements of a Queue embed it.
type Ticket struct {
	tenant string
	// owner is whose share of the budget the command uses, and bytes is how much of it.
	owner work.Owner
	bytes int64
	// cost estimates the work of replicating and applying the command, in bytes of ordinary updates.
	cost int
	// deleted estimates the bytes of the tuples that the command deletes.
	deleted int
	// hasMetadata says that the command carries transaction metadata. No other command of its tenant
	// may then share its revision.
	hasMetadata bool
	// rank is the command's place in the queue.
	rank int64
}

func (t *Ticket) ticket() *Ticket { return t }

// NewTicket returns the ticket of c, which has size bytes when it is encoded, and will be applied to s.
func NewTicket(ctx context.Context, c *store.Command, size int, s *store.Store) Ticket {
	t := Ticket{
		tenant: strings.TrimPrefix(c.Tenant, store.RestoringPrefix), owner: QueueOwner(ctx, c.Tenant),
		bytes: int64(size) + CommandOverhead, cost: size + preconditionBytes*len(c.Preconditions),
		hasMetadata: slices.ContainsFunc(c.Records, func(r store.RecordUpdate) bool { return r.Key == store.MetadataRecord }),
	}
	if len(c.Updates) > MaxEstimatedUpdates {
		t.deleted = MaxGroupDeleted + 1
	} else if v, err := s.View(c.Tenant, 0); err == nil {
		t.deleted = v.DeletedBytes(c.Updates, MaxGroupDeleted+1)
	}
	return t
}

// QueueOwner returns the owner of a command for a tenant. The commands of a reserved tenant belong to the
// organization whose request ctx is, if it is one. A leader does not learn that for forwarded commands.
func QueueOwner(ctx context.Context, tenant string) work.Owner {
	tenant = strings.TrimPrefix(tenant, store.RestoringPrefix)
	if strings.HasPrefix(tenant, "_") {
		if owner := work.Of(ctx).Owner(); owner.Kind == work.KindOrganization {
			return owner
		}
	}
	return work.Tenant(tenant)
}

// A Queue holds the commands that wait to be proposed, and forms groups of them. Owners get their turns by bytes, in
// the order of start-time fair queueing (Goyal, Vin and Cheng, 1996): a command is ranked by the cost that its own
// owner has queued before it, and so passes the backlog of others. A Queue is not safe for concurrent use.
type Queue[P interface{ ticket() *Ticket }] struct {
	// Budget limits the bytes of the commands. Several queues may share one. It must be set.
	Budget *work.Budget

	// commands is sorted by rank.
	commands []P
	// nextRanks has the lowest rank that an owner's next command can have, if that is above rank.
	nextRanks map[work.Owner]int64
	// rank is the highest rank of a command that has entered a group.
	rank int64
}

// Len returns the number of queued commands.
func (q *Queue[P]) Len() int { return len(q.commands) }

// Add queues p behind all commands of at most its rank. The error wraps ErrOverloaded and a *work.BudgetError.
func (q *Queue[P]) Add(p P) error {
	t := p.ticket()
	if err := q.Budget.Take(t.owner, t.bytes); err != nil {
		return fmt.Errorf("%w: %w", ErrOverloaded, err)
	}
	t.rank = max(q.rank, q.nextRanks[t.owner])
	if q.nextRanks == nil {
		q.nextRanks = map[work.Owner]int64{}
	}
	q.nextRanks[t.owner] = t.rank + int64(t.cost) + CommandOverhead
	i := len(q.commands)
	for i > 0 && q.commands[i-1].ticket().rank > t.rank {
		i--
	}
	q.commands = slices.Insert(q.commands, i, p)
	return nil
}

// PutBack returns a group to the front of the queue, after an attempt that has certainly had no effect.
func (q *Queue[P]) PutBack(group []P) {
	q.commands = slices.Insert(q.commands, 0, group...)
	for _, p := range group {
		q.Budget.Force(p.ticket().owner, p.ticket().bytes)
	}
}

// Remove removes and returns the selected commands.
func (q *Queue[P]) Remove(isSelected func(P) bool) (removed []P) {
	q.commands = slices.DeleteFunc(q.commands, func(p P) bool {
		if !isSelected(p) {
			return false
		}
		q.Budget.Release(p.ticket().owner, p.ticket().bytes)
		removed = append(removed, p)
		return true
	})
	return removed
}

// TakeGroup removes the next group from the queue and returns it. It calls take for each command that it removes, and
// drops the command if the result is false.
//
// A command stays in the queue if it must not share a revision with the group, or if the group
// would delete too much. The later commands of its tenant then stay, too, to preserve their order,
// while those of other tenants may pass. No command starves, because every group begins with the
// first one in the queue.
func (q *Queue[P]) TakeGroup(take func(P) bool) (group []P) {
	// blocked contains the tenants that get no further command into this group.
	blocked := map[string]bool{}
	// The commands that stay are collected in q.commands[:kept].
	var i, kept int
	// cost and deleted are the group's totals, for maxGroupBytes and MaxGroupDeleted.
	var cost, deleted int
	for ; i < len(q.commands) && len(group) < maxGroup; i++ {
		p := q.commands[i]
		t := p.ticket()
		if len(group) > 0 && cost+t.cost > maxGroupBytes && !blocked[t.tenant] {
			break
		}
		deletesTooMuch := len(group) > 0 && deleted+t.deleted > MaxGroupDeleted
		hasSameTenant := func(other P) bool { return other.ticket().tenant == t.tenant }
		if blocked[t.tenant] || deletesTooMuch || t.hasMetadata && slices.ContainsFunc(group, hasSameTenant) {
			blocked[t.tenant] = true
			q.commands[kept] = p
			kept++
			continue
		}
		q.Budget.Release(t.owner, t.bytes)
		q.rank = max(q.rank, t.rank)
		if !take(p) {
			continue
		}
		if len(group) > 0 {
			deleted += t.deleted
		}
		group = append(group, p)
		cost += t.cost
		if t.hasMetadata {
			blocked[t.tenant] = true
		}
	}
	// Move the commands that stay right in front of those that were not examined.
	copy(q.commands[i-kept:], q.commands[:kept])
	clear(q.commands[:i-kept])
	q.commands = q.commands[i-kept:]
	if len(q.commands) == 0 {
		q.commands = nil
		q.nextRanks = nil
	}
	maps.DeleteFunc(q.nextRanks, func(_ work.Owner, next int64) bool { return next <= q.rank })
	return group
}
