package cluster

import (
	"sync/atomic"

	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/commitlog/admission"
	"github.com/pemba-authz/pemba/store"
)

// proposal is one caller's command.
type proposal struct {
	commitlog.Ticket
	// data is the encoded command.
	data []byte
	// localOnly forbids forwarding. It is set for commands that another member has forwarded, and for
	// the leader's own decisions.
	localOnly bool
	// hasTime says that a leader has set the command's time. Only such commands may enter the log.
	hasTime bool
	// claim is the room that the command needs.
	claim admission.Claim
	// state starts as queued, and changes once, to taken or abandoned.
	state atomic.Uint32
	done  chan struct{} // closed after out and err are set
	out   store.Outcome
	err   error
}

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
		return store.Outcome{}, commitlog.NotProposed(why)
	}
	select {
	case <-p.done: // the result arrived at the same moment
		return p.out, p.err
	default:
		return store.Outcome{}, commitlog.UnknownOutcome(why)
	}
}

// take changes the state of p to taken, and reports whether its caller was still waiting.
func (p *proposal) take() bool { return p.state.CompareAndSwap(queued, taken) }

func (p *proposal) finish(out store.Outcome, err error) {
	p.out, p.err = out, err
	close(p.done)
}

func finishAll(group []*proposal, err error) {
	for _, p := range group {
		p.finish(store.Outcome{}, err)
	}
}

// add queues p, and wakes sendGroups.
func (q *proposer) add(p *proposal) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.isClosed {
		return ErrClosed
	}
	if err := q.queue.Add(p); err != nil {
		return err
	}
	select {
	case q.wake <- struct{}{}:
	default:
	}
	return nil
}

// take removes the next group from the queue and returns it. Abandoned commands are dropped.
func (q *proposer) take() []*proposal {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.queue.TakeGroup((*proposal).take)
}

// close refuses queued commands and all later ones.
func (q *proposer) close() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.isClosed = true
	finishAll(q.queue.Remove((*proposal).take), commitlog.NotProposed(ErrClosed))
	close(q.inFlight)
}
