package cluster

import (
	"errors"
	"fmt"
	"io"
	"iter"
	"net"
	"os"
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

	// committed is the highest commit index that a leader has reported since
	// the start, 0 = none yet.
	committed atomic.Uint64
	// isBacklogged says that a request waits for Raft, which is busy with its disk.
	isBacklogged atomic.Bool

	admit       func(raft.RPC) error                    // returns why Raft must not see a request, nil if it may; set before forwardRequests runs
	isInstalled func(*raft.InstallSnapshotRequest) bool // reports whether this node already has what a snapshot contains; set before forwardRequests runs
	isCommitted func(index, term uint64) bool           // see hasCommitted; set before Raft starts
	sendCommits func(*pipeline)                         // runs for each pipeline until it is closed; set before Raft starts

	replicatesTo func(id raft.ServerID, addr raft.ServerAddress, term uint64) bool // see Node.replicatesTo; set before Raft starts

	heartbeatInterval time.Duration // see awaitFollower
	transferTimeout   time.Duration // timeout for the target of a leadership transfer

	addresses addressBook // of members that have moved
	followers followerStates
	fullDisks fullDisks // followers that had no disk space for entries
}

// newTransport listens on cfg.RaftAddr. Without an address, it returns an
// in-memory transport and no port, because the cluster has a single member.
func newTransport(cfg *Config, stop chan struct{}, lineage func() lineage) (*transport, *port, error) {
	t := &transport{Transport: cfg.Transport, requests: make(chan raft.RPC), stop: stop, transferTimeout: cfg.ElectionTimeout, heartbeatInterval: cfg.HeartbeatTimeout / 10,
		admit:       func(raft.RPC) error { return nil },
		isInstalled: func(*raft.InstallSnapshotRequest) bool { return false }}
	switch {
	case t.Transport != nil:
	case cfg.RaftAddr == "":
		_, t.Transport = raft.NewInmemTransport(raft.ServerAddress(cfg.NodeID))
	default:
		p, err := listen(cfg, lineage)
		if err != nil {
			return nil, nil, fmt.Errorf("listen on raft address %s: %w", cfg.RaftAddr, err)
		}
		t.Transport = transportWithFaults(raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
			Stream: &raftStreams{p.raft, p, dialTimeouts * cfg.ElectionTimeout}, MaxPool: raftPoolSize, Timeout: raftRPCTimeout, Logger: newRaftLogger(cfg.Logger),
		}))
		return t, p, nil
	}
	return t, nil, nil
}

// SetHeartbeatHandler does nothing, so heartbeats are queued like all other
// messages.
func (t *transport) SetHeartbeatHandler(handle func(raft.RPC)) {
	if faulty.HeartbeatFastPath {
		t.Transport.SetHeartbeatHandler(handle)
	}
}

// Consumer returns the requests that forwardRequests has admitted.
func (t *transport) Consumer() <-chan raft.RPC { return t.requests }

// RequestPreVote implements raft.WithPreVote.
func (t *transport) RequestPreVote(id raft.ServerID, target raft.ServerAddress, args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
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

// retryOnStaleConn repeats ask while it uses connections from before the other member's restart. Raft keeps connections, and a
// follower does not notice that its own are broken. Without the vote, the cluster could have no leader for another election
// timeout.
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

// isBroken reports whether err is from a connection that the other member has closed or, after a power loss, does not know.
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
func (t *transport) InstallSnapshot(id raft.ServerID, target raft.ServerAddress, args *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader) error {
	done := t.followers.sendSnapshot(id, args.LastLogIndex)
	err := t.Transport.InstallSnapshot(id, t.addresses.current(id, target), args, resp, data)
	done(err)
	if err != nil {
		if file, ok := data.(io.Closer); ok {
			file.Close() // it must not take disk space after a newer snapshot has replaced it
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
	in := t.Transport.Consumer()
	for {
		select {
		case rpc := <-in:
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

// capCommitIndex limits the commit index of an AppendEntries request to the last entry
// that the request confirms: its last new entry or, without entries, the one
// before them. Raft's rule is min(leaderCommit, index of last new entry), but
// hashicorp/raft v1.7.3 uses the minimum with the follower's whole log. That
// may have a tail that was never committed, which the follower would apply, so
// that members diverge for good. A leader sends such a request if it has
// committed more entries while it waited to retry (replicateTo, appendEntries).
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

// noteCommit records the commit index that a leader reports. Heartbeats do not
// contain one. If there are also new entries, Raft gets the commit index first,
// because it would apply what is committed only after syncing them.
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
		rpc.Respond(&raft.AppendEntriesResponse{}, err) // in-memory pipelines ignore the error and need a response
		return
	}
	respondToSnapshot(rpc, nil, err)
}

// respondToSnapshot answers a snapshot request without passing it to Raft. It reads the
// rest of the snapshot, so that the connection can be used for the next
// request.
func respondToSnapshot(rpc raft.RPC, resp any, err error) {
	go func() { // ends with the connection
		io.Copy(io.Discard, rpc.Reader)
		rpc.Respond(resp, err)
	}()
}

// maxAppendBytes limits the entries of one request, beyond the first. Raft limits only their number, so
// a follower on a slow link would not get them within raftRPCTimeout, and never catch up.
const maxAppendBytes = 4 << 20

// AppendEntries sends entries, in several requests if they are large, or a heartbeat. Raft also comes
// here after a pipeline has failed.
func (t *transport) AppendEntries(id raft.ServerID, target raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	var err error
	for part := range splitAppend(*args) {
		*resp = raft.AppendEntriesResponse{}
		if err = t.appendEntries(id, target, part, resp); err != nil || !resp.Success {
			break
		}
	}
	if err != nil && !isHeartbeat(args) {
		t.awaitFollower(id, target, args.RPCHeader, args.Term)
	}
	return err
}

// splitAppend yields consecutive requests that together have the entries of r, at least one request.
func splitAppend(r raft.AppendEntriesRequest) iter.Seq[*raft.AppendEntriesRequest] {
	return func(yield func(*raft.AppendEntriesRequest) bool) {
		for n, size := 1, 0; n < len(r.Entries); n++ {
			if size += len(r.Entries[n].Data); size <= maxAppendBytes {
				continue
			}
			part, last := r, r.Entries[n-1]
			part.Entries, part.LeaderCommitIndex = r.Entries[:n], min(r.LeaderCommitIndex, last.Index) // see capCommitIndex
			if !yield(&part) {
				return
			}
			r.Entries, r.PrevLogEntry, r.PrevLogTerm, n, size = r.Entries[n:], last.Index, last.Term, 0, 0
		}
		yield(&r)
	}
}

func isHeartbeat(r *raft.AppendEntriesRequest) bool {
	return r.PrevLogEntry == 0 && len(r.Entries) == 0 && r.LeaderCommitIndex == 0
}

// awaitFollower delays the error of a request until the follower answers a
// heartbeat. Raft doubles its pause after each error, up to 10 s, and nothing
// ends a pause early. This way an outage of any length is one error.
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
	err := t.Transport.AppendEntries(id, t.addresses.current(id, target), args, resp)
	if err == nil {
		err = checkSender(id, resp.RPCHeader)
	}
	if len(args.Entries) > 0 {
		t.fullDisks.note(id, err)
	}
	if err == nil {
		t.followers.noteContact(id, resp.LastLog)
		if resp.Success {
			t.followers.noteAck(id, sent, args.Term)
		}
	}
	return err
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
	p := newPipeline(inner, id, t.isCommitted)
	go t.sendCommits(p)
	return p, nil
}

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

// sendHeartbeat gives Raft a heartbeat of an unnamed leader. Unless Raft is
// already in a later term, it becomes a follower without a leader and waits for
// a heartbeat timeout.
func (t *transport) sendHeartbeat(term uint64) {
	t.send(raft.RPC{
		Command:  &raft.AppendEntriesRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}, Term: term},
		RespChan: make(chan raft.RPCResponse, 1),
	})
}
