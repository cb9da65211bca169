package transport

import (
	"errors"
	"io"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/commitlog"
)

// inbox passes the requests of other members to Raft.
//
// Raft's main loop does not respond while it waits for the disk, loads a snapshot or replays a long log. If
// that happened on most followers, a healthy leader would step down. So the transport responds to heartbeats
// itself. Unlike Raft's unsafe fast path for heartbeats, it only reads Raft's state.
type inbox struct {
	// admitted is the channel that Raft reads.
	admitted chan raft.RPC
	// committed is the highest commit index that a leader has reported since startup, or 0 if none has.
	committed atomic.Uint64
	// isBacklogged is true while a request is waiting for Raft, which may be blocked on the disk. In that
	// case, Raft's last contact time does not show whether the leader is alive.
	isBacklogged atomic.Bool
	// dequeuedAt is when Transport.forward last took a request from its queue. Initially it is the start
	// time.
	dequeuedAt atomic.Pointer[time.Time]
}

// Consumer implements raft.Transport.
func (t *Transport) Consumer() <-chan raft.RPC { return t.inbox.admitted }

// SetHeartbeatHandler does nothing, so that only Raft's main loop changes Raft's state. The fast path for
// heartbeats, which this method would enable, has an open safety bug (hashicorp/raft #695).
func (t *Transport) SetHeartbeatHandler(func(raft.RPC)) {}

// ReportedCommit returns the highest commit index that a leader has reported since startup, or 0 if none has.
func (t *Transport) ReportedCommit() uint64 { return t.inbox.committed.Load() }

// maxQueuedRequests is the maximum number of requests that wait for Raft's main loop. Each connection
// contributes at most one.
const maxQueuedRequests = 32

// stuckLoopTimeouts is how many heartbeat timeouts Raft's main loop may spend on one request before the node
// stops responding to heartbeats.
//
// A stuck follower that kept responding could keep its leader in office even though the leader cannot commit.
// The limit does not apply to a node that is waiting for its disk, if the cluster cannot continue without
// that node.
const stuckLoopTimeouts = 10

// receive queues incoming requests until the node stops. It responds to heartbeats immediately, unless Raft's
// main loop is stuck.
func (t *Transport) receive(queue chan<- raft.RPC) {
	in := t.Transport.Consumer()
	for {
		var rpc raft.RPC
		select {
		case rpc = <-in:
		case <-t.ctx.Done():
			return
		}

		isStuck := len(queue) > 0 && time.Since(*t.inbox.dequeuedAt.Load()) > stuckLoopTimeouts*t.conf.HeartbeatTimeout && !t.node.IsHangingButNeeded()
		if !isStuck && t.respondToHeartbeat(rpc) {
			if len(queue) > 0 {
				continue
			}
			// Raft still needs heartbeats to restart its election timer.
			rpc.RespChan = make(chan raft.RPCResponse, 1)
		}

		select {
		case queue <- rpc:
		default:
			// The queue is full, so Raft has been stuck for minutes. Blocking here would delay the
			// heartbeats.
			reject(rpc, commitlog.ErrOverloaded)
		}
	}
}

// respondToHeartbeat responds to rpc if it is an acceptable heartbeat (see Transport.admit), and reports
// whether it did.
func (t *Transport) respondToHeartbeat(rpc raft.RPC) bool {
	r, ok := rpc.Command.(*raft.AppendEntriesRequest)
	if !ok || !isHeartbeat(r) || t.admit(rpc) != nil {
		return false
	}
	mayConfirm := t.MayConfirm()
	if mayConfirm {
		t.noteLeader(r)
	}
	// The leader counts any response as contact with this node, but only a successful response confirms a
	// read.
	term := t.raft.CurrentTerm()
	rpc.Respond(&raft.AppendEntriesResponse{RPCHeader: t.header(), Term: term, LastLog: t.raft.LastIndex(), Success: mayConfirm && term == r.Term}, nil)
	return true
}

// forward runs until the node stops, and passes the requests in queue to Raft if they are admitted.
func (t *Transport) forward(queue <-chan raft.RPC) {
	for {
		select {
		case rpc := <-queue:
			t.inbox.dequeuedAt.Store(new(time.Now()))
			if err := t.admit(rpc); err != nil {
				reject(rpc, err)
				continue
			}
			if r, ok := rpc.Command.(*raft.InstallSnapshotRequest); ok && t.hasInstalled(r) {
				respondToSnapshot(rpc, &raft.InstallSnapshotResponse{Term: r.Term, Success: true}, nil)
				continue
			}

			t.inbox.isBacklogged.Store(true)
			t.noteCommit(rpc)
			t.send(withID(t.skipApplied(capCommitIndex(rpc))))
			t.inbox.isBacklogged.Store(false)
		case <-t.ctx.Done():
			return
		}
	}
}

// capCommitIndex lowers the commit index in an AppendEntries request to the request's last entry, or to
// PrevLogEntry if it has no entries.
//
// The Raft paper requires this limit, but hashicorp/raft v1.7.3 caps the index only at the end of the
// follower's log. That log may end with entries that were never committed. The follower would apply them and
// diverge permanently. The commit index can be too high when the leader commits more entries while it waits
// to retry a request.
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

// skipApplied trims already applied entries from a leader's request. If a snapshot has replaced these
// entries, Raft cannot find them in its log and would reject the request forever. Trimming is safe because
// applied entries are committed, so they cannot conflict with the leader's log.
func (t *Transport) skipApplied(rpc raft.RPC) raft.RPC {
	a, ok := rpc.Command.(*raft.AppendEntriesRequest)
	applied := t.raft.AppliedIndex()
	if !ok || isHeartbeat(a) || a.PrevLogEntry > applied {
		return rpc
	}
	c := *a // an in-memory transport shares the request with its sender
	c.Entries = a.Entries[min(applied-a.PrevLogEntry, uint64(len(a.Entries))):]
	c.PrevLogEntry, c.PrevLogTerm = 0, 0
	rpc.Command = &c
	return rpc
}

// noteCommit records the commit index in a leader's request. If the request also has new entries, noteCommit
// first sends Raft the commit index alone. This lets Raft apply committed entries without waiting for the new
// entries to be synced.
func (t *Transport) noteCommit(rpc raft.RPC) {
	a, ok := rpc.Command.(*raft.AppendEntriesRequest)
	if !ok || a.LeaderCommitIndex <= t.inbox.committed.Load() {
		return
	}
	t.inbox.committed.Store(a.LeaderCommitIndex) // no lost update: forward is the only writer
	if len(a.Entries) > 0 {
		first := *a
		first.Entries = nil
		t.send(capCommitIndex(raft.RPC{Command: &first, RespChan: make(chan raft.RPCResponse, 1)}))
	}
}

// reject responds to a request with an error, without passing it to Raft.
func reject(rpc raft.RPC, err error) {
	if rpc.Reader == nil {
		// In-memory pipelines ignore the error and need a response.
		rpc.Respond(&raft.AppendEntriesResponse{}, err)
		return
	}
	respondToSnapshot(rpc, nil, err)
}

// respondToSnapshot responds to a snapshot request without passing it to Raft. It discards the rest of the
// snapshot, so that the connection can be used for the next request.
func respondToSnapshot(rpc raft.RPC, resp any, err error) {
	go func() { // ends with the connection
		_, _ = io.Copy(io.Discard, rpc.Reader)
		rpc.Respond(resp, err)
	}()
}

// send passes rpc to the local Raft instance, or rejects it if the node stops first.
func (t *Transport) send(rpc raft.RPC) {
	select {
	case t.inbox.admitted <- rpc:
	case <-t.ctx.Done():
		reject(rpc, commitlog.ErrClosed)
	}
}

// hasInstalled reports whether this node already has everything in the snapshot that r offers. Such a stale
// request can arrive after a process suspension or a network partition. It must not reach Raft, which would
// roll back to the snapshot and delete its log, including acknowledged entries.
//
// The caller must not pass other requests to Raft during the call.
func (t *Transport) hasInstalled(r *raft.InstallSnapshotRequest) bool {
	// VerifyLeader serves only as a barrier: when it returns, Raft's main loop has finished the previous
	// request.
	if err := t.raft.VerifyLeader().Error(); errors.Is(err, raft.ErrRaftShutdown) || r.Term < t.raft.CurrentTerm() {
		return false // Raft will reject the request
	}
	if r.LastLogIndex <= t.raft.AppliedIndex() {
		return true // applied entries are committed, and committed entries are the same everywhere
	}
	var e raft.Log
	err := t.disk.Log.GetLog(r.LastLogIndex, &e)
	return err == nil && e.Term == r.LastLogTerm
}
