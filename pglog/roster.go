package pglog

import (
	"context"
	_ "embed"
	"encoding/json"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/store"
)

const (
	// heartbeatInterval is how often a node renews its row in the table nodes.
	heartbeatInterval = time.Second
	// nodeLifetime is how long a node counts as running after its last heartbeat, by the database's time.
	nodeLifetime = 15 * time.Second
	// leaseDuration is how long the lease is valid after a heartbeat has begun. No other node gets it before nodeLifetime has passed.
	leaseDuration = 10 * time.Second
	// forgottenAfter is the silence after which a missing row proves no loss. Other nodes delete it after a week.
	forgottenAfter = 6 * 24 * time.Hour
)

//go:embed nodes.sql
var nodesSQL string

// A roster connects a node to the table of running nodes, which OPERATIONS.md explains. It is safe for concurrent use.
type roster struct {
	// process identifies the node's row.
	process int64
	// clientAddr is set once the node serves clients.
	clientAddr atomic.Pointer[string]
	// mu keeps heartbeats from overlapping.
	mu sync.Mutex
	// last is the result of the last confirmed heartbeat. It is never nil.
	last atomic.Pointer[heartbeat]
	// failed is closed after err has been set, when the node cannot continue.
	failed chan struct{}
	err    error
}

// A heartbeat is a result of the function heartbeat in nodes.sql.
type heartbeat struct {
	// began is the monotonic time before the transaction.
	began           int64
	count, timeline int64
	recovered       time.Time

	level                          int
	isLevelHeld, hasLoss, hasLease bool
	smallestLimit                  int64
}

func (h *heartbeat) age() time.Duration { return time.Duration(monotonic() - h.began) }

func newRoster() *roster {
	r := &roster{process: newID(), failed: make(chan struct{})}
	r.last.Store(&heartbeat{level: 1})
	return r
}

// sendHeartbeats runs until ctx ends or the node is too old to continue.
func (n *Node) sendHeartbeats(ctx context.Context) {
	for sleep(ctx, heartbeatInterval) {
		n.forgetDeletedDamage()
		// The rounds report a database that is not available.
		if err := n.sendHeartbeat(ctx); store.IsOtherVersion(err) {
			n.roster.err = err
			close(n.roster.failed)
			return
		}
	}
}

// sendHeartbeat renews the node's row, and learns what the nodes have in common. The error wraps
// store.ErrNewerVersion if the node does not support the feature level.
func (n *Node) sendHeartbeat(ctx context.Context) error {
	r := n.roster
	r.mu.Lock()
	defer r.mu.Unlock()
	status, err := json.Marshal(n.ownStatus())
	if err != nil {
		return err
	}
	known := *r.last.Load()
	if known.age() > forgottenAfter {
		known.count = 0
	}
	var h heartbeat
	read := scanEach(nil, &h.count, &h.timeline, &h.recovered, &h.level, &h.isLevelHeld, &h.hasLoss, &h.hasLease, &h.smallestLimit)
	h.began, err = n.db.commit(ctx, n.db.shared, read, `SELECT * FROM pemba_log.heartbeat($1, $2, $3, $4, $5, $6, $7, $8)`,
		r.process, store.FeatureLevel, n.config.MemoryLimit, string(status), nodeLifetime, known.count, known.timeline, known.recovered)
	if err != nil {
		return fmt.Errorf("report to the table of nodes: %w", err)
	}
	if h.level > store.FeatureLevel {
		return fmt.Errorf("the data has feature level %d, and this node supports %d: %w; use that version", h.level, store.FeatureLevel, store.ErrNewerVersion)
	}
	r.last.Store(&h)
	if h.hasLoss {
		n.alarms.Raise(commitlog.AlarmLostWrites, `The database has lost acknowledged commits. Run "pemba database recover".`)
	} else {
		n.alarms.Clear(commitlog.AlarmLostWrites)
	}
	return nil
}

// leave removes the node's row, so that its lease and its limits end at once. No heartbeat may follow.
func (n *Node) leave() {
	if n.db.isFailing.Load() || n.roster.last.Load().count == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	// After an error, the row expires.
	_ = n.db.query(ctx, n.db.other, nil, `DELETE FROM pemba_log.nodes WHERE process = $1`, n.roster.process)
}

// Failed returns a channel that is closed if the feature level has risen above that of this node, which can
// happen only while the node is silent. The node must then be closed.
func (n *Node) Failed() <-chan struct{} { return n.roster.failed }

// Err returns why the node has failed, or nil if it has not.
func (n *Node) Err() error {
	select {
	case <-n.roster.failed:
		return n.roster.err
	default:
		return nil
	}
}

// IsLeader reports whether this node has the lease for the work that only one node should do. The node that
// has been running longest gets it. Correctness must not depend on it, because the database's clock may jump.
func (n *Node) IsLeader() bool {
	h := n.roster.last.Load()
	return h.hasLease && h.age() < leaseDuration
}

// FeatureLevel returns the feature level that all running nodes support.
func (n *Node) FeatureLevel() int { return n.roster.last.Load().level }

// smallestLimit returns the lowest memory limit of the running nodes in bytes, or 0 if none has a limit.
func (n *Node) smallestLimit() int64 { return n.roster.last.Load().smallestLimit }

// HoldLevel keeps the feature level from rising if hold is true, and lets it rise again otherwise. It returns
// the level. by identifies the operator in the audit trail.
func (n *Node) HoldLevel(ctx context.Context, by commitlog.Actor, hold bool) (level int, err error) {
	// The record is only there for the audit trail.
	update := store.RecordUpdate{Key: "held", Value: []byte("yes")}
	if !hold {
		update = store.RecordUpdate{Key: "held", Delete: true}
	}
	out, err := n.Propose(ctx, store.Command{
		Kind: store.KindWrite, Tenant: store.SystemTenant, Actor: by.Name, Address: by.Address, Records: []store.RecordUpdate{update},
	})
	if err != nil {
		return 0, err
	}
	if err := out.Err(); err != nil {
		return 0, err
	}
	if _, err := n.db.commit(ctx, n.db.other, scanEach(nil), `UPDATE pemba_log.shared_state SET is_level_held = $1`, hold); err != nil {
		return 0, commitlog.UnknownOutcome(err)
	}
	// The caller's deadline must not look like a failure of the database.
	if err := n.sendHeartbeat(n.running); err != nil {
		return 0, commitlog.UnknownOutcome(err)
	}
	return n.FeatureLevel(), nil
}
