package transport

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/cluster/internal/disk"
	"github.com/pemba-authz/pemba/cluster/internal/wait"
)

// Followers records, on a leader, when each follower last answered and how
// far its log reached. Raft knows this, too, but does not export it.
type Followers struct {
	// mu guards all fields except Acked.
	mu sync.Mutex
	// lastContact is the time of each follower's last answer.
	lastContact map[raft.ServerID]time.Time
	// lastIndex is the last log index that each follower has reported.
	lastIndex map[raft.ServerID]uint64
	// stored is the last entry that each follower has acknowledged, and the term in which it did.
	stored map[raft.ServerID]storedEntry
	// snapshots is the last snapshot that was sent to each follower.
	snapshots map[raft.ServerID]snapshotSent
	// clock is a logical clock. It advances with each request and each read index round, and so shows
	// whether a request was sent after a round began.
	clock uint64
	// acks holds, for each follower, the most recently sent request that it has acknowledged.
	acks map[raft.ServerID]ack
	// asked contains the followers to which a request for their term is pending.
	asked map[raft.ServerID]bool

	// Acked is notified after an answer is recorded in acks, and after a request leaves asked.
	Acked wait.Signal
}

// ack records that a follower was in term when it answered a request. The request was sent at the
// logical time sent (see Followers.clock).
type ack struct{ sent, term uint64 }

// snapshotSent is a snapshot that a follower receives or has received.
type snapshotSent struct {
	index  uint64 // last log index that it covers
	isBusy bool   // the follower is receiving or loading it and does not answer other requests
}

// Tick advances the logical clock and returns the new time.
func (f *Followers) Tick() uint64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.clock++
	return f.clock
}

// NoteAck records that the follower id was in term when it answered a request that was sent at the
// logical time sent.
func (f *Followers) NoteAck(id raft.ServerID, sent, term uint64) {
	defer f.Acked.Notify()
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.acks == nil {
		f.acks = map[raft.ServerID]ack{}
	}
	if f.acks[id].sent < sent {
		f.acks[id] = ack{sent, term}
	}
}

// Confirmed returns those of the voters that have confirmed term. A follower confirms it by answering, in
// that term, a request sent after the logical time since.
func (f *Followers) Confirmed(voters []raft.ServerID, since, term uint64) []raft.ServerID {
	f.mu.Lock()
	defer f.mu.Unlock()
	var found []raft.ServerID
	for _, v := range voters {
		if a := f.acks[v]; a.sent > since && a.term == term {
			found = append(found, v)
		}
	}
	return found
}

// BeginTermRequest marks a request for the term of the follower id as pending, and returns the
// logical time at which it is sent. ok is false if no request is needed, because one is pending or
// the follower has answered a request sent after since.
func (f *Followers) BeginTermRequest(id raft.ServerID, since uint64) (sent uint64, ok bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.asked[id] || f.acks[id].sent > since {
		return 0, false
	}
	if f.asked == nil {
		f.asked = map[raft.ServerID]bool{}
	}
	f.asked[id] = true
	f.clock++
	return f.clock, true
}

// EndTermRequest allows the next request to id.
func (f *Followers) EndTermRequest(id raft.ServerID) {
	defer f.Acked.Notify()
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.asked, id)
}

// noteContact records that the follower id has just answered, and that its log ends at lastIndex.
func (f *Followers) noteContact(id raft.ServerID, lastIndex uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.lastContact == nil {
		f.lastContact = map[raft.ServerID]time.Time{}
	}
	if f.lastIndex == nil {
		f.lastIndex = map[raft.ServerID]uint64{}
	}
	f.lastContact[id] = time.Now()
	f.lastIndex[id] = lastIndex
}

// IsAhead reports whether a's log reaches further than b's or, if both are
// equal, whether a has answered later.
func (f *Followers) IsAhead(a, b raft.ServerID) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.lastIndex[a] != f.lastIndex[b] {
		return f.lastIndex[a] > f.lastIndex[b]
	}
	return f.lastContact[a].After(f.lastContact[b])
}

// Reset prepares the state for a new leader. All members count as having just
// answered.
func (f *Followers) Reset(members []raft.Server) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.lastContact = make(map[raft.ServerID]time.Time, len(members))
	f.lastIndex = nil
	for _, m := range members {
		f.lastContact[m.ID] = time.Now()
	}
}

// SinceContact returns the time since id's last answer. A new member counts as having
// just answered.
func (f *Followers) SinceContact(id raft.ServerID) time.Duration {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.lastContact == nil {
		f.lastContact = map[raft.ServerID]time.Time{}
	}
	if _, ok := f.lastContact[id]; !ok {
		f.lastContact[id] = time.Now()
	}
	return time.Since(f.lastContact[id])
}

// sendSnapshot records that id is being sent a snapshot that covers the log up
// to index. The caller must call done with the result.
func (f *Followers) sendSnapshot(id raft.ServerID, index uint64) (done func(error)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.snapshots == nil {
		f.snapshots = map[raft.ServerID]snapshotSent{}
	}
	f.snapshots[id] = snapshotSent{index: index, isBusy: true}
	return func(err error) {
		if err == nil {
			f.noteContact(id, index)
		}
		f.mu.Lock()
		defer f.mu.Unlock()
		f.snapshots[id] = snapshotSent{index: index, isBusy: false}
	}
}

// followerLogRetention is how long the log is kept for a follower that does not answer.
const followerLogRetention = time.Minute

// firstNeededIndex returns the lowest log index that is still needed by a follower that was sent a
// snapshot, or 0 if there is no such follower. It ignores followers that have been silent for
// longer than followerLogRetention, unless they are still loading the snapshot.
func (f *Followers) firstNeededIndex(members []raft.Server) (first uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, m := range members {
		s, ok := f.snapshots[m.ID]
		if !ok || !s.isBusy && time.Since(f.lastContact[m.ID]) > followerLogRetention {
			continue
		}
		if index := max(s.index, f.lastIndex[m.ID]); first == 0 || index < first {
			first = index
		}
	}
	return first
}

// storedEntry records that a follower has acknowledged the entries up to last to the leader of term.
type storedEntry struct {
	term uint64
	last disk.Position
}

// noteStored records that the follower id has acknowledged the entries up to last in term.
func (f *Followers) noteStored(id raft.ServerID, term uint64, last disk.Position) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.stored == nil {
		f.stored = map[raft.ServerID]storedEntry{}
	}
	if old := f.stored[id]; term > old.term || term == old.term && last.Index > old.last.Index {
		f.stored[id] = storedEntry{term, last}
	}
}

// lastStored returns the last entry that the follower id has acknowledged in term, or the zero value.
func (f *Followers) lastStored(id raft.ServerID, term uint64) disk.Position {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.stored[id].term != term {
		return disk.Position{}
	}
	return f.stored[id].last
}

// Forget forgets what the follower id has stored, because a new node takes that ID.
func (f *Followers) Forget(id raft.ServerID) {
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.stored, id)
}
