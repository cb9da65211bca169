package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/cluster/internal/disk"
	"github.com/pemba-authz/pemba/cluster/internal/transport"
	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/commitlog/clock"
	"github.com/pemba-authz/pemba/internal/wait"
	"github.com/pemba-authz/pemba/store"
)

// core holds the state that all components of a node share: the store, the disk, the Raft instance, and the
// contexts that control the node's lifetime. Each component embeds it. Its methods are safe for concurrent
// use.
type core struct {
	cfg       Config
	log       *slog.Logger
	store     *store.Store
	clock     *clock.Clock
	alarms    *commitlog.Alarms
	applied   *appliedWaiters
	disk      *disk.Disk
	transport *transport.Transport
	// raft is nil until Raft has started.
	raft *raft.Raft
	// leaderTerm is the term in which this node leads, or nil if it does not lead. Only watchLeadership writes it.
	leaderTerm atomic.Pointer[leaderTerm]
	// stalled is notified repeatedly while a write hangs and the cluster can continue without this node.
	stalled wait.Signal
	// ownStatus returns this node's status. It is a callback because computing the status involves components
	// that core cannot access.
	ownStatus func() NodeStatus
	// process identifies this run of the node. It changes with each start.
	process string

	// ctx is canceled when Close begins. stop cancels it.
	ctx  context.Context
	stop context.CancelFunc
	// loops counts the goroutines that Close waits for before it stops Raft.
	loops sync.WaitGroup
	// The running context is canceled when the node fails, or when Close stops waiting for pending work.
	// Callers that are still waiting receive its cause as their error.
	running context.Context
	end     context.CancelCauseFunc

	// ready is closed once the node has caught up after startup.
	ready     chan struct{}
	readyOnce sync.Once
	// startErr receives the error that keeps the node from becoming ready. Its capacity is 1.
	startErr chan error

	// failed is closed when the node fails, after err has been set to the cause.
	failed   chan struct{}
	failOnce sync.Once
	err      error
}

func newCore(cfg Config) *core {
	c := &core{
		cfg:      cfg,
		log:      cfg.Logger.With("node", cfg.NodeID),
		store:    store.New(cfg.Store),
		clock:    cfg.clock,
		process:  newProcessID(),
		ready:    make(chan struct{}),
		startErr: make(chan error, 1),
		failed:   make(chan struct{}),
	}
	c.ctx, c.stop = context.WithCancel(context.Background())
	c.running, c.end = context.WithCancelCause(context.Background())
	c.alarms = commitlog.NewAlarms(c.log)
	c.applied = &appliedWaiters{store: c.store}
	return c
}

// newProcessID returns a unique ID for a process. IDs sort by start time, to the extent that the machines'
// clocks agree.
func newProcessID() string { return fmt.Sprintf("%016x-%s", time.Now().UnixNano(), uuid.NewString()) }

// Store returns the replicated state. Callers must not change it.
func (c *core) Store() *store.Store { return c.store }

// Failed returns a channel that is closed when the node fails, for example because a disk write has failed.
// The process must then exit immediately without calling Close, because the state of the disk is unknown. Err
// returns the cause.
func (c *core) Failed() <-chan struct{} { return c.failed }

// Err returns why the node has failed, or nil if it has not.
func (c *core) Err() error {
	select {
	case <-c.failed:
		return c.err
	default:
		return nil
	}
}

// fail makes the node fail with err. Only the first call has an effect.
func (c *core) fail(err error) {
	c.failOnce.Do(func() {
		c.err = err
		close(c.failed)
		c.end(failedBy(err))
		if isExpectedEnd(err) {
			c.log.Error("the node is stopping", "why", err)
		} else {
			c.log.Error("the node has failed", "err", err)
		}
	})
}

// stopPermanently stops a node whose data is wrong. It records the finding in node.json, so that the node
// never starts with this data again. The finding is shown after the words "this node must be replaced:".
func (c *core) stopPermanently(finding string) {
	err := c.disk.Identity.Change(func(id *disk.Identity) error {
		id.Unusable = finding
		return nil
	})
	c.fail(errors.Join(fmt.Errorf("%w: %s", ErrNeedsReplacement, finding), err))
}

// isStopping reports whether Close has begun.
func (c *core) isStopping() bool { return c.ctx.Err() != nil }

// Ready reports whether the node has caught up with a leader since it started, and has its data in memory.
// Until then, its views may be arbitrarily stale.
//
// A node becomes temporarily unready in two cases:
//   - A majority of the voters contradicts its clock.
//   - It has dropped its data in order to load a snapshot.
func (c *core) Ready() bool {
	select {
	case <-c.ready:
		return !c.store.IsDropped() && c.Err() == nil && !c.clock.IsOutvoted()
	default:
		return false
	}
}

// setReady marks the node as ready, after saving which cluster it belongs to.
func (c *core) setReady() {
	c.readyOnce.Do(func() {
		id, _ := c.store.Cluster()
		if err := c.disk.Identity.SetCluster(id); err != nil {
			c.failStart(err)
			return
		}
		close(c.ready)
	})
}

// failStart makes AwaitReady return err, if the node is not ready yet.
func (c *core) failStart(err error) {
	select {
	case c.startErr <- err:
	default:
	}
}

// CommittedCommand returns the newest revision that this node knows to be committed. The store may not have
// applied it yet.
func (c *core) CommittedCommand() uint64 {
	return max(c.store.Revision(), c.disk.Log.LastCommand(c.raft.CommitIndex()))
}

// Snapshot writes a snapshot now and deletes the log that it covers, except for
// the trailing part. It returns nil if nothing has changed since the last
// snapshot, or if a newer snapshot arrives from the leader first.
func (c *core) Snapshot() error {
	err := c.raft.Snapshot().Error()
	// Raft wraps the errors of the snapshot store only as text.
	if err != nil && !errors.Is(err, raft.ErrNothingNewToSnapshot) && !strings.Contains(err.Error(), disk.ErrObsolete.Error()) {
		return fmt.Errorf("take snapshot: %w", err)
	}
	return nil
}
