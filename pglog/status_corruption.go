package pglog

import (
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/pemba-authz/pemba/commitlog"
)

// maxCorrupt limits the number of tenants that the corruption alarm tracks.
const maxCorrupt = 20

// corruptTenants tracks the tenants whose data the node could not read. It keeps the corruption alarm active
// for them, even after their logs are evicted. It is safe for concurrent use.
type corruptTenants struct {
	alarms *commitlog.Alarms

	// mu guards heads, which maps each corrupt tenant to the head that failed to load.
	mu    sync.Mutex
	heads map[string]head
}

func (c *corruptTenants) add(h head) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, isKnown := c.heads[h.tenant]; isKnown || len(c.heads) < maxCorrupt {
		c.heads[h.tenant] = h
		c.updateAlarm()
	}
}

func (c *corruptTenants) remove(tenant string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, isKnown := c.heads[tenant]; isKnown {
		delete(c.heads, tenant)
		c.updateAlarm()
	}
}

func (c *corruptTenants) list() []head {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Collect(maps.Values(c.heads))
}

// updateAlarm raises or clears the alarm. The caller must hold c.mu.
func (c *corruptTenants) updateAlarm() {
	c.alarms.Set(commitlog.AlarmTenantCorrupt, len(c.heads) > 0,
		fmt.Sprintf("The data of the tenants %q cannot be read. See the node's log.", slices.Sorted(maps.Keys(c.heads))))
}

// forgetDeletedCorruption clears the corruption alarm for tenants that have since been deleted.
func (n *Node) forgetDeletedCorruption() {
	known := n.corrupt.list()
	r := &roundRequest{heads: slices.Clone(known)}
	if len(known) == 0 || n.rounds.do(r, len(known)) != nil {
		return
	}
	for i, h := range r.heads {
		if !h.exists() || h.firstRevision != known[i].firstRevision {
			n.corrupt.remove(h.tenant)
		}
	}
}
