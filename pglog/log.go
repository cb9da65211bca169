package pglog

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/commitlog/admission"
	"github.com/pemba-authz/pemba/commitlog/queue"
	"github.com/pemba-authz/pemba/internal/wait"
	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/store"
)

// A Log is a node's in-memory copy of one tenant. Package authz treats each Log like a separate small
// cluster. A Log is safe for concurrent use.
//
// While a log has work to do, a single goroutine, called its worker, runs the log's SQL statements one at a
// time. So results from the database are never processed out of order.
//
// An evicted log keeps working for the requests that still hold it, just like a copy on another node.
type Log struct {
	node   *Node
	tenant string
	// isKept is true if the tenant is reserved or matches Config.PreloadTenants. Reserved tenants are never
	// evicted, and preloaded tenants are evicted last.
	isKept bool
	// store holds the data that readers see. It contains only entries that are confirmed to be committed.
	store *store.Store

	// isReady is true if store may serve reads.
	isReady atomic.Bool
	// confirmedAt is the monotonic time at which l.store was last known to have all acknowledged entries.
	confirmedAt atomic.Int64
	// usedAt is the monotonic time of the last Open or write, and followers counts the streams that wait for changes.
	usedAt    atomic.Int64
	followers atomic.Int32

	usage  usage
	ledger admission.Ledger
	// copy is the state to which entries are applied. Only the worker may use it.
	copy workingCopy

	// mu guards the fields below.
	mu sync.Mutex
	// head is the newest head that l.store has fully applied. Only the worker changes it.
	head  head
	queue queue.Queue[*proposal]
	// matched records the last heartbeat at which the log was known to be up to date. See confirmUnchanged.
	matched match
	// nextSync is the result that callers of ReadIndex are waiting for. It is nil if no caller has arrived
	// since the worker began its current step.
	nextSync *syncResult
	// announced is the highest revision that has been announced during the worker's current step, or 0; see
	// Log.announce.
	announced uint64
	// advanced is notified when head changes.
	advanced  wait.Signal
	isWorking bool
}

// A syncResult is the pending result of a request to bring a log up to date. Its error is valid once the done
// channel is closed.
type syncResult struct {
	// jobs holds functions for the worker to call before it syncs. It is guarded by Log.mu until the worker
	// takes it.
	jobs []func()
	done chan struct{}
	err  error
}

// newLog returns an empty log. The cost of loading it is charged to the caller identified by ctx.
func (n *Node) newLog(ctx context.Context, tenant string) *Log {
	l := &Log{node: n, tenant: tenant, isKept: n.config.keeps(tenant), store: n.newStore(), head: head{tenant: tenant}}
	l.ledger = admission.Ledger{Store: l.store, Measure: l.memoryUsage, Limits: &n.limits}
	l.queue.Budget = n.queueBudget
	_, l.usage.task = work.Fork(ctx)
	l.usage.caller = l.usage.task.Owner()
	l.usage.kind = forEvictable
	if l.isKept {
		l.usage.kind = forKept
	}
	return l
}

// isReserved reports whether the log belongs to a reserved tenant. Such a log stays in memory even if the
// tenant does not exist.
func (l *Log) isReserved() bool {
	return l.tenant == store.SystemTenant || slices.Contains(l.node.config.Reserved, l.tenant)
}

// noteUse records that a request uses the log.
func (l *Log) noteUse() { noteTime(&l.usedAt) }

// Store returns the tenant's data, which callers must not modify. It always returns the same pointer, even
// after a reload.
func (l *Log) Store() *store.Store { return l.store }

// Ready reports whether the data is loaded, and not known to be wrong.
func (l *Log) Ready() bool { return l.isReady.Load() }

// LastContact returns an upper bound on the staleness of the data.
func (l *Log) LastContact() time.Duration { return time.Duration(monotonic() - l.confirmedAt.Load()) }

// HasLeader reports whether the database has recently confirmed a commit of this node.
func (l *Log) HasLeader() bool {
	return time.Duration(monotonic()-l.node.db.committedAt.Load()) < 2*heartbeatInterval
}

// ReadIndex waits until the store has every entry that was acknowledged before the call, and returns the
// store's revision. It loads the tenant if necessary.
//
// The error is context.Cause(ctx), or wraps a *work.BudgetError or one of these errors from package
// commitlog: ErrNoDatabase, ErrCorrupt, ErrStoreFull, ErrInsufficientMemory, ErrEvicted or ErrClosed.
func (l *Log) ReadIndex(ctx context.Context) (uint64, error) {
	err := l.await(ctx, l.requestSync())
	return l.store.Revision(), err
}

// await waits for a result of requestSync.
func (l *Log) await(ctx context.Context, result *syncResult) error {
	defer work.Suspend(ctx).Resume(ctx)
	select {
	case <-result.done:
		return result.err
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-l.node.running.Done():
		return commitlog.ErrClosed
	}
}

// CheckAhead waits until the store has applied rev. It returns commitlog.ErrFuture if the database has not
// committed rev.
func (l *Log) CheckAhead(ctx context.Context, rev uint64) error {
	newest, err := l.ReadIndex(ctx)
	if err != nil || newest >= rev {
		return err
	}
	// The database may have lost the revision. Begin a new term if one is due, so that package authz can
	// report the loss more precisely.
	if l.renewTerm() == nil {
		_, _ = l.ReadIndex(ctx)
	}
	return commitlog.ErrFuture
}

// Wait returns once the store has applied rev. The error is the cause of ctx or commitlog.ErrClosed.
func (l *Log) Wait(ctx context.Context, rev uint64) error {
	if l.store.Revision() >= rev {
		return nil
	}
	defer work.Suspend(ctx).Resume(ctx)
	for {
		advanced := l.advanced.Changed()
		if l.store.Revision() >= rev {
			return nil
		}
		select {
		case <-advanced:
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-l.node.running.Done():
			return commitlog.ErrClosed
		}
	}
}

// currentHead returns the newest head whose entries are all in the store.
func (l *Log) currentHead() head {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.head
}

// requestSync asks the worker to bring the log up to date. The sync starts after this call. Before it starts,
// the worker runs the given jobs, which may use the working copy.
func (l *Log) requestSync(jobs ...func()) *syncResult {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.nextSync == nil {
		l.nextSync = &syncResult{done: make(chan struct{})}
		l.startWorker()
	}
	l.nextSync.jobs = append(l.nextSync.jobs, jobs...)
	return l.nextSync
}

// announce tells the worker that the database has reached a revision. The worker finishes its current step,
// and then syncs if the revision is still missing. This avoids an extra sync after the node's own appends.
func (l *Log) announce(revision uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.announced = max(l.announced, revision)
	l.startWorker()
}

// startWorker starts the worker unless it is running. The caller must hold l.mu.
func (l *Log) startWorker() {
	if !l.isWorking {
		l.isWorking = true
		l.node.start(l.work)
	}
}

// work is the worker's main loop. It returns when there are no queued commands and no pending requests to
// sync.
func (l *Log) work() {
	for l.node.running.Err() == nil {
		l.mu.Lock()
		result := l.nextSync
		hasCommands := l.queue.Len() > 0
		needsSync := result != nil || l.announced > l.store.Revision()
		l.nextSync = nil
		l.announced = 0
		l.isWorking = needsSync || hasCommands
		l.mu.Unlock()
		if !needsSync && !hasCommands {
			return
		}
		if result != nil {
			for _, job := range result.jobs {
				job()
			}
		}
		err := l.step(hasCommands, needsSync)
		if result != nil {
			result.err = err
			close(result.done)
		}
	}
}

// step performs one iteration of the worker. It appends an entry if commands are queued, and brings the log
// up to date if needsSync is true. A successful append does both. On error, step rejects all queued commands.
func (l *Log) step(hasCommands, needsSync bool) error {
	var err error
	switch {
	case l.copy.isClosed:
		err = commitlog.ErrEvicted
	case hasCommands && l.Ready() && l.head.exists():
		err = l.appendBatch(needsSync)
	default:
		err = l.syncForQueue()
	}
	l.trackFailedLoad(err)
	l.endLoad()
	if err != nil {
		l.rejectQueued(err)
	}
	return err
}

// syncForQueue brings the log up to date. If the tenant does not exist, the commands that were queued before
// the sync fail with store.CodeTenantUnknown.
func (l *Log) syncForQueue() error {
	began := monotonic()
	if err := l.sync(); err != nil || l.head.exists() {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.queue.FinishIf(func(p *proposal) bool { return p.queuedAt <= began }, store.Outcome{Code: store.CodeTenantUnknown, Detail: l.tenant}, nil)
	return nil
}

// rejectQueued fails all queued commands with err.
func (l *Log) rejectQueued(err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.queue.RejectAll(err)
}

// publish makes the working copy, which has reached h, visible to readers. It takes the monotonic start time
// of the transaction that confirmed h.
func (l *Log) publish(h *head, began int64) {
	if l.copy.store != l.store {
		l.adoptLoad(h.name)
	}
	l.node.clock.Raise(l.store.Watermark())
	if !h.exists() {
		// Do not cache nonexistent tenants, or requests for arbitrary names could fill the memory.
		l.node.evict(l)
	}
	if !l.Ready() {
		l.node.corrupt.remove(l.tenant)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.head = *h
	raise(&l.confirmedAt, began)
	l.isReady.Store(true)
	l.advanced.Notify()
}
