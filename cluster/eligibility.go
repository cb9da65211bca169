package cluster

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/cluster/member"
)

// eligibility holds the reasons why this node should not lead for now. It is safe for concurrent
// use, and the zero value has no reasons. Code that finds the node unhealthy calls
//
//	n.eligibility.restrict(member.AlarmClockWrong, neverLead)
//
// and later lift with the same cause. Neither call blocks, so both may be made from Raft's goroutines
// and before Raft starts. They raise no alarm and write nothing to disk.
//
// While there is a reason, the node hands over leadership, starts no election and refuses transfers
// of leadership to it. It still votes and stores entries. A sole voter always leads.
//
// A handover takes time. So eligibility does not prevent wrong answers or the spread of damage: the
// caller must refuse those itself.
type eligibility struct {
	mu sync.Mutex
	// reasons holds the restriction for each cause. Guarded by mu.
	reasons map[member.AlarmCause]restriction
	// restricted is notified when a reason is added.
	restricted signal
}

// restriction says how strictly a node is kept from leading. Higher values are stricter.
type restriction int

const (
	// unrestricted means that the node may lead.
	unrestricted restriction = iota
	// leadAsLastResort means that the node is a better leader than none. It keeps leading until another
	// voter takes over, and campaigns if the cluster has had no leader for lastResortTimeouts.
	leadAsLastResort
	// neverLead means that the node steps down even if no other voter can take over.
	neverLead
)

// lastResortTimeouts is how many election timeouts a node with leadAsLastResort leaves to the others.
const lastResortTimeouts = 3

var errIneligible = errors.New("this node must not lead for now")

// restrict adds or replaces the reason with the given cause. Callers may repeat the call.
func (e *eligibility) restrict(cause member.AlarmCause, r restriction) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.reasons[cause] == r {
		return
	}
	if e.reasons == nil {
		e.reasons = map[member.AlarmCause]restriction{}
	}
	e.reasons[cause] = r
	e.restricted.notify()
}

// lift removes the reason with the given cause, if there is one.
func (e *eligibility) lift(cause member.AlarmCause) {
	e.mu.Lock()
	defer e.mu.Unlock()
	delete(e.reasons, cause)
}

// strictest returns the strictest restriction of all reasons.
func (e *eligibility) strictest() restriction {
	e.mu.Lock()
	defer e.mu.Unlock()
	strictest := unrestricted
	for _, r := range e.reasons {
		strictest = max(strictest, r)
	}
	return strictest
}

// isEligible reports whether this node may ask for pre-votes now. Raft's timer starts an election
// only after a majority has granted them.
func (n *Node) isEligible() bool {
	if n.Err() != nil {
		return false
	}
	switch n.eligibility.strictest() {
	case unrestricted:
		return true
	case leadAsLastResort:
		return time.Since(n.raft.LastContact()) >= lastResortTimeouts*n.cfg.ElectionTimeout
	default:
		return false
	}
}

// maxSuccessorBacklog is how many committed entries a node may still have to apply when leadership is
// transferred to it. A new leader accepts no writes until it has applied them.
const maxSuccessorBacklog = 2048

// admitTransfer refuses a transfer of leadership to this node while it should not lead, or replays a long log.
func (n *Node) admitTransfer(rpc raft.RPC) error {
	_, isTransfer := rpc.Command.(*raft.TimeoutNowRequest)
	if !isTransfer {
		return nil
	}
	if n.eligibility.strictest() != unrestricted || n.CommittedCommand() > n.store.Revision()+maxSuccessorBacklog {
		return errIneligible
	}
	return nil
}

// enforceEligibility runs until the node stops. It gives up leadership while the node should not lead.
func (n *Node) enforceEligibility() {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	n.cancelOnStop(ctx, cancel)
	for {
		restricted := n.eligibility.restricted.changed()
		leaderChanged := n.leaderChange.changed()
		var retry <-chan time.Time
		if n.IsLeader() && n.eligibility.strictest() != unrestricted {
			if n.isSoleVoter() || !n.resign(ctx) {
				n.saveIfDamaged()
			}
			retry = time.After(n.cfg.ElectionTimeout)
		}
		select {
		case <-restricted:
		case <-leaderChanged:
		case <-retry:
		case <-n.stop:
			return
		}
	}
}

// resign transfers leadership to a healthy voter. If none takes over and this node must never lead,
// it steps down. It reports whether the node has given up leadership.
func (n *Node) resign(ctx context.Context) bool {
	if n.isDiskHanging() {
		return false // Raft cannot act now; see requestTakeover
	}
	term := n.raft.CurrentTerm()
	withRoom, full := n.readySuccessors(ctx)
	if n.handOverToAny(append(withRoom, full...), "this node is unhealthy") {
		return true
	}
	if n.eligibility.strictest() != neverLead || !n.leadsIn(term) {
		return false
	}
	n.log.Warn("stepping down because this node is unhealthy, although no other voter has taken over")
	n.transport.sendHeartbeat(term)
	return true
}

// handOverToAny offers leadership to one successor after the other. It reports whether one of them
// has accepted, or this node has lost leadership in another way. why is the reason for the log.
func (n *Node) handOverToAny(successors []raft.Server, why string) bool {
	term := n.raft.CurrentTerm()
	for _, m := range successors {
		n.log.Warn("transferring leadership", "to", m.ID, "why", why)
		var err error
		if n.hasFailedTransfer(m) {
			// Raft's transfer must not be repeated (see transferState).
			err = n.requestCampaign(m)
		} else {
			err = n.transferLeadership(string(m.ID))
		}
		if err == nil || !n.leadsIn(term) {
			return true
		}
		n.log.Warn("transfer leadership", "to", m.ID, "err", err)
	}
	return false
}

// readySuccessors returns the other voters that answer and are ready, divided by whether their disks
// have room. Each list begins with the most up-to-date voter. After a failed transfer, a voter counts
// only if it has all committed entries.
func (n *Node) readySuccessors(ctx context.Context) (withRoom, full []raft.Server) {
	voters := slices.DeleteFunc(n.votingMembers(), func(m raft.Server) bool {
		return string(m.ID) == n.cfg.NodeID || !n.isReachable(m.ID, n.cfg.HeartbeatTimeout)
	})
	ctx, cancel := context.WithTimeout(ctx, n.cfg.ElectionTimeout/4)
	defer cancel()
	committed := n.raft.CommitIndex()
	statuses := n.statusesOf(ctx, voters)
	slices.SortStableFunc(statuses, func(a, b NodeStatus) int { return cmp.Compare(b.LastLogIndex, a.LastLogIndex) })
	for _, s := range statuses {
		m, isMember := n.member(s.ID)
		switch {
		case !isMember, !s.Ready, n.hasFailedTransfer(m) && s.LastLogIndex < committed:
			// The voter cannot take over.
		case s.DiskFull:
			full = append(full, m)
		default:
			withRoom = append(withRoom, m)
		}
	}
	return withRoom, full
}
