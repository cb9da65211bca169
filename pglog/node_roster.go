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
	"github.com/pemba-authz/pemba/internal/wait"
	"github.com/pemba-authz/pemba/store"
)

const (
	// heartbeatInterval is how often a node updates its row in the nodes table.
	heartbeatInterval = time.Second
	// nodeLifetime is how long a node counts as running after its last heartbeat, by the database's time.
	nodeLifetime = 15 * time.Second
	// leaseDuration is how long the leader lease stays valid after the start of a heartbeat. It must be
	// shorter than nodeLifetime, so that the lease expires before another node can take it.
	leaseDuration = 10 * time.Second
	// heartbeatsPerScan is the number of heartbeats between full scans. A full scan compares every log with
	// its head, instead of relying on transaction IDs to find the changed ones.
	heartbeatsPerScan = 60
	// forgottenAfter is how long a node's row is sure to stay in the nodes table without heartbeats. Other
	// nodes delete the row after a week. A missing row therefore indicates lost commits only within this
	// time.
	forgottenAfter = 6 * 24 * time.Hour
)

//go:embed nodes.sql
var nodesSQL string

// A roster holds the state of a node's heartbeats, which register it in the table of running nodes. See
// DESIGN.md. It is safe for concurrent use.
type roster struct {
	// process identifies the node's row.
	process int64
	// clientAddr is set once the node serves clients.
	clientAddr atomic.Pointer[string]
	// mu keeps heartbeats from overlapping.
	mu sync.Mutex
	// last is the result of the last confirmed heartbeat. It is never nil.
	last atomic.Pointer[heartbeat]
	// beaten receives a value after each confirmed heartbeat. Its capacity is 1.
	beaten chan struct{}
	// hadStandby is true once any heartbeat has found a synchronous standby configured. It is guarded by mu.
	hadStandby bool
	// failed is closed when the node cannot continue. err holds the reason, and is set first.
	failed chan struct{}
	err    error
}

// A heartbeat is the result of the SQL function heartbeat in nodes.sql.
type heartbeat struct {
	// began is the monotonic time just before the transaction started.
	began     int64
	count     int64
	server    string
	recovered time.Time
	// since and until are the input and output cursors of the SQL function changed_tenants.
	since, until string

	level                          int
	isLevelHeld, hasLoss, hasLease bool
	smallestLimit                  int64
}

func (h *heartbeat) age() time.Duration { return time.Duration(monotonic() - h.began) }

func newRoster() *roster {
	r := &roster{process: newID(), beaten: make(chan struct{}, 1), failed: make(chan struct{})}
	r.last.Store(&heartbeat{level: 1})
	return r
}

// sendHeartbeats sends heartbeats until the node closes, or until the database reaches a feature level that
// the node does not support.
//
// Each heartbeat also serves as a clock comparison (see package clock). There are no voters to compare with,
// so the comparison only confirms that the node knows the database's time and watermark.
func (n *Node) sendHeartbeats() {
	ctx, stop := context.WithCancel(n.running)
	defer stop()
	hasFailed := false
	beat := func() {
		comparison := n.clock.Compare()
		err := n.sendHeartbeat(ctx)
		switch {
		case err == nil:
			comparison.Add(n.clock.Read())
			comparison.End(1)
			n.alarms.UpdateClock(n.clock.Problem())
		case store.IsOtherVersion(err):
			n.roster.err = err
			close(n.roster.failed)
			stop()
		case wait.Sleep(ctx, retryDelay) && !hasFailed && !n.db.isFailing.Load():
			n.log.Warn("failed to send a heartbeat", "err", err)
		}
		hasFailed = err != nil
	}
	n.clock.Watch(ctx, beat)
	// Watch returns immediately if a test has replaced the clock, so keep sending heartbeats here.
	for wait.Sleep(ctx, heartbeatInterval) {
		_ = n.sendHeartbeat(ctx)
	}
}

// sendHeartbeat updates the node's row and publishes its watermark. It also reads the state that all nodes
// share, and the list of changed tenants. The error wraps store.ErrNewerVersion if the node does not support
// the database's feature level.
func (n *Node) sendHeartbeat(ctx context.Context) error {
	roster := n.roster
	roster.mu.Lock()
	defer roster.mu.Unlock()

	status, err := json.Marshal(n.ownStatus())
	if err != nil {
		return err
	}
	known := *roster.last.Load()
	if known.age() > forgottenAfter {
		known.count = 0
	}

	h := heartbeat{since: known.until}
	var c changes
	var hasStandby bool
	w := n.clock.Read().Watermark
	read := scanEach(nil, &h.count, &h.server, &h.recovered, &h.level, &h.isLevelHeld, &h.hasLoss, &h.hasLease, &h.smallestLimit, &hasStandby,
		&h.until, &c.isComplete, &c.tenants, &c.revisions, &w.Resets, &w.Time)
	h.began, err = n.db.commit(ctx, n.db.shared, read,
		`SELECT * FROM pemba_log.heartbeat($1, $2, $3, $4, $5, $6, $7, $8, $9), pemba_log.share_watermark($10, $11)`,
		roster.process, store.FeatureLevel, n.config.MemoryLimit, string(status), nodeLifetime,
		known.count, known.server, known.recovered, known.until, w.Resets, w.Time)
	if err != nil {
		return fmt.Errorf("report to the table of nodes: %w", err)
	}
	if h.level > store.FeatureLevel {
		return fmt.Errorf("the data has feature level %d, and this node supports %d: %w; use that version", h.level, store.FeatureLevel, store.ErrNewerVersion)
	}

	n.clock.Raise(w)
	if c.isComplete && h.count%heartbeatsPerScan != 0 {
		n.confirmUnchanged(known.began, h.began, c.tenants)
	}
	if !c.isComplete || len(c.tenants) > 0 {
		n.trail.hasNewEntries.Store(true)
	}
	roster.last.Store(&h)
	notify(roster.beaten)

	roster.hadStandby = roster.hadStandby || hasStandby
	n.alarms.Set(commitlog.AlarmDatabaseWritesLost, h.hasLoss,
		`The database has lost acknowledged commits. Run "pemba database recover", and reapply the lost revocations.`)
	n.alarms.Set(commitlog.AlarmNoSynchronousStandby, roster.hadStandby && !hasStandby,
		"The database no longer has a synchronous standby, so a failover can lose "+
			"acknowledged writes. Set synchronous_standby_names again. If the change is intended, restart the node.")
	return nil
}

// checkStandby raises an alarm if the node's commits are stuck because the database is waiting for a
// synchronous standby. The next successful heartbeat clears the alarm.
func (n *Node) checkStandby(ctx context.Context) error {
	if n.HasLeader() {
		return nil
	}
	var isWaiting bool
	// This needs no special privileges, because every role can see the wait events of its own sessions.
	err := n.db.query(ctx, n.db.other, scanEach(nil, &isWaiting), `SELECT EXISTS (SELECT FROM pg_stat_activity WHERE wait_event = 'SyncRep')`)
	if isWaiting && !n.HasLeader() {
		n.alarms.Raise(commitlog.AlarmNoSynchronousStandby, "Database commits are waiting for a synchronous standby, so writes and reads at latest fail. "+
			"Bring a standby back. If the server is a primary that has been replaced, stop it.")
	}
	return err
}

// leave deletes the node's row, so that other nodes immediately stop considering its lease, memory limit and
// feature level. The node must not send any more heartbeats.
func (n *Node) leave() {
	if n.db.isFailing.Load() || n.roster.last.Load().count == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	// On error, the row simply expires later.
	_ = n.db.query(ctx, n.db.other, nil, `DELETE FROM pemba_log.nodes WHERE process = $1`, n.roster.process)
}

// Failed returns a channel that is closed if the database's feature level rises above the level that this
// node supports. That can happen only while the node is missing heartbeats. The caller must then close the
// node.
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

// IsLeader reports whether this node holds the lease for work that only one node should do. The lease goes to
// the node that has been running longest. Correctness must not depend on the lease, because the database's
// clock may jump.
func (n *Node) IsLeader() bool {
	h := n.roster.last.Load()
	return h.hasLease && h.age() < leaseDuration
}

// FeatureLevel returns the feature level that all running nodes support.
func (n *Node) FeatureLevel() int { return n.roster.last.Load().level }

// smallestLimit returns the lowest memory limit of the running nodes in bytes, or 0 if none has a limit.
func (n *Node) smallestLimit() int64 { return n.roster.last.Load().smallestLimit }

// HoldLevel freezes or unfreezes the feature level, and returns the current level. The given actor is
// recorded in the audit trail.
func (n *Node) HoldLevel(ctx context.Context, by commitlog.Actor, hold bool) (level int, err error) {
	// This record is written only so that the change appears in the audit trail.
	update := store.RecordUpdate{Key: "held", Value: []byte("yes")}
	if !hold {
		update = store.RecordUpdate{Key: "held", Delete: true}
	}
	out, err := n.Propose(ctx, store.Command{
		Kind:    store.KindWrite,
		Tenant:  store.SystemTenant,
		Actor:   by.Name,
		Address: by.Address,
		Records: []store.RecordUpdate{update},
	})
	if err != nil {
		return 0, err
	}
	if err := out.Err(); err != nil {
		return 0, err
	}
	if err := n.commitAsCaller(ctx, scanEach(nil), `UPDATE pemba_log.shared_state SET is_level_held = $1`, hold); err != nil {
		return 0, commitlog.UnknownOutcome(err)
	}
	// Use n.running instead of ctx, so that the caller's deadline is not mistaken for a database failure.
	if err := n.sendHeartbeat(n.running); err != nil {
		return 0, commitlog.UnknownOutcome(err)
	}
	return n.FeatureLevel(), nil
}
