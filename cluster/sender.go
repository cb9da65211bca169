package cluster

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/store"
)

// commandSender sends groups of commands to the log, in order.
type commandSender interface {
	// send sends a group of n commands. The returned function waits for the n
	// results; it must be called in the order of the sends.
	send(g Group, n int) (results func() []Result)
	// isBroken reports that no more groups can be sent.
	isBroken() bool
	close()
}

// route says where to send requests for the leader: to this node itself if local is true, and
// otherwise to another member. The zero value means that no leader is known.
type route struct {
	local    bool
	id, addr string // the leader's ID and node port, unless local is true
	term     uint64
}

// route returns the way to the leader that this node knows.
func (n *Node) route() route {
	if n.IsLeader() {
		return route{local: true, term: n.raft.CurrentTerm()}
	}
	id, addr := n.leader()
	if id == "" || id == n.cfg.NodeID || !n.hasPeers() {
		return route{}
	}
	return route{id: id, addr: addr, term: n.raft.CurrentTerm()}
}

// localSender proposes to this node's Raft.
type localSender struct{ node *Node }

func (l localSender) send(g Group, n int) func() []Result {
	future := l.node.raft.ApplyLog(raft.Log{Data: g.Entry, Extensions: checksumOf(raft.LogCommand, g.Entry)}, 0)
	return func() []Result {
		if err := l.await(future); err != nil {
			return allFailed(n, proposeError(err))
		}
		outs, _ := future.Response().([]store.Outcome)
		results := make([]Result, n)
		for i := range results {
			if i < len(outs) {
				results[i].Outcome = outs[i]
			} else {
				results[i].Err = unknownOutcome(errors.New("the state machine gave no outcome"))
			}
		}
		return results
	}
}

// await returns the error of future. It gives up if another node has taken over while Raft waits for
// the disk, so that later commands can be forwarded to that node.
func (l localSender) await(future raft.Future) error {
	if !l.node.hasPeers() {
		return future.Error()
	}
	done := make(chan error, 1)
	go func() { done <- future.Error() }() // ends when the disk responds
	for {
		changed := l.node.leaderChange.changed()
		if _, isReplaced := l.node.announcedLeader(); isReplaced {
			return raft.ErrLeadershipLost
		}
		select {
		case err := <-done:
			return err
		case <-changed:
		}
	}
}

func (l localSender) isBroken() bool { return false }
func (l localSender) close()         {}

// allFailed returns n results with the error err.
func allFailed(n int, err error) []Result {
	results := make([]Result, n)
	for i := range results {
		results[i].Err = err
	}
	return results
}

// senderGracePeriod is how long a remoteSender still waits for the answers of the old leader after a
// new leader has become known.
const senderGracePeriod = 300 * time.Millisecond

// remoteSender sends to the leader, which is another member.
type remoteSender struct {
	route  route
	stream Proposals
	cancel context.CancelFunc
	broken atomic.Bool
}

// openSender connects to the leader. After an error, nothing has been sent.
func (n *Node) openSender(to route) (commandSender, error) {
	if to.local {
		return localSender{n}, nil
	}
	if to.id == "" {
		return nil, ErrNotLeader
	}
	ctx, cancel := context.WithCancel(context.Background())
	l := &remoteSender{route: to, cancel: cancel}
	n.loops.Go(func() { n.watchSender(ctx, l) })
	// The timeout applies only to opening the stream, which lives as long as ctx.
	opening := time.AfterFunc(n.cfg.HeartbeatTimeout, cancel)
	var err error
	l.stream, err = n.leaderPeer(to).Propose(ctx)
	if !opening.Stop() && err == nil {
		err = context.DeadlineExceeded
	}
	if err != nil {
		cancel()
		return nil, fmt.Errorf("%w: leader %s at %s is not reachable: %w", ErrNotLeader, to.id, to.addr, err)
	}
	return l, nil
}

// watchSender closes l senderGracePeriod after the leader has changed or the node has stopped. If
// this node has found the old leader to be lost, it closes l without that delay.
func (n *Node) watchSender(ctx context.Context, l *remoteSender) {
	for {
		changed := n.leaderChange.changed()
		if now := n.route(); now != (route{}) && now != l.route {
			l.broken.Store(true)
			if n.failover.lostTerm.Load() == l.route.term {
				l.cancel()
			}
			select {
			case <-time.After(senderGracePeriod):
				l.cancel()
			case <-ctx.Done():
			case <-n.stop:
				l.cancel()
			}
			return
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return
		case <-n.stop:
			time.AfterFunc(senderGracePeriod, l.cancel) // pending answers can still arrive
			return
		}
	}
}

func (s *remoteSender) send(g Group, n int) func() []Result {
	if err := s.stream.Send(g); err != nil {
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
		return allFailed(n, unknownOutcome(fmt.Errorf("leader %s at %s: %w", s.route.id, s.route.addr, err)))
	}
	return results
}

func (s *remoteSender) isBroken() bool { return s.broken.Load() }
func (s *remoteSender) close()         { s.cancel() }
