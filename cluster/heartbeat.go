package cluster

import (
	"time"

	"github.com/hashicorp/raft"
)

// Raft's main loop answers nothing while it waits for the disk, loads a snapshot or replays a long
// log. If that happened on most followers, the leader would step down although it is healthy. So the
// node answers heartbeats itself. Unlike Raft's unsafe fast path, this only reads
// Raft's state. The answer proves no more than Service.Term does.

// maxQueuedRequests limits the requests that wait for Raft's main loop. A connection has only one at a time.
const maxQueuedRequests = 32

// stuckLoopTimeouts is how many heartbeat timeouts Raft's main loop may take for one request before the
// node stops answering heartbeats. Otherwise a stuck node could keep a leader without
// a working majority in office, and the followers of that leader would refuse to elect another one.
const stuckLoopTimeouts = 10

// receive runs until the node stops. It moves the requests of other members to queue, and answers
// heartbeats at once, unless Raft's main loop is stuck.
func (t *transport) receive(queue chan<- raft.RPC) {
	in := t.Transport.Consumer()
	for {
		var rpc raft.RPC
		select {
		case rpc = <-in:
		case <-t.stop:
			return
		}
		isStuck := len(queue) > 0 && time.Since(*t.dequeuedAt.Load()) > t.stuckAfter
		if !isStuck && t.answerHeartbeat(rpc) {
			if len(queue) > 0 {
				continue
			}
			// Raft still needs heartbeats to restart its election timer.
			rpc.RespChan = make(chan raft.RPCResponse, 1)
		}
		select {
		case queue <- rpc:
		case <-t.stop:
			return
		}
	}
}

// answerHeartbeat answers rpc if it is an admitted heartbeat, and reports whether it did.
func (n *Node) answerHeartbeat(rpc raft.RPC) bool {
	r, ok := rpc.Command.(*raft.AppendEntriesRequest)
	if !ok || !isHeartbeat(r) || n.admitMessage(rpc) != nil {
		return false
	}
	report := n.termReport()
	mayConfirm := report != TermReport{}
	if mayConfirm {
		n.noteLeader(r)
	}
	// The leader takes every answer as contact, and a success as a confirmation for reads.
	rpc.Respond(&raft.AppendEntriesResponse{
		RPCHeader: n.rpcHeader(), Term: n.raft.CurrentTerm(), LastLog: n.raft.LastIndex(), Success: mayConfirm && report.Term == r.Term,
	}, nil)
	return true
}

// rpcHeader returns the header of the Raft messages that this node creates itself.
func (n *Node) rpcHeader() raft.RPCHeader {
	self := raft.ServerID(n.cfg.NodeID)
	return raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(self), Addr: n.transport.EncodePeer(self, n.transport.LocalAddr())}
}

// noteLeader records the sender of a heartbeat if its term is the highest so far. Only the goroutine
// of transport.receive calls it.
func (n *Node) noteLeader(r *raft.AppendEntriesRequest) {
	last := n.lastHeartbeat.Load()
	if last != nil && last.term >= r.Term {
		return
	}
	n.lastHeartbeat.Store(&route{id: string(r.ID), addr: string(n.transport.DecodePeer(r.Addr)), term: r.Term})
	if n.diskSpeed.isSlow.Load() {
		n.leaderChange.notify()
	}
}

// announcedLeader returns a leader that has sent heartbeats, but of which Raft may not know because
// it waits for a slow disk. Raft may even believe that this node still leads. ok is false if Raft's
// own view is current.
func (n *Node) announcedLeader() (leader route, ok bool) {
	if !n.diskSpeed.isSlow.Load() {
		return route{}, false
	}
	last := n.lastHeartbeat.Load()
	if last == nil || last.term <= n.failover.lostTerm.Load() {
		return route{}, false
	}
	// After Raft has stored the new term, it may still have to store its vote.
	term := n.raft.CurrentTerm()
	return *last, last.term > term || last.term == term && n.diskSpeed.meter.read().isWriting
}

// state returns this node's role. A leader whose successor has announced itself counts as a follower.
func (n *Node) state() raft.RaftState {
	if _, ok := n.announcedLeader(); ok {
		return raft.Follower
	}
	return n.raft.State()
}
