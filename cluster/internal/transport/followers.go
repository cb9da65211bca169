package transport

import (
	"cmp"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/cluster/internal/disk"
	"github.com/pemba-authz/pemba/internal/wait"
)

// Followers records, on a leader, when each follower last responded and where its log ended. Raft tracks the
// same information, but does not export it.
type Followers struct {
	// Acked is notified by NoteAck and EndTermRequest.
	Acked wait.Signal

	// mu guards the fields below, and the fields of each follower.
	mu   sync.Mutex
	byID map[raft.ServerID]*follower
	// clock is a logical clock. It advances with each request and each read index round, and so shows
	// whether a request was sent after a round began.
	clock uint64
}

// follower is what a leader knows about one follower.
type follower struct {
	// lastContact is the time of the follower's last response, and lastIndex is the last log index in that
	// response.
	lastContact time.Time
	lastIndex   uint64
	// stored is the last entry that the follower has acknowledged. storedTerm is the term of the
	// acknowledgment.
	stored     disk.Position
	storedTerm uint64
	// snapshotIndex is the last log index of the latest snapshot sent to the follower, or 0 if none was sent.
	snapshotIndex uint64
	// isLoading is true while the follower is receiving or loading a snapshot, and so does not respond to
	// other requests.
	isLoading bool
	// ackSent and ackTerm describe the follower's newest acknowledgment: when the request was sent, in
	// logical time, and the term in the response.
	ackSent, ackTerm uint64
	// isTermRequestPending is true while a request for the follower's term is in flight.
	isTermRequestPending bool
}

// getLocked returns the record for the given follower, creating it if necessary.
func (f *Followers) getLocked(id raft.ServerID) *follower {
	if f.byID == nil {
		f.byID = map[raft.ServerID]*follower{}
	}
	if f.byID[id] == nil {
		f.byID[id] = &follower{}
	}
	return f.byID[id]
}

// Tick advances the logical clock and returns the new time.
func (f *Followers) Tick() uint64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.clock++
	return f.clock
}

// NoteAck records a follower's response to a request. It takes the logical time at which the request was
// sent, and the term in the response.
func (f *Followers) NoteAck(id raft.ServerID, sent, term uint64) {
	defer f.Acked.Notify()
	f.mu.Lock()
	defer f.mu.Unlock()
	if r := f.getLocked(id); r.ackSent < sent {
		r.ackSent, r.ackTerm = sent, term
	}
}

// Confirmed returns the voters that have responded in the given term. Only responses to requests sent after
// the given logical time count.
func (f *Followers) Confirmed(voters []raft.ServerID, since, term uint64) []raft.ServerID {
	f.mu.Lock()
	defer f.mu.Unlock()
	var found []raft.ServerID
	for _, v := range voters {
		if r := f.getLocked(v); r.ackSent > since && r.ackTerm == term {
			found = append(found, v)
		}
	}
	return found
}

// BeginTermRequest records that a follower is about to be asked for its term, and returns the request's
// logical send time.
//
// It returns false if the request is unnecessary: either another request is pending, or the follower has
// already responded to a request sent after the given time.
func (f *Followers) BeginTermRequest(id raft.ServerID, since uint64) (sent uint64, ok bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	r := f.getLocked(id)
	if r.isTermRequestPending || r.ackSent > since {
		return 0, false
	}
	r.isTermRequestPending = true
	f.clock++
	return f.clock, true
}

// EndTermRequest records that a term request has completed, so that the follower can be sent another.
func (f *Followers) EndTermRequest(id raft.ServerID) {
	defer f.Acked.Notify()
	f.mu.Lock()
	defer f.mu.Unlock()
	f.getLocked(id).isTermRequestPending = false
}

// noteContact records that a follower has just responded, and that its log ends at lastIndex.
func (f *Followers) noteContact(id raft.ServerID, lastIndex uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	r := f.getLocked(id)
	r.lastContact = time.Now()
	r.lastIndex = lastIndex
}

// IsAhead reports whether follower a has a longer log than follower b. If the logs are equally long, it
// reports whether a has responded more recently.
func (f *Followers) IsAhead(a, b raft.ServerID) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	x, y := f.getLocked(a), f.getLocked(b)
	return cmp.Or(cmp.Compare(x.lastIndex, y.lastIndex), x.lastContact.Compare(y.lastContact)) > 0
}

// Reset prepares f for a new term as leader. It treats all members as if they had just responded.
func (f *Followers) Reset(members []raft.Server) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, r := range f.byID {
		r.lastContact = time.Time{}
		r.lastIndex = 0
	}
	for _, m := range members {
		f.getLocked(m.ID).lastContact = time.Now()
	}
}

// SinceContact returns the time since the given follower last responded. It treats a new member as if it had
// just responded.
func (f *Followers) SinceContact(id raft.ServerID) time.Duration {
	f.mu.Lock()
	defer f.mu.Unlock()
	r := f.getLocked(id)
	if r.lastContact.IsZero() {
		r.lastContact = time.Now()
	}
	return time.Since(r.lastContact)
}

// sendSnapshot records that a follower is being sent a snapshot up to the given index. When the transfer
// ends, the caller must pass its result to the returned function.
func (f *Followers) sendSnapshot(id raft.ServerID, index uint64) (done func(error)) {
	f.mu.Lock()
	defer f.mu.Unlock()
	r := f.getLocked(id)
	r.snapshotIndex = index
	r.isLoading = true
	return func(err error) {
		if err == nil {
			f.noteContact(id, index)
		}
		f.mu.Lock()
		defer f.mu.Unlock()
		r.isLoading = false
	}
}

// followerLogRetention is how long the leader keeps log entries for a follower that does not respond.
const followerLogRetention = time.Minute

// firstNeededIndex returns the lowest log index that any follower needs in order to catch up after receiving
// a snapshot. It returns 0 if there is no such follower.
//
// Followers that have been silent for longer than followerLogRetention are ignored, unless they are still
// loading the snapshot.
func (f *Followers) firstNeededIndex(members []raft.Server) (first uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, m := range members {
		r := f.getLocked(m.ID)
		if r.snapshotIndex == 0 || (!r.isLoading && time.Since(r.lastContact) > followerLogRetention) {
			continue
		}
		if index := max(r.snapshotIndex, r.lastIndex); first == 0 || index < first {
			first = index
		}
	}
	return first
}

// noteStored records the last entry that a follower has acknowledged in the given term.
func (f *Followers) noteStored(id raft.ServerID, term uint64, last disk.Position) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if r := f.getLocked(id); term > r.storedTerm || (term == r.storedTerm && last.Index > r.stored.Index) {
		r.stored, r.storedTerm = last, term
	}
}

// lastStored returns the last entry that a follower has acknowledged in the given term, or the zero value.
func (f *Followers) lastStored(id raft.ServerID, term uint64) disk.Position {
	f.mu.Lock()
	defer f.mu.Unlock()
	if r := f.getLocked(id); r.storedTerm == term {
		return r.stored
	}
	return disk.Position{}
}

// Forget discards a follower's acknowledgments. It is called when a new node reuses the follower's ID.
func (f *Followers) Forget(id raft.ServerID) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.getLocked(id).stored = disk.Position{}
}
