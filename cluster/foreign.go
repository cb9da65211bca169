package cluster

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pemba-authz/pemba/cluster/member"
)

// foreignInterval is the pause between two searches for foreign nodes.
const foreignInterval = time.Second

// NoteAnswer tells this node that the node called from has answered one of its calls. Peers must
// call it for every answer, including refusals. It does not block.
func (s *Service) NoteAnswer(from NodeName) {
	if !from.isForeignTo(s.Name()) {
		return
	}
	select {
	case s.node.foreignAnswers <- struct{}{}:
	default:
	}
}

// watchForeignNodes runs until the node stops. It keeps AlarmForeignNode active while a node of
// another cluster or generation answers at a member's address. It searches only after such a node
// has answered. That takes a few seconds at most, because watchVoteStatus calls every member.
//
// Calls from a foreign node raise no alarm. They are refused, and the fault is in the caller's cluster.
func (n *Node) watchForeignNodes() {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	n.cancelOnStop(ctx, cancel)
	for {
		select {
		case <-n.foreignAnswers:
		case <-ctx.Done():
			return
		}
		for isFound := true; isFound; {
			isFound = n.updateForeignAlarm(ctx)
			if !sleep(ctx, foreignInterval) {
				return
			}
		}
	}
}

// updateForeignAlarm asks the nodes at the addresses of all other members for their names, and
// raises or clears the alarm. It reports whether one of them is foreign.
func (n *Node) updateForeignAlarm(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, infoTimeout)
	defer cancel()
	members := n.otherMembers()
	found := make([]string, len(members))
	n.forEachMember(members, func(i int, p Peer) {
		m := members[i]
		want := n.nameOf(string(m.ID))
		s, err := p.Info(ctx)
		if err == nil && nameIn(s).isForeignTo(want) {
			found[i] = fmt.Sprintf("At %s, %v answers instead of %v.", n.transport.addresses.current(m.ID, m.Address), nameIn(s), want)
		}
	})
	found = slices.DeleteFunc(found, func(s string) bool { return s == "" })
	if len(found) == 0 {
		n.alarms.Clear(member.AlarmForeignNode)
		return false
	}
	n.alarms.Raise(member.AlarmForeignNode, strings.Join(found, " ")+
		" No data is exchanged with it. Start the member again, at any address, or remove it with \"pemba cluster remove\".")
	return true
}
