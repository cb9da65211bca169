package cluster

import (
	"slices"
	"sync/atomic"

	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/store"
)

// proposal is one caller's command.
type proposal struct {
	// data is the encoded command.
	data   []byte
	tenant string
	// owner is whose share of the queue the command uses, and rank is its place there. See member.QueueShares.
	owner work.Owner
	rank  int64
	// hasMetadata says that the command carries transaction metadata. No other command of its tenant
	// may then share its revision.
	hasMetadata bool
	// preconditions is the number of the command's preconditions.
	preconditions int
	// deleted estimates the bytes of the tuples that the command deletes.
	deleted int
	// localOnly forbids forwarding. It is set for commands that another member has forwarded, and for
	// the leader's own decisions.
	localOnly bool
	// hasTime says that a leader has set the command's time. Only such commands may enter the log.
	hasTime bool
	// reserved says that the command is accepted even if the store is full, because it takes no memory or
	// came from ProposeReserved.
	reserved bool
	// isOwnersWrite says that the command changes the data of a tenant, rather than the cluster or its list of tenants.
	isOwnersWrite bool
	// claim is the memory that the command needs.
	claim claim
	// state starts as queued, and changes once, to taken or abandoned.
	state atomic.Uint32
	done  chan struct{} // closed after out and err are set
	out   store.Outcome
	err   error
}

// cost estimates the work of replicating and applying p, in bytes of ordinary updates.
func (p *proposal) cost() int { return len(p.data) + preconditionBytes*p.preconditions }

// States of a proposal. It is queued until the proposer takes it or its caller
// stops waiting, whichever happens first.
const (
	queued = iota
	taken
	abandoned
)

// abandon is called when the caller stops waiting for p, for the reason why. If p is still queued,
// it will never be sent, and the error wraps ErrNotProposed. Otherwise the outcome is unknown,
// unless the result has just arrived.
func (p *proposal) abandon(why error) (store.Outcome, error) {
	if p.state.CompareAndSwap(queued, abandoned) {
		return store.Outcome{}, notProposed(why)
	}
	select {
	case <-p.done: // the result arrived at the same moment
		return p.out, p.err
	default:
		return store.Outcome{}, unknownOutcome(why)
	}
}

func (p *proposal) finish(out store.Outcome, err error) {
	p.out, p.err = out, err
	close(p.done)
}

func finishAll(group []*proposal, err error) {
	for _, p := range group {
		p.finish(store.Outcome{}, err)
	}
}

// add queues p behind all commands of at most its rank, and wakes sendGroups.
func (q *proposer) add(p *proposal) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.isClosed {
		return ErrClosed
	}
	rank, err := q.shares.Add(p.owner, len(p.data), p.cost(), q.cfg.MaxQueued, queueBytes(q.cfg.MemoryLimit))
	if err != nil {
		return err
	}
	p.rank = rank
	i := len(q.queue)
	for i > 0 && q.queue[i-1].rank > p.rank {
		i--
	}
	q.queue = slices.Insert(q.queue, i, p)
	select {
	case q.wake <- struct{}{}:
	default:
	}
	return nil
}

// take removes the next group from the queue and returns it. Abandoned commands are dropped.
//
// A command stays in the queue if it must not share a revision with the group, or if the group
// would delete too much. The later commands of its tenant then stay, too, to preserve their order,
// while those of other tenants may pass. No command starves, because every group begins with the
// first one in the queue.
func (q *proposer) take() []*proposal {
	q.mu.Lock()
	defer q.mu.Unlock()
	var group []*proposal
	// blocked contains the tenants that get no further command into this group.
	blocked := map[string]bool{}
	// The commands that stay are collected in q.queue[:kept].
	var i, kept int
	// size and deleted are the group's totals, for maxGroupBytes and maxGroupDeleted.
	var size, deleted int
	for ; i < len(q.queue) && len(group) < maxGroup; i++ {
		p := q.queue[i]
		if len(group) > 0 && size+p.cost() > maxGroupBytes && !blocked[p.tenant] {
			break
		}
		deletesTooMuch := len(group) > 0 && deleted+p.deleted > maxGroupDeleted
		hasSameTenant := func(other *proposal) bool { return other.tenant == p.tenant }
		if blocked[p.tenant] || deletesTooMuch || p.hasMetadata && slices.ContainsFunc(group, hasSameTenant) {
			blocked[p.tenant] = true
			q.queue[kept] = p
			kept++
			continue
		}
		q.shares.Remove(p.owner, len(p.data), p.rank)
		if !p.state.CompareAndSwap(queued, taken) {
			continue
		}
		if len(group) > 0 {
			deleted += p.deleted
		}
		group = append(group, p)
		size += p.cost()
		if p.hasMetadata {
			blocked[p.tenant] = true
		}
	}
	// Move the commands that stay right in front of those that were not examined.
	copy(q.queue[i-kept:], q.queue[:kept])
	clear(q.queue[:i-kept])
	q.queue = q.queue[i-kept:]
	if len(q.queue) == 0 {
		q.queue = nil
	}
	return group
}

// close refuses queued commands and all later ones.
func (q *proposer) close() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.isClosed = true
	for _, p := range q.queue {
		if p.state.CompareAndSwap(queued, taken) {
			p.finish(store.Outcome{}, notProposed(ErrClosed))
		}
	}
	q.queue = nil
	close(q.inFlight)
}

// queueBytes returns the size of the queue of proposals on a node with the given memory limit, which may be 0 for none.
func queueBytes(memoryLimit int64) int {
	if memoryLimit == 0 {
		return maxQueuedBytes
	}
	return int(min(max(memoryLimit/32, minQueuedBytes), maxQueuedBytes))
}
