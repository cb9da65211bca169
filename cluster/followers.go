package cluster

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// followerStates records, on a leader, when each follower last answered and how
// far its log reached. Raft knows this, too, but does not export it.
type followerStates struct {
	// mu guards all fields except acked.
	mu sync.Mutex
	// lastContact is the time of each follower's last answer.
	lastContact map[raft.ServerID]time.Time
	// lastIndex is the last log index that each follower has reported.
	lastIndex map[raft.ServerID]uint64
	// snapshots is the last snapshot that was sent to each follower.
	snapshots map[raft.ServerID]snapshotSent
	// clock is a logical clock. It advances with each request and each read index round, and so shows
	// whether a request was sent after a round began.
	clock uint64
	// acks holds, for each follower, the most recently sent request that it has acknowledged.
	acks map[raft.ServerID]ack
	// asked contains the followers to which a request for their term is pending.
	asked map[raft.ServerID]bool

	// acked is notified after an answer is recorded in acks, and after a request leaves asked.
	acked signal
}

// ack records that a follower was in term when it answered a request. The request was sent at the
// logical time sent (see followerStates.clock).
type ack struct{ sent, term uint64 }

// snapshotSent is a snapshot that a follower receives or has received.
type snapshotSent struct {
	index  uint64 // last log index that it covers
	isBusy bool   // the follower is receiving or loading it and does not answer other requests
}

// tick advances the logical clock and returns the new time.
func (c *followerStates) tick() uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.clock++
	return c.clock
}

// noteAck records that the follower id was in term when it answered a request that was sent at the
// logical time sent.
func (c *followerStates) noteAck(id raft.ServerID, sent, term uint64) {
	defer c.acked.notify()
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.acks == nil {
		c.acks = map[raft.ServerID]ack{}
	}
	if c.acks[id].sent < sent {
		c.acks[id] = ack{sent, term}
	}
}

// hasQuorum reports whether a majority of voters has confirmed term. A voter confirms it by answering,
// in that term, a request sent after the logical time since. The leader, self, always counts.
func (c *followerStates) hasQuorum(self raft.ServerID, voters []raft.ServerID, since, term uint64) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return isMajority(voters, func(v raft.ServerID) bool {
		a := c.acks[v]
		return v == self || a.sent > since && a.term == term
	})
}

// beginTermRequest marks a request for the term of the follower id as pending, and returns the
// logical time at which it is sent. ok is false if no request is needed, because one is pending or
// the follower has answered a request sent after since.
func (c *followerStates) beginTermRequest(id raft.ServerID, since uint64) (sent uint64, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.asked[id] || c.acks[id].sent > since {
		return 0, false
	}
	if c.asked == nil {
		c.asked = map[raft.ServerID]bool{}
	}
	c.asked[id] = true
	c.clock++
	return c.clock, true
}

// endTermRequest allows the next request to id.
func (c *followerStates) endTermRequest(id raft.ServerID) {
	defer c.acked.notify()
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.asked, id)
}

// noteContact records that the follower id has just answered, and that its log ends at lastIndex.
func (c *followerStates) noteContact(id raft.ServerID, lastIndex uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.lastContact == nil {
		c.lastContact = map[raft.ServerID]time.Time{}
	}
	if c.lastIndex == nil {
		c.lastIndex = map[raft.ServerID]uint64{}
	}
	c.lastContact[id] = time.Now()
	c.lastIndex[id] = lastIndex
}

// isAhead reports whether a's log reaches further than b's or, if both are
// equal, whether a has answered later.
func (c *followerStates) isAhead(a, b raft.ServerID) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.lastIndex[a] != c.lastIndex[b] {
		return c.lastIndex[a] > c.lastIndex[b]
	}
	return c.lastContact[a].After(c.lastContact[b])
}

// reset resets the state for a new leader. All members count as having just
// answered.
func (c *followerStates) reset(members []raft.Server) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.lastContact = make(map[raft.ServerID]time.Time, len(members))
	c.lastIndex = nil
	for _, m := range members {
		c.lastContact[m.ID] = time.Now()
	}
}

// sinceContact returns the time since id's last answer. A new member counts as having
// just answered.
func (c *followerStates) sinceContact(id raft.ServerID) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.lastContact == nil {
		c.lastContact = map[raft.ServerID]time.Time{}
	}
	if _, ok := c.lastContact[id]; !ok {
		c.lastContact[id] = time.Now()
	}
	return time.Since(c.lastContact[id])
}

// sendSnapshot records that id is being sent a snapshot that covers the log up
// to index. The caller must call done with the result.
func (c *followerStates) sendSnapshot(id raft.ServerID, index uint64) (done func(error)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.snapshots == nil {
		c.snapshots = map[raft.ServerID]snapshotSent{}
	}
	c.snapshots[id] = snapshotSent{index: index, isBusy: true}
	return func(err error) {
		if err == nil {
			c.noteContact(id, index)
		}
		c.mu.Lock()
		defer c.mu.Unlock()
		c.snapshots[id] = snapshotSent{index: index, isBusy: false}
	}
}

// followerLogRetention is how long the log is kept for a follower that does not answer.
const followerLogRetention = time.Minute

// firstNeededIndex returns the lowest log index that is still needed by a follower that was sent a
// snapshot, or 0 if there is no such follower. It ignores followers that have been silent for
// longer than followerLogRetention, unless they are still loading the snapshot.
func (c *followerStates) firstNeededIndex(members []raft.Server) (first uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, m := range members {
		s, ok := c.snapshots[m.ID]
		if !ok || !s.isBusy && time.Since(c.lastContact[m.ID]) > followerLogRetention {
			continue
		}
		if index := max(s.index, c.lastIndex[m.ID]); first == 0 || index < first {
			first = index
		}
	}
	return first
}
