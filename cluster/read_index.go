package cluster

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/internal/work"
)

// Linearizable reads with a read index
//
// A linearizable read must see every write that was acknowledged before the read began. The local store is
// not enough: a follower may lag, and a leader may have been replaced without knowing it. Sending each
// read through the log would be correct, but would cost an fsync. The read index protocol (Ongaro,
// "Consensus: Bridging Theory and Practice", section 6.4) needs no disk write and, unlike a lease, no
// clock. In one round of it, the leader of term T does the following (runRound):
//
//  1. It waits until it has committed an entry of its own term. Only then does its commit index cover all
//     writes of earlier leaders.
//  2. It notes its commit index. This is the read index.
//  3. It confirms that a majority of the voters was still in term T after the round began (read_confirm_leader.go).
//     The evidence is a response to a heartbeat or a Term request that was sent after the round began.
//  4. It checks that it is still the leader of term T.
//
// The caller then waits until its own store has applied the read index, and reads locally. A follower
// requests the read index from the leader. Once step 1 is done, no step waits for Raft's main loop, so
// reads continue while a disk is slow.
//
// All reads that arrive during one round share the next round. They must not join the round in progress.
// For example, n1 leads n2 and n3 in term 5:
//
//	event                                  round 1             round 2
//	read X arrives                         starts, index 70
//	write W commits at 71 and returns      waits for n2
//	reads Y and Z arrive                   waits for n2        Y and Z join
//	n2 responds "term 5"                   X gets 70           starts, index 71
//	n2 responds "term 5" to a new request                      Y and Z get 71
//
// X may miss W, because the two were concurrent. Y began after W had returned, so the index of round 1
// would have been too old for Y. Now suppose that n2 and n3 had elected a new leader in term 6 before X
// arrived. Both would respond "term 6", n1 would find no majority, and the round would fail instead of
// returning a stale index.
//
// A follower sends its own term with its request, and that counts as evidence, too. With three voters, the
// leader and the follower are already a majority, so the leader responds without sending a message
// (confirmWith).
//
// Step 3 proves that no leader of a later term was elected before the read began, even while the
// membership changes. Suppose that N was the first such leader:
//
//  1. A majority of N's configuration had stored a term above T before the read began. None of these nodes
//     can be part of the majority in step 3.
//  2. N has every committed entry, and no other leader came between T and N. So N's configuration is in
//     the log of T's leader, and is not older than the last committed configuration.
//  3. Raft changes one member at a time, so the latest configurations of the two leaders differ in at most
//     one voter. Any two of their majorities share a node, which contradicts the first point.
//
// The proof requires that each report comes from the right voter of this cluster, which NodeName ensures.
// It also requires that the voter has not forgotten a term, so a node reports its term only while it may
// vote.

// reader implements the read index protocol: it finds the revision that a linearizable read must wait for.
// Concurrent callers share a round. A caller always joins the next round, because the round in progress may
// have read the commit index before a write that the caller has seen.
type reader struct {
	*core
	freshness freshness
	wake      chan struct{} // capacity 1
	// quickVoters holds the followers that formed the majority in the last round. Only serveReads uses it.
	quickVoters []raft.ServerID

	mu sync.Mutex
	// next is the round that new callers join, or nil if no caller is waiting for one. Guarded by mu.
	next *round
}

// A round is one run of the read index protocol. All callers that joined it share its result, which is valid
// once the done channel is closed.
type round struct {
	done chan struct{}
	rev  uint64
	err  error
}

// join returns the next round. If there is none yet, it creates one and wakes serveReads.
func (rd *reader) join() *round {
	rd.mu.Lock()
	defer rd.mu.Unlock()
	if rd.next == nil {
		rd.next = &round{done: make(chan struct{})}
		select {
		case rd.wake <- struct{}{}:
		default:
		}
	}
	return rd.next
}

// take returns the next round and closes it to new callers.
func (rd *reader) take() *round {
	rd.mu.Lock()
	defer rd.mu.Unlock()
	next := rd.next
	rd.next = nil
	return next
}

// readIndex implements Node.ReadIndex.
func (rd *reader) readIndex(ctx context.Context) (uint64, error) {
	defer work.Suspend(ctx).Resume(ctx)
	s := rd.searchLeader()
	if !rd.IsLeader() {
		// Limit the total time, because several rounds with an unresponsive leader could take much longer.
		// The caller needs time to try another node, which may be able to reach the leader.
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadlineCause(ctx, s.deadline, ErrNotLeader)
		defer cancel()
	}
	for {
		changed := rd.transport.LeaderChange().Changed()
		rev, err := rd.joinRound(ctx)
		if !errors.Is(err, ErrNotLeader) || !rd.retry(ctx, &s, changed) {
			return rev, err
		}
	}
}

// joinRound joins the next read index round and waits for its result.
func (rd *reader) joinRound(ctx context.Context) (uint64, error) {
	// Check for cancellation first. The select below picks a random case if several are ready.
	if ctx.Err() != nil {
		return 0, context.Cause(ctx)
	}
	if err := rd.Err(); err != nil {
		return 0, failedBy(err)
	}
	r := rd.join()
	select {
	case <-r.done:
		return r.rev, r.err
	case <-ctx.Done():
		return 0, context.Cause(ctx)
	case <-rd.running.Done():
		return 0, context.Cause(rd.running)
	}
}

// serveReads runs read index rounds, one at a time, until the node stops.
func (rd *reader) serveReads() {
	for {
		select {
		case <-rd.wake:
		case <-rd.ctx.Done():
			if r := rd.take(); r != nil {
				r.err = ErrClosed
				close(r.done)
			}
			return
		}

		// Yield, so that runnable requests can still join this round. That saves rounds under load, and costs
		// nothing on an idle node.
		runtime.Gosched()
		if r := rd.take(); r != nil {
			r.rev, r.err = rd.runRound()
			close(r.done)
		}
	}
}

// runRound runs one round and returns the read index. A leader reads its commit index, and then
// confirms with a majority that it still leads. A follower asks the leader.
func (rd *reader) runRound() (uint64, error) {
	changed := rd.transport.LeaderChange().Changed()
	t := rd.leaderTerm.Load()
	if t == nil || !rd.IsLeader() {
		return rd.requestReadIndex(changed)
	}

	// A new leader does not know which entries of its predecessors are
	// committed until it has committed one of its own term.
	select {
	case <-t.ready:
	case <-t.ended:
		return 0, ErrNotLeader
	case <-rd.ctx.Done():
		return 0, ErrClosed
	}

	commit := rd.raft.CommitIndex()
	if err := rd.awaitMajority(t); err != nil {
		return 0, err
	}
	if !rd.transport.LeadsIn(t.term) {
		return 0, ErrNotLeader
	}
	return rd.disk.Log.LastCommand(commit), nil
}

// readIndexTimeouts is how many heartbeat timeouts a follower waits for the leader's read index. If the
// leader is dead, it should have been replaced by then.
const readIndexTimeouts = 3

// requestReadIndex runs a round on a follower by asking the leader for its read index. The request includes
// this node's current term, which the leader counts toward its majority. Closing the channel signals a change
// of leader and aborts the request.
func (rd *reader) requestReadIndex(changed <-chan struct{}) (uint64, error) {
	to := rd.route()
	if to.id == "" {
		return 0, ErrNotLeader
	}

	ctx, cancel := context.WithTimeout(rd.ctx, readIndexTimeouts*rd.cfg.HeartbeatTimeout)
	defer cancel()
	rd.loops.Go(func() {
		select {
		case <-changed:
		case <-ctx.Done():
		}
		cancel()
	})

	rev, err := rd.leaderPeer(to).ReadIndex(ctx, rd.termReport())
	if err != nil {
		// Do not wrap err. It may be ErrUnknownOutcome, which makes no sense for a read.
		return 0, fmt.Errorf("%w: leader %s at %s: %s", ErrNotLeader, to.id, to.addr, err.Error())
	}
	return rev, nil
}

// checkAhead implements Node.CheckAhead.
func (rd *reader) checkAhead(ctx context.Context, rev uint64) error {
	if rev <= rd.CommittedCommand() {
		return nil
	}
	newest, err := rd.readIndex(ctx)
	if err != nil {
		return err
	}
	if rev > newest {
		return fmt.Errorf("revision %d: %w (%d)", rev, ErrFuture, newest)
	}
	return nil
}
