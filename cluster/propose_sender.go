package cluster

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/cluster/internal/disk"
	"github.com/pemba-authz/pemba/cluster/internal/transport"
	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/store"
)

// A commandSender sends batches of commands to the leader's log, in order.
type commandSender interface {
	// renewTimestamp obtains the leader's timestamp for the next send.
	renewTimestamp()
	// send sends a batch of n commands, and returns a function that waits for their results. The caller must
	// collect results in the order in which it sent the batches.
	send(b Batch, n int) (results func() []Result)
	// isBroken reports whether the sender has failed or its leader has been replaced, so that it cannot send
	// more batches.
	isBroken() bool
	close()
}

// localSender is the commandSender of a leader. It proposes batches to the local Raft instance.
type localSender struct{ node *core }

func (l localSender) send(b Batch, n int) func() []Result {
	future := l.node.raft.ApplyLog(raft.Log{Data: b.Entry, Extensions: disk.ChecksumOf(raft.LogCommand, b.Entry)}, 0)
	return func() []Result {
		if err := l.await(future); err != nil {
			return allFailed(n, transport.ProposalError(err))
		}
		outs, _ := future.Response().([]store.Outcome)
		results := make([]Result, n)
		for i := range results {
			if i < len(outs) {
				results[i].Outcome = outs[i]
			} else {
				results[i].Err = commitlog.UnknownOutcome(errors.New("the state machine gave no outcome"))
			}
		}
		return results
	}
}

// await waits for the future and returns its error. It calls Transport.Await only if the node has peers. A
// node without peers cannot lose leadership, and can avoid the extra goroutine.
func (l localSender) await(future raft.Future) error {
	if !l.node.hasPeers() {
		return future.Error()
	}
	return l.node.transport.Await(future)
}

func (l localSender) renewTimestamp() {}
func (l localSender) isBroken() bool  { return false }
func (l localSender) close()          {}

// allFailed returns n results with the error err.
func allFailed(n int, err error) []Result {
	results := make([]Result, n)
	for i := range results {
		results[i].Err = err
	}
	return results
}

// senderGracePeriod is how long a remoteSender keeps waiting for the old leader's responses after it has
// learned of a new leader.
const senderGracePeriod = 300 * time.Millisecond

// remoteSender is the commandSender of a follower. It forwards batches to the leader.
type remoteSender struct {
	route  route
	leader Peer
	stream Proposals
	// ctx is the stream's context. Calling cancel closes the stream.
	ctx    context.Context
	cancel context.CancelFunc
	broken atomic.Bool

	// timestamp is the latest timestamp received from the leader. renewedAt is the time of the last request
	// for a timestamp. Only sendBatches uses these fields.
	timestamp int64
	renewedAt time.Time
}

// openSender connects to the leader. After an error, nothing has been sent.
func (pr *proposer) openSender(to route) (commandSender, error) {
	if to.local {
		return localSender{pr.core}, nil
	}
	if to.id == "" {
		return nil, ErrNotLeader
	}

	ctx, cancel := context.WithCancel(context.Background())
	s := &remoteSender{route: to, leader: pr.leaderPeer(to), ctx: ctx, cancel: cancel}
	pr.loops.Go(func() { pr.watchSender(ctx, s) })

	// The timeout applies only to opening the stream, which lives as long as ctx.
	opening := time.AfterFunc(pr.cfg.HeartbeatTimeout, cancel)
	var err error
	s.stream, err = s.leader.Propose(ctx)
	if !opening.Stop() && err == nil {
		err = context.DeadlineExceeded
	}
	if err != nil {
		cancel()
		return nil, fmt.Errorf("%w: leader %s at %s is not reachable: %w", ErrNotLeader, to.id, to.addr, err)
	}
	return s, nil
}

// watchSender closes s when the leader changes or the node stops. It normally waits for senderGracePeriod
// first, so that pending responses can arrive. It does not wait if the old leader is known to be lost.
func (pr *proposer) watchSender(ctx context.Context, s *remoteSender) {
	for {
		changed := pr.transport.LeaderChange().Changed()
		if now := pr.route(); now != (route{}) && now != s.route {
			s.broken.Store(true)
			if pr.transport.IsLost(s.route.term) {
				s.cancel()
			}

			select {
			case <-time.After(senderGracePeriod):
				s.cancel()
			case <-ctx.Done():
			case <-pr.ctx.Done():
				s.cancel()
			}
			return
		}

		select {
		case <-changed:
		case <-ctx.Done():
			return
		case <-pr.ctx.Done():
			time.AfterFunc(senderGracePeriod, s.cancel) // pending responses can still arrive
			return
		}
	}
}

func (s *remoteSender) send(b Batch, n int) func() []Result {
	b.Timestamp = s.timestamp
	if err := s.stream.Send(b); err != nil {
		s.broken.Store(true)
	}
	return func() []Result { return s.receive(n) }
}

// receive returns the results of one send. It must be called once per send, in
// order.
func (s *remoteSender) receive(n int) []Result {
	results, err := s.stream.Recv()
	if err == nil && len(results) != n {
		err = fmt.Errorf("%d results for %d commands", len(results), n)
	}
	if err != nil {
		s.broken.Store(true)
		s.cancel()
		return allFailed(n, commitlog.UnknownOutcome(fmt.Errorf("leader %s at %s: %w", s.route.id, s.route.addr, err)))
	}
	return results
}

func (s *remoteSender) isBroken() bool { return s.broken.Load() }
func (s *remoteSender) close()         { s.cancel() }
