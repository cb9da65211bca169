package cluster

import (
	"github.com/pemba-authz/pemba/commitlog/queue"
)

// proposal is one caller's command.
type proposal struct {
	queue.Proposal
	// localOnly forbids forwarding. It is set for commands that another member has forwarded, and for
	// the leader's own decisions.
	localOnly bool
	// hasTime is true if a leader has set the command's time. Only such commands may enter the log.
	hasTime bool
}

// add queues p, and wakes sendBatches.
func (pr *proposer) add(p *proposal) error {
	pr.mu.Lock()
	defer pr.mu.Unlock()
	if pr.isClosed {
		return ErrClosed
	}
	if err := pr.queue.Add(p); err != nil {
		return err
	}
	pr.wakeSender()
	return nil
}

// wakeSender makes sendBatches look at the queue again.
func (pr *proposer) wakeSender() {
	select {
	case pr.wake <- struct{}{}:
	default:
	}
}

// take removes the next batch from the queue and returns it. Abandoned commands are dropped. While a sole voter has a
// batch in flight, take returns only a full batch.
func (pr *proposer) take() []*proposal {
	isSoleVoter := pr.isSoleVoter()
	pr.mu.Lock()
	defer pr.mu.Unlock()
	if isSoleVoter && len(pr.sent) > 0 && !pr.queue.HasFullBatch() {
		return nil
	}
	return pr.queue.TakeBatch()
}

// close rejects all queued commands, and any commands that are added later.
func (pr *proposer) close() {
	pr.mu.Lock()
	defer pr.mu.Unlock()
	pr.isClosed = true
	pr.queue.RejectAll(ErrClosed)
	close(pr.inFlight)
}
