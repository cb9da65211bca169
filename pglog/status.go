package pglog

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/store"
)

// silentAfter is how long a node may go without a heartbeat before its status is reported as unknown.
const silentAfter = 5 * time.Second

// Announce tells the other nodes that this node is ready and serves clients at clientAddr, a HOST:PORT.
func (n *Node) Announce(ctx context.Context, clientAddr string) {
	n.roster.clientAddr.Store(new(n.db.reachableAddr(ctx, clientAddr)))
	// On error, the next heartbeat publishes the address.
	_ = n.sendHeartbeat(ctx)
}

// Health returns the health of this node. It reports the system tenant's cluster ID as the node's cluster ID.
func (n *Node) Health() commitlog.Health {
	h := n.roster.last.Load()
	s := commitlog.Health{
		NodeID:       n.config.NodeID,
		State:        n.state(),
		Ready:        n.Ready(),
		LastContact:  n.LastContact(),
		Memory:       n.memoryUse(),
		Level:        h.level,
		LevelHeld:    h.isLevelHeld,
		Alarms:       n.alarms.Active(),
		AlarmsRaised: n.alarms.TimesRaised(),
	}
	s.ClusterID, s.Incarnation = n.store.Cluster()
	return s
}

// Alarms returns the node's alarms. The caller may raise additional alarms on the result.
func (n *Node) Alarms() *commitlog.Alarms { return n.alarms }

func (n *Node) state() string {
	if n.HasLeader() {
		return commitlog.StateConnected
	}
	return commitlog.StateDisconnected
}

func (n *Node) memoryUse() commitlog.MemoryUse {
	return commitlog.MemoryUse{Used: n.DataSize(), Limit: n.config.MemoryLimit}
}

// ownStatus returns the status that this node publishes in its heartbeats.
func (n *Node) ownStatus() commitlog.NodeStatus {
	c := &n.config
	s := commitlog.NodeStatus{
		ID:                 c.NodeID,
		State:              commitlog.StateConnected,
		Version:            c.Version,
		Level:              store.FeatureLevel,
		MaxDepth:           c.MaxDepth,
		RoleCatalogVersion: c.RoleCatalogVersion,
		Keys:               c.Keys.Current(),
		Memory:             n.memoryUse(),
		Alarms:             n.alarms.Active(),
	}
	if addr := n.roster.clientAddr.Load(); addr != nil {
		s.ClientAddr = *addr
		s.Ready = n.Ready()
	}
	return s
}

// Nodes returns the status of each running node as of its last heartbeat, ordered by ID. If the database is
// unavailable, it returns only this node, with the reason in the Problem field.
func (n *Node) Nodes(ctx context.Context) []commitlog.NodeStatus {
	const timeout = 2 * time.Second
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	nodes := []commitlog.NodeStatus{n.ownStatus()}
	var status []byte
	var silence time.Duration
	err := n.withinShare(ctx, func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		return n.db.query(ctx, n.db.other, scanEach(func() { nodes = append(nodes, decodeStatus(status, silence)) }, &status, &silence),
			`SELECT status, pemba_log.time_since(seen) FROM pemba_log.nodes WHERE is_running AND process <> $1 ORDER BY joined`, n.roster.process)
	})
	if err != nil || !n.HasLeader() {
		// Discard the rows. They may have come from a replaced primary, whose data is stale.
		own := nodes[0]
		return []commitlog.NodeStatus{{ID: own.ID, ClientAddr: own.ClientAddr, Problem: commitlog.ErrNoDatabase.Error(), Alarms: own.Alarms}}
	}
	slices.SortStableFunc(nodes, func(a, b commitlog.NodeStatus) int { return cmp.Compare(a.ID, b.ID) })
	return nodes
}

// decodeStatus decodes a node's status from the nodes table. The duration is the time since that node's last
// heartbeat.
func decodeStatus(data []byte, silence time.Duration) commitlog.NodeStatus {
	var s commitlog.NodeStatus
	if err := json.Unmarshal(data, &s); err != nil {
		return commitlog.NodeStatus{ID: s.ID, Problem: "its status cannot be read"}
	}
	if silence > silentAfter {
		return commitlog.NodeStatus{ID: s.ID, ClientAddr: s.ClientAddr, Problem: fmt.Sprintf("no heartbeat for %v", silence.Round(time.Second))}
	}
	s.LastContact = silence
	return s
}
