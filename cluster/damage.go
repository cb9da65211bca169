package cluster

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/cluster/member"
	"github.com/pemba-authz/pemba/internal/system"
)

// damageReports handles the damage that a running node finds in its files. The alarm and the restriction
// last until the process ends, because nothing is repaired. It is safe for concurrent use.
type damageReports struct {
	log         *slog.Logger
	alarms      *member.Alarms
	eligibility *eligibility
	// needsSnapshot says that damage has been found since the node last saved its state because of damage.
	needsSnapshot atomic.Bool

	mu sync.Mutex
	// last is the text of the last report, which Raft's retries repeat. Guarded by mu.
	last string
}

// report raises the alarm, and makes the node hand over leadership. It does not block.
func (d *damageReports) report(damage *CorruptError) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.last == damage.Error() {
		return
	}
	d.last = damage.Error()
	d.log.Error("a file is damaged", "file", damage.File, "err", damage.Err)
	d.alarms.Raise(member.AlarmDamagedFile, fmt.Sprintf("%s is damaged: %v. Check the disk, and replace the node. "+
		"If it is the only one, make a backup before you restart it.", damage.File, damage.Err))
	d.needsSnapshot.Store(true)
	// The node may be unable to bring a follower up to date, but it still serves clients.
	d.eligibility.restrict(member.AlarmDamagedFile, leadAsLastResort)
}

// saveIfDamaged is called on a leader that no other voter has replaced. If a file is damaged, the memory
// may hold the only copy of the data, so the node takes a snapshot.
func (n *Node) saveIfDamaged() {
	if !n.damage.needsSnapshot.Swap(false) {
		return
	}
	if err := n.Snapshot(); err != nil && !n.isStopping() {
		n.log.Error("save the state after damage was found", "err", err)
		n.damage.needsSnapshot.Store(true)
	}
}

// verifyFiles reads everything that the node would need after a restart, and reports any damage.
func (n *Node) verifyFiles(ctx context.Context) {
	if err := n.disk.identity.verify(); err != nil && !system.IsOutOfResources(err) {
		n.damage.report(&CorruptError{"node.json", err})
	}
	n.disk.snaps.verifyNewest()
	span := n.logs.verified.currentSpan()
	// The newest damage matters most, because no snapshot may cover it yet.
	for i := span.last; span.contains(i) && ctx.Err() == nil; i-- {
		if damage := n.logs.verified.readStable(i, new(raft.Log)); damage != nil {
			n.damage.report(damage)
			return
		}
	}
	if n.disk.bolt == nil {
		return
	}
	if err := n.disk.bolt.verify(); err != nil && !system.IsOutOfResources(err) {
		n.damage.report(n.logs.verified.corrupt(err))
	}
}
