package cluster

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/cluster/member"
)

// A follower that starts from an older copy of its data directory has forgotten entries that it
// acknowledged. Its vote could elect a leader that lacks them. Only the leader that received the
// acknowledgments can notice this (see ackLedger), and it tells the follower. DISKS.md has the details.

// errRolledBack wraps errIneligible, because it also refuses transfers of leadership.
var errRolledBack = fmt.Errorf("%w: it has forgotten log entries, and does not vote until it has caught up", errIneligible)

// Rollback is a leader's notice to a follower that seems to have forgotten entries. The zero value means no notice.
type Rollback struct {
	// AckedTerm and AckedIndex identify the last entry that the follower has acknowledged.
	AckedTerm  uint64 `json:"acked_term"`
	AckedIndex uint64 `json:"acked_index"`
	// GoalTerm and GoalIndex identify the leader's last entry. The follower has caught up once its log
	// reaches that entry, or an entry of a later term.
	GoalTerm  uint64 `json:"goal_term"`
	GoalIndex uint64 `json:"goal_index"`
}

func (r Rollback) acked() logPosition { return logPosition{term: r.AckedTerm, index: r.AckedIndex} }
func (r Rollback) goal() logPosition  { return logPosition{term: r.GoalTerm, index: r.GoalIndex} }

// isBefore reports whether a log that ends at p is less up to date than one that ends at other.
func (p logPosition) isBefore(other logPosition) bool {
	return cmp.Or(cmp.Compare(p.term, other.term), cmp.Compare(p.index, other.index)) < 0
}

// isRolledBack reports whether the node has forgotten entries, and has not caught up since.
func (id *identity) isRolledBack() bool { return id.Rollback != Rollback{} }

// reportRollback tells the follower m that it has forgotten the entries up to acked. It tries for
// up to a heartbeat timeout. The transport calls it again while the follower lacks these entries.
func (n *Node) reportRollback(m raft.Server, acked logPosition) {
	goal, err := n.lastEntry()
	if err != nil || !n.hasPeers() {
		return
	}
	notice := Rollback{AckedTerm: acked.term, AckedIndex: acked.index, GoalTerm: goal.term, GoalIndex: goal.index}
	ctx, cancel := context.WithTimeout(context.Background(), n.cfg.HeartbeatTimeout)
	defer cancel()
	for !n.isStopping() {
		err := n.peer(m).ReportRollback(ctx, notice)
		if err == nil || !sleep(ctx, n.pollInterval()) {
			return
		}
	}
}

// ReportRollback makes this node refuse votes and read confirmations until it has caught up, also
// after a restart. It does nothing if the node has the acknowledged entries, so a late notice is harmless.
func (s *Service) ReportRollback(r Rollback) error {
	n := s.node
	last, err := n.lastEntry()
	if err != nil {
		return fmt.Errorf("read the last entry: %w", err)
	}
	if !last.isBefore(r.acked()) {
		return nil
	}
	n.rollback.mu.Lock()
	defer n.rollback.mu.Unlock()
	err = n.disk.identity.change(func(id *identity) error {
		// The leader repeats its notice with later goals. The first one is sufficient.
		if id.Rollback.goal().isBefore(r.acked()) {
			id.Rollback = r
		}
		return nil
	})
	if err != nil {
		return n.failOnIdentityError(err)
	}
	n.publishRollback()
	return nil
}

// publishRollback raises the alarm and keeps the node from leading if its identity has a notice. Once
// the node has started, the caller must hold n.rollback.mu.
func (n *Node) publishRollback() {
	id := n.disk.identity.get()
	if !id.isRolledBack() {
		return
	}
	n.eligibility.restrict(member.AlarmRolledBack, neverLead)
	n.alarms.Raise(member.AlarmRolledBack, fmt.Sprintf("The node has forgotten log entries up to %d that it had acknowledged, so its data directory "+
		"is an older copy or its disk loses synced writes. It does not vote until it has caught up. Keep the other nodes running, and find the cause.",
		id.Rollback.AckedIndex))
	n.rollback.noticed.notify()
}

// watchRollback runs until the node stops. It lets a node that was rolled back vote again once it has caught up.
func (n *Node) watchRollback() {
	for {
		noticed := n.rollback.noticed.changed()
		var poll <-chan time.Time
		if !n.endRollback() {
			poll = time.After(n.pollInterval())
		}
		select {
		case <-noticed:
		case <-poll:
		case <-n.failed:
			return
		case <-n.stop:
			return
		}
	}
}

// rollbackAlarmTime is how long the alarm stays after the node has caught up. Catching up often takes
// less than a second, in which nobody would see the alarm in the cluster's status.
const rollbackAlarmTime = 15 * time.Second

// endRollback forgets the leader's notice if the node has caught up, and clears the alarm
// rollbackAlarmTime later. It reports whether neither of them remains.
func (n *Node) endRollback() bool {
	n.rollback.mu.Lock()
	defer n.rollback.mu.Unlock()
	id := n.disk.identity.get()
	if !id.isRolledBack() {
		if time.Since(n.rollback.caughtUpAt) < rollbackAlarmTime {
			return false
		}
		n.alarms.Clear(member.AlarmRolledBack)
		return true
	}
	last, err := n.lastEntry()
	if err != nil || last.isBefore(id.Rollback.goal()) {
		return false
	}
	err = n.disk.identity.change(func(id *identity) error {
		id.Rollback = Rollback{}
		return nil
	})
	if n.failOnIdentityError(err) != nil {
		return false
	}
	n.eligibility.lift(member.AlarmRolledBack)
	n.rollback.caughtUpAt = time.Now()
	n.alarms.Raise(member.AlarmRolledBack, fmt.Sprintf("The node had forgotten log entries up to %d that it had acknowledged. It has fetched them "+
		"and votes again. Find out whether its data directory was an older copy, or its disk loses synced writes.", id.Rollback.AckedIndex))
	return false
}

// rollbackState coordinates the goroutines that change identity.Rollback.
type rollbackState struct {
	// mu is held while identity.Rollback is changed and published.
	mu sync.Mutex
	// caughtUpAt is when the last notice was forgotten, or zero. Guarded by mu.
	caughtUpAt time.Time
	// noticed is notified when a notice has been saved.
	noticed signal
}
