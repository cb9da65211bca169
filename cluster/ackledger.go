package cluster

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// ackLedger records, on a leader, which entries each follower has acknowledged in the current term,
// and whether it still has them. Raft keeps the first as its match index, and never lowers that.
// ackLedger is safe for concurrent use.
type ackLedger struct {
	mu sync.Mutex
	// term is the term of the records in followers. Guarded by mu.
	term uint64
	// followers is guarded by mu.
	followers map[raft.ServerID]followerAcks
	// changed is notified when a follower confirms entries while some follower is rolled back.
	changed signal
}

// followerAcks is the record of one follower.
type followerAcks struct {
	// acked is the last entry that Raft counts as stored on the follower.
	acked logPosition
	// held is the last index that the follower is known to have now.
	held uint64
}

func (f followerAcks) isRolledBack() bool { return f.held < f.acked.index }

// acked returns the last entry that the follower id has acknowledged in term, or the zero value.
func (l *ackLedger) acked(id raft.ServerID, term uint64) logPosition {
	l.mu.Lock()
	defer l.mu.Unlock()
	if term != l.term {
		return logPosition{}
	}
	return l.followers[id].acked
}

// forget removes the record of id, because a new node takes that ID.
func (l *ackLedger) forget(id raft.ServerID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.followers, id)
}

// noteRollback records that the follower id has lost entries that it acknowledged in term. It
// reports whether that is news.
func (l *ackLedger) noteRollback(id raft.ServerID, term uint64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	f, ok := l.followers[id]
	if !ok || term != l.term {
		return false
	}
	l.followers[id] = followerAcks{acked: f.acked}
	return !f.isRolledBack()
}

// note records that the follower id has the entries up to last. It reports whether Raft may count
// that now. It may not if Raft would then commit an entry that only a minority has, because it also
// counts the old acknowledgment of a follower that was rolled back. isSettled is called only in that
// situation, with l.mu held, and says whether a majority has the entry at index according to has.
func (l *ackLedger) note(id raft.ServerID, term uint64, last logPosition, isSettled func(index uint64, has func(raft.ServerID) bool) bool) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if term < l.term {
		return true
	}
	if term > l.term {
		l.term = term
		l.followers = map[raft.ServerID]followerAcks{}
	}
	f := l.followers[id]
	isProgress := last.index > f.held
	f.held = max(f.held, last.index)
	l.followers[id] = f
	// forgotten is the highest index for which Raft counts a follower that may lack it.
	var forgotten uint64
	for _, other := range l.followers {
		if other.isRolledBack() {
			forgotten = max(forgotten, other.acked.index)
		}
	}
	if isProgress {
		l.changed.notify()
	}
	if last.index <= f.acked.index {
		return true
	}
	if forgotten > 0 {
		index := min(last.index, forgotten)
		if !isSettled(index, func(v raft.ServerID) bool { return l.followers[v].held >= index }) {
			return false
		}
	}
	f.acked = last
	l.followers[id] = f
	return true
}

// lastPosition returns the last entry that a follower has once it has accepted r.
func lastPosition(r *raft.AppendEntriesRequest) logPosition {
	if n := len(r.Entries); n > 0 {
		return logPosition{term: r.Entries[n-1].Term, index: r.Entries[n-1].Index}
	}
	return logPosition{term: r.PrevLogTerm, index: r.PrevLogEntry}
}

// showsRollback reports whether resp shows that a follower lacks the entry acked, which it had
// acknowledged before r was sent.
func showsRollback(acked logPosition, r *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) bool {
	if resp.Term > r.Term {
		return false // a later leader may have removed the entry
	}
	rejectsAcked := !resp.Success && r.PrevLogEntry > 0 && r.PrevLogEntry <= acked.index
	return resp.LastLog < acked.index || rejectsAcked
}

// noteRollback handles an answer which shows that the follower id has forgotten the entries up to acked.
func (n *Node) noteRollback(id raft.ServerID, term uint64, acked logPosition) {
	m, isMember := n.member(string(id))
	if !isMember || n.transport.acks.acked(id, term).index < acked.index {
		return // the follower was removed, and a new node has taken its ID
	}
	if n.transport.acks.noteRollback(id, term) {
		n.log.Warn("a follower seems to have forgotten log entries that it had acknowledged", "id", id, "acknowledged", acked.index)
	}
	n.reportRollback(m, acked)
}

// admitAck records that the follower id has the entries up to last, and waits until Raft may count
// that (see ackLedger.note). It returns false if this node stops leading in term first.
func (n *Node) admitAck(id raft.ServerID, term uint64, last logPosition) bool {
	acks := &n.transport.acks
	isSettled := func(index uint64, has func(raft.ServerID) bool) bool {
		return index <= n.raft.CommitIndex() || isMajority(n.voters(), func(v raft.ServerID) bool { return string(v) == n.cfg.NodeID || has(v) })
	}
	if acks.note(id, term, last, isSettled) {
		return true
	}
	for n.leadsIn(term) {
		changed := acks.changed.changed()
		if acks.note(id, term, last, isSettled) {
			return true
		}
		select {
		case <-changed:
		case <-time.After(n.transport.heartbeatInterval):
		case <-n.stop:
			return false
		}
	}
	return false
}
