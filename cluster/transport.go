package cluster

import (
	"errors"
	"fmt"
	"io"
	"iter"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/internal/system/faulty"
)

// transport connects Raft to the other members. It disables Raft's fast path
// for heartbeats, which has an open safety bug (hashicorp/raft #695), and
// filters and observes messages.
type transport struct {
	raft.Transport
	requests chan raft.RPC
	stop     chan struct{} // closed when the node stops

	// committed is the highest commit index that a leader has reported since the start, or 0 if none has.
	committed atomic.Uint64
	// isBacklogged is true while a request waits to be taken by Raft, which may be busy with its disk.
	// The leader's silence is then no sign that it is lost.
	isBacklogged atomic.Bool
	// dequeuedAt is when forwardRequests began, or last took a request from its queue.
	dequeuedAt atomic.Pointer[time.Time]

	// isEligible reports whether this node may ask for pre-votes. It is nil until Raft has started.
	isEligible atomic.Pointer[func() bool]

	// The node sets the following functions before Raft starts.

	// admit returns an error if a request must not be passed to Raft.
	admit func(raft.RPC) error
	// answerHeartbeat answers a request without Raft if it is a heartbeat, and reports whether it did.
	answerHeartbeat func(raft.RPC) bool
	// isInstalled reports whether this node already has everything that a snapshot contains.
	isInstalled func(*raft.InstallSnapshotRequest) bool
	// isCommitted reports whether this node leads in term and has committed the entry at index.
	isCommitted func(index, term uint64) bool
	// sendCommits tells the follower of a pipeline about commits until the pipeline is closed.
	sendCommits func(*pipeline)
	// replicatesTo reports whether this node leads in term and has a member with this ID and address.
	replicatesTo func(id raft.ServerID, addr raft.ServerAddress, term uint64) bool
	// reportRollback tells a follower that it seems to have forgotten the entries up to acked.
	reportRollback func(id raft.ServerID, acked LogPosition) error
	// awaitRoom blocks while a follower has no disk space for size bytes.
	awaitRoom func(id raft.ServerID, term uint64, size int64)

	// heartbeatInterval is how often awaitFollower tries to reach a follower.
	heartbeatInterval time.Duration
	// transferTimeout is how long the target of a leadership transfer may take to answer.
	transferTimeout time.Duration
	// stuckAfter is how long a request may wait for Raft before heartbeats have to wait for Raft, too.
	stuckAfter time.Duration

	addresses addressBook // current addresses of members that have moved
	followers followerStates
}

// newTransport listens on cfg.RaftAddr. Without an address, it returns an
// in-memory transport and no port, because the cluster has a single member.
func newTransport(cfg *Config, stop chan struct{}, lineage func() lineage) (*transport, *port, error) {
	t := &transport{
		Transport:       cfg.Transport,
		requests:        make(chan raft.RPC),
		stop:            stop,
		transferTimeout: cfg.ElectionTimeout,
		stuckAfter:      stuckLoopTimeouts * cfg.HeartbeatTimeout,
		// Raft sends ten heartbeats per timeout.
		heartbeatInterval: cfg.HeartbeatTimeout / 10,
		admit:             func(raft.RPC) error { return nil },
		answerHeartbeat:   func(raft.RPC) bool { return false },
		isInstalled:       func(*raft.InstallSnapshotRequest) bool { return false },
	}
	switch {
	case t.Transport != nil:
		// The configuration has supplied a transport.
	case cfg.RaftAddr == "":
		_, t.Transport = raft.NewInmemTransport(raft.ServerAddress(cfg.NodeID))
	default:
		p, err := listen(cfg, lineage)
		if err != nil {
			return nil, nil, fmt.Errorf("listen on raft address %s: %w", cfg.RaftAddr, err)
		}
		t.Transport = transportWithFaults(raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
			Stream:  &raftStreams{virtualListener: p.raft, port: p, dialTimeout: dialTimeouts * cfg.ElectionTimeout},
			MaxPool: raftPoolSize,
			Timeout: raftRPCTimeout,
			Logger:  newRaftLogger(cfg.Logger),
		}))
		return t, p, nil
	}
	return t, nil, nil
}

// SetHeartbeatHandler does nothing, so only Raft's main loop changes its state. See also answerHeartbeat.
func (t *transport) SetHeartbeatHandler(handle func(raft.RPC)) {
	if faulty.HeartbeatFastPath {
		t.Transport.SetHeartbeatHandler(handle)
	}
}

// Consumer returns the requests that forwardRequests has admitted.
func (t *transport) Consumer() <-chan raft.RPC { return t.requests }

// RequestPreVote implements raft.WithPreVote.
func (t *transport) RequestPreVote(id raft.ServerID, target raft.ServerAddress, args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	if isEligible := t.isEligible.Load(); isEligible != nil && !(*isEligible)() {
		return errIneligible
	}
	p, ok := t.Transport.(raft.WithPreVote)
	if !ok {
		return errors.New("the transport does not support pre-votes")
	}
	if err := retryOnStaleConn(func() error { return p.RequestPreVote(id, t.addresses.current(id, target), args, resp) }); err != nil {
		return err
	}
	return checkSender(id, resp.RPCHeader)
}

// RequestVote asks id for its vote at its current address.
func (t *transport) RequestVote(id raft.ServerID, target raft.ServerAddress, args *raft.RequestVoteRequest, resp *raft.RequestVoteResponse) error {
	if err := retryOnStaleConn(func() error { return t.Transport.RequestVote(id, t.addresses.current(id, target), args, resp) }); err != nil {
		return err
	}
	return checkSender(id, resp.RPCHeader)
}

// retryOnStaleConn runs call, and repeats it as long as it fails on a broken connection, at most once
// for each connection in Raft's pool. A follower does not notice that its pooled connections broke
// when another member restarted. Losing a vote to such a connection could leave the cluster without
// a leader for another election timeout.
func retryOnStaleConn(call func() error) error {
	err := call()
	for range raftPoolSize {
		if !isBroken(err) {
			break
		}
		err = call()
	}
	return err
}

// isBroken reports whether err comes from an established connection that the other side has closed
// or reset. Timeouts and failures to connect do not count.
func isBroken(err error) bool {
	if d, ok := err.(interface{ Cause() error }); ok { // Raft could not decode the answer
		err = d.Cause()
	}
	var failed *net.OpError
	return errors.Is(err, io.EOF) || errors.As(err, &failed) && failed.Op != "dial" && !errors.Is(err, os.ErrDeadlineExceeded)
}

// InstallSnapshot sends a snapshot to id at its current address. The answer
// does not contain the sender's ID, which is safe because snapshots contain
// only committed entries.
func (t *transport) InstallSnapshot(
	id raft.ServerID, target raft.ServerAddress, args *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader,
) error {
	args.Peers = snapshotSum(args)
	done := t.followers.sendSnapshot(id, args.LastLogIndex)
	err := t.Transport.InstallSnapshot(id, t.addresses.current(id, target), args, resp, data)
	done(err)
	if err == nil && resp.Success {
		t.followers.noteStored(id, args.Term, LogPosition{Term: args.LastLogTerm, Index: args.LastLogIndex})
	}
	if err != nil {
		if file, ok := data.(io.Closer); ok {
			// awaitFollower may wait for long. An open file would keep its disk space even after a newer
			// snapshot has replaced it.
			file.Close()
		}
		if isDiskFullRefusal(err) {
			t.awaitRoom(id, args.Term, args.Size)
		}
		t.awaitFollower(id, target, args.RPCHeader, args.Term)
	}
	return err
}

// Close stops listening. Raft calls it on shutdown.
func (t *transport) Close() error {
	if c, ok := t.Transport.(raft.WithClose); ok {
		return c.Close()
	}
	return nil
}

// forwardRequests runs until the node stops and passes the requests of other members to
// Raft.
func (t *transport) forwardRequests() {
	in := make(chan raft.RPC, maxQueuedRequests)
	t.dequeuedAt.Store(new(time.Now()))
	var receiver sync.WaitGroup
	defer receiver.Wait()
	receiver.Go(func() { t.receive(in) })
	for {
		select {
		case rpc := <-in:
			t.dequeuedAt.Store(new(time.Now()))
			if err := t.admit(rpc); err != nil {
				refuse(rpc, err)
				continue
			}
			if r, ok := rpc.Command.(*raft.InstallSnapshotRequest); ok && t.isInstalled(r) {
				respondToSnapshot(rpc, &raft.InstallSnapshotResponse{Term: r.Term, Success: true}, nil)
				continue
			}
			t.isBacklogged.Store(true)
			t.noteCommit(rpc)
			t.send(withID(capCommitIndex(rpc)))
			t.isBacklogged.Store(false)
		case <-t.stop:
			return
		}
	}
}

// capCommitIndex limits the commit index of an AppendEntries request to the last entry that the
// request confirms. That is its last new entry or, if it has none, PrevLogEntry.
//
// The Raft paper requires this limit, but hashicorp/raft v1.7.3 limits the index only to the end of
// the follower's log. That log may end with entries that were never committed. The follower would
// apply them and diverge for good. A leader sends such a request if it has committed more entries
// while it waited to retry.
func capCommitIndex(rpc raft.RPC) raft.RPC {
	a, ok := rpc.Command.(*raft.AppendEntriesRequest)
	if !ok {
		return rpc
	}
	last := a.PrevLogEntry
	if n := len(a.Entries); n > 0 {
		last = a.Entries[n-1].Index
	}
	if a.LeaderCommitIndex > last {
		c := *a // an in-memory transport shares the request with its sender
		c.LeaderCommitIndex = last
		rpc.Command = &c
	}
	return rpc
}

// noteCommit records the commit index in a leader's request. If the request also has new entries,
// noteCommit first passes Raft a copy without them. Raft then applies the committed entries at once,
// instead of after it has synced the new ones.
func (t *transport) noteCommit(rpc raft.RPC) {
	a, ok := rpc.Command.(*raft.AppendEntriesRequest)
	if !ok || a.LeaderCommitIndex <= t.committed.Load() {
		return
	}
	t.committed.Store(a.LeaderCommitIndex) // no lost update: forwardRequests is the only writer
	if len(a.Entries) > 0 {
		first := *a
		first.Entries = nil
		t.send(capCommitIndex(raft.RPC{Command: &first, RespChan: make(chan raft.RPCResponse, 1)}))
	}
}

// refuse answers a request with an error, without passing it to Raft.
func refuse(rpc raft.RPC, err error) {
	if rpc.Reader == nil {
		// In-memory pipelines ignore the error and need a response.
		rpc.Respond(&raft.AppendEntriesResponse{}, err)
		return
	}
	respondToSnapshot(rpc, nil, err)
}

// respondToSnapshot answers a snapshot request without passing it to Raft. It reads the
// rest of the snapshot, so that the connection can be used for the next
// request.
func respondToSnapshot(rpc raft.RPC, resp any, err error) {
	go func() { // ends with the connection
		_, _ = io.Copy(io.Discard, rpc.Reader)
		rpc.Respond(resp, err)
	}()
}

// maxAppendBytes limits the size of the entries in one request, not counting the first entry. Raft
// limits only their number, so a follower on a slow link might never receive a whole request within
// raftRPCTimeout.
const maxAppendBytes = 4 << 20

// AppendEntries sends entries or a heartbeat to the follower id, without a pipeline. It splits large
// requests. If entries cannot be sent, it returns the error only once the follower answers again
// (see awaitFollower).
func (t *transport) AppendEntries(id raft.ServerID, target raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	var err error
	for part := range splitAppend(*args) {
		*resp = raft.AppendEntriesResponse{}
		err = t.appendEntries(id, target, part, resp)
		if err != nil || !resp.Success {
			break
		}
	}
	if isDiskFullRefusal(err) {
		t.awaitRoom(id, args.Term, 0)
	}
	if err != nil && !isHeartbeat(args) {
		t.awaitFollower(id, target, args.RPCHeader, args.Term)
	}
	return err
}

// splitAppend splits r into consecutive requests that respect maxAppendBytes. It always yields at
// least one request.
func splitAppend(r raft.AppendEntriesRequest) iter.Seq[*raft.AppendEntriesRequest] {
	return func(yield func(*raft.AppendEntriesRequest) bool) {
		for n, size := 1, 0; n < len(r.Entries); n++ {
			size += len(r.Entries[n].Data)
			if size <= maxAppendBytes {
				continue
			}
			part, last := r, r.Entries[n-1]
			part.Entries = r.Entries[:n]
			// A request must not commit entries beyond its own (see capCommitIndex).
			part.LeaderCommitIndex = min(r.LeaderCommitIndex, last.Index)
			if !yield(&part) {
				return
			}
			r.Entries = r.Entries[n:]
			r.PrevLogEntry, r.PrevLogTerm = last.Index, last.Term
			// Start over. The loop increments n, so the next part's first entry is not counted.
			n, size = 0, 0
		}
		yield(&r)
	}
}

// isHeartbeat reports whether r carries neither entries nor a position in the log.
func isHeartbeat(r *raft.AppendEntriesRequest) bool {
	return r.PrevLogEntry == 0 && len(r.Entries) == 0 && r.LeaderCommitIndex == 0
}

// awaitFollower blocks until the follower id answers a heartbeat, or this node stops replicating to
// it. Callers use it to delay an error. Raft doubles its pause after each error, up to 10 seconds,
// and nothing ends a pause early. With the delay, Raft sees an outage of any length as one error,
// and resumes as soon as the follower is back.
func (t *transport) awaitFollower(id raft.ServerID, target raft.ServerAddress, header raft.RPCHeader, term uint64) {
	heartbeat := &raft.AppendEntriesRequest{RPCHeader: header, Term: term}
	for t.replicatesTo(id, target, term) && t.appendEntries(id, target, heartbeat, new(raft.AppendEntriesResponse)) != nil {
		select {
		case <-time.After(t.heartbeatInterval):
		case <-t.stop:
			return
		}
	}
}

// replicatesTo reports whether this node leads in term, and has a member with
// this ID and configured address.
func (n *Node) replicatesTo(id raft.ServerID, addr raft.ServerAddress, term uint64) bool {
	if t := n.leaderTerm.Load(); t == nil || t.term != term {
		return false
	}
	m, ok := n.member(string(id))
	return ok && m.Address == addr
}

// appendEntries sends a request and records which followers answer.
func (t *transport) appendEntries(id raft.ServerID, target raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	sent := t.followers.tick()
	acked := t.followers.lastStored(id, args.Term)
	err := t.Transport.AppendEntries(id, t.addresses.current(id, target), args, resp)
	if err == nil {
		err = checkSender(id, resp.RPCHeader)
	}
	if err != nil {
		return err
	}
	t.followers.noteContact(id, resp.LastLog)
	if showsRollback(acked, args, resp) {
		// Until the follower has the report, Raft must not bring it up to date, which would hide the rollback.
		return t.reportRollback(id, acked)
	}
	switch {
	case !resp.Success:
	case isHeartbeat(args):
		// Only heartbeats confirm reads, because a follower that must not confirm them still accepts entries.
		t.followers.noteAck(id, sent, args.Term)
	default:
		t.followers.noteStored(id, args.Term, lastPosition(args))
	}
	return nil
}

// TimeoutNow asks the target of a leadership transfer to start an election. It
// gives up after an election timeout: Raft accepts no writes while it waits,
// and a suspended process would answer only when it resumes.
func (t *transport) TimeoutNow(id raft.ServerID, target raft.ServerAddress, args *raft.TimeoutNowRequest, resp *raft.TimeoutNowResponse) error {
	done := make(chan error, 1)
	go func() { // ends with the transport's own timeout
		done <- t.Transport.TimeoutNow(id, t.addresses.current(id, target), args, new(raft.TimeoutNowResponse))
	}()
	select {
	case err := <-done:
		return err // the response has no content
	case <-time.After(t.transferTimeout):
		return fmt.Errorf("no answer within %v", t.transferTimeout)
	}
}

// AppendEntriesPipeline returns a pipeline that cannot block; see pipeline.
func (t *transport) AppendEntriesPipeline(id raft.ServerID, target raft.ServerAddress) (raft.AppendPipeline, error) {
	inner, err := t.Transport.AppendEntriesPipeline(id, t.addresses.current(id, target))
	if err != nil {
		return nil, err
	}
	p := newPipeline(inner, id, t.isCommitted, &t.followers)
	go t.sendCommits(p)
	return p, nil
}

// send passes rpc to this node's Raft, or refuses it if the node stops first.
func (t *transport) send(rpc raft.RPC) {
	select {
	case t.requests <- rpc:
	case <-t.stop:
		refuse(rpc, ErrClosed)
	}
}

// campaign makes Raft start an election at once, as after a leadership
// transfer. This is always safe, but there is no pre-vote, and voters agree even
// if they have a leader.
func (t *transport) campaign() {
	answer := make(chan raft.RPCResponse, 1)
	t.send(raft.RPC{
		Command:  &raft.TimeoutNowRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}},
		RespChan: answer,
	})
}

// sendHeartbeat passes this node's own Raft a made-up heartbeat that names no leader. Unless Raft is
// already in a later term, it becomes a follower without a leader and restarts its election timer.
func (t *transport) sendHeartbeat(term uint64) {
	t.send(raft.RPC{
		Command:  &raft.AppendEntriesRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}, Term: term},
		RespChan: make(chan raft.RPCResponse, 1),
	})
}
