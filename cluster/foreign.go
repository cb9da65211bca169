package cluster

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/pemba-authz/pemba/cluster/member"
)

// updateForeignAlarm keeps AlarmForeignNode active while a node of another cluster or generation
// answers at a member's address.
//
// Calls from a foreign node raise no alarm. They are refused, and the fault is in the caller's cluster.
func (n *Node) updateForeignAlarm(ctx context.Context) {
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
		return
	}
	n.alarms.Raise(member.AlarmForeignNode, strings.Join(found, " ")+
		" No data is exchanged with it. Start the member again, at any address, or remove it with \"pemba cluster remove\".")
}
