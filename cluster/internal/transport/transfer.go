package transport

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/internal/wait"
)

// TransferLeadership returns these errors if it has left leadership unchanged.
var (
	// ErrIneligible means that the transfer target has rejected leadership.
	ErrIneligible = errors.New("this node must not lead for now")
	// ErrTransferring means that another transfer is in progress.
	ErrTransferring = errors.New("a transfer of leadership is already in progress")
)

const (
	// stuckTimeouts is how many election timeouts a new leader waits for an unfinished leadership transfer
	// from an earlier term. A transfer normally ends within two timeouts.
	stuckTimeouts = 10
	// transferRetryInterval is the delay before retrying a request that Raft has rejected because a
	// leadership transfer was in progress.
	transferRetryInterval = 20 * time.Millisecond
)

// transferState works around a deadlock in the leadership transfers of hashicorp/raft v1.7.3:
//  1. A transfer to a lagging target times out, and leaves a message in a channel of capacity 1.
//  2. A second transfer to that target starts in the same term, and the node loses leadership during it.
//     The transfer blocks forever on the full channel.
//  3. When the node leads again, it rejects all writes, because a transfer still seems to be in progress.
//
// To avoid this, a node runs one transfer at a time and always names the target. It does not retry a failed
// target in the same term.
type transferState struct {
	// isBusy is true while a transfer is in progress.
	isBusy atomic.Bool
	// mu guards failed.
	mu sync.Mutex
	// failed records the last failed transfer to each target. The value is this node's term just after the
	// failure.
	failed map[raft.ServerID]uint64
}

// HasFailedTransfer reports whether a leadership transfer to id has failed in the current term. Such a
// transfer must not be retried.
func (t *Transport) HasFailedTransfer(id raft.ServerID) bool {
	t.transfers.mu.Lock()
	defer t.transfers.mu.Unlock()
	term, ok := t.transfers.failed[id]
	return ok && term == t.raft.CurrentTerm()
}

// NoteFailedTransfer records that a transfer to id has failed in this term or earlier.
func (t *Transport) NoteFailedTransfer(id raft.ServerID) {
	t.transfers.mu.Lock()
	defer t.transfers.mu.Unlock()
	if t.transfers.failed == nil {
		t.transfers.failed = map[raft.ServerID]uint64{}
	}
	t.transfers.failed[id] = t.raft.CurrentTerm()
}

// TransferLeadership transfers leadership to the target, which must be a voter. The caller must check
// HasFailedTransfer first. TransferLeadership returns once this node is no longer the leader, and takes at
// most three election timeouts.
//
// The error is ErrIneligible or ErrTransferring, or wraps commitlog.ErrNotProposed or
// commitlog.ErrUnknownOutcome.
func (t *Transport) TransferLeadership(target raft.Server) error {
	if t.transfers.isBusy.Swap(true) {
		return ErrTransferring
	}
	defer t.transfers.isBusy.Store(false)
	if t.HasFailedTransfer(target.ID) {
		// Another caller's transfer has just ended.
		return ErrTransferring
	}

	// Raft may still reject a transfer for a moment after the previous transfer has ended, so retry.
	began := time.Now()
	err := t.raft.LeadershipTransferToServer(target.ID, target.Address).Error()
	for isTransferring(err) && time.Since(began) <= t.conf.ElectionTimeout && wait.Sleep(t.ctx, transferRetryInterval) {
		err = t.raft.LeadershipTransferToServer(target.ID, target.Address).Error()
	}

	switch {
	case err == nil:
		return nil
	case strings.Contains(err.Error(), ErrIneligible.Error()):
		// Raft returns the target's error only as text.
		return ErrIneligible
	case isTransferring(err):
		return ErrTransferring
	case !errors.Is(err, raft.ErrNotLeader) && !isHarmless(err):
		t.NoteFailedTransfer(target.ID)
	}
	return ProposalError(fmt.Errorf("transfer leadership to node %s: %w", target.ID, err))
}

// isTransferring reports whether Raft has rejected a transfer because another transfer is in progress.
func isTransferring(err error) bool {
	return errors.Is(err, raft.ErrLeadershipTransferInProgress) || errors.Is(err, raft.ErrEnqueueTimeout)
}

// isHarmless reports whether a transfer that failed with err is safe to retry with the same target. That is
// true only for errors that cannot lead to the deadlock described at transferState.
func isHarmless(err error) bool {
	return strings.Contains(err.Error(), "failed to make TimeoutNow RPC")
}

// RequestCampaign asks the given voter to start an election immediately. The request bypasses the local Raft main
// loop. Unlike a leadership transfer, it does not first pause writes and bring the voter up to date, so another voter
// may win.
func (t *Transport) RequestCampaign(server raft.Server) error {
	request := &raft.TimeoutNowRequest{RPCHeader: t.header()}
	return retryOnStaleConn(func() error { return t.TimeoutNow(server.ID, server.Address, request, new(raft.TimeoutNowResponse)) })
}

// TimeoutNow asks the target of a leadership transfer to start an election. Raft accepts no writes during
// this call, so TimeoutNow gives up on an unresponsive target after one election timeout.
func (t *Transport) TimeoutNow(id raft.ServerID, target raft.ServerAddress, args *raft.TimeoutNowRequest, resp *raft.TimeoutNowResponse) error {
	done := make(chan error, 1)
	go func() { // ends with the transport's own timeout
		done <- t.Transport.TimeoutNow(id, t.Addresses.Current(id, target), args, new(raft.TimeoutNowResponse))
	}()
	select {
	case err := <-done:
		return err // the response has no content
	case <-time.After(t.TransferTimeout):
		return fmt.Errorf("no answer within %v", t.TransferTimeout)
	}
}

// ErrStuck is wrapped by the error of Barrier if this leader can never accept writes. Only a restart helps.
var ErrStuck = errors.New("this leader cannot write because a leadership transfer has not finished")

// Barrier commits an empty entry in the given term, and waits until the entry has been applied. It returns
// the time at which it proposed the entry. Barrier retries while a leadership transfer from an earlier term
// makes Raft reject new entries.
func (t *Transport) Barrier(term uint64) (requestedAt time.Time, err error) {
	// Add up the delays instead of reading the clock, so that a process suspension does not count toward the
	// timeout.
	for waited := time.Duration(0); waited <= stuckTimeouts*t.conf.ElectionTimeout; waited += transferRetryInterval {
		requestedAt = time.Now()
		err = t.raft.Barrier(0).Error()
		if !errors.Is(err, raft.ErrLeadershipTransferInProgress) || !wait.Sleep(t.ctx, transferRetryInterval) || !t.LeadsIn(term) {
			return requestedAt, err
		}
	}
	return requestedAt, fmt.Errorf("%w within %v; restart it", ErrStuck, stuckTimeouts*t.conf.ElectionTimeout)
}
