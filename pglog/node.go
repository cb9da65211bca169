// Package pglog stores one log per tenant in PostgreSQL. It is the alternative to package cluster. A node
// needs no disk: it loads tenants on demand and serves them from memory. The database orders each tenant's
// entries, and every node applies them deterministically with store.Apply, so writes need no leader. See
// DESIGN.md.
// This package is not part of the supported API and may change in any version.
package pglog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"log/slog"
	"path"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/commitlog/admission"
	"github.com/pemba-authz/pemba/commitlog/clock"
	"github.com/pemba-authz/pemba/commitlog/queue"
	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/store"
)

// actor is the caller name on commands that a node proposes on its own, such as maintenance.
const actor = "system:database"

// Config configures a Node. The zero value of each field selects its default, but URL or URLFile is required.
type Config struct {
	// URL, URLFile and Schema identify the database; see Location.
	URL, URLFile, Schema string
	// NodeID names the node in the status and the audit trail.
	NodeID string
	// PreloadTenants holds patterns in the syntax of path.Match. The node loads the matching tenants before
	// it becomes ready. It does not evict them as long as they fit in the memory set aside for them.
	PreloadTenants []string
	// Reserved names the tenants that the server uses internally. Their logs always stay in memory, even if
	// the tenants do not exist.
	Reserved []string
	// RecoveryRecords specifies the records to write when a tenant is recovered after data loss. It is keyed
	// by tenant name. Each function receives a unique ID for the recovery.
	RecoveryRecords map[string]func(id string) []store.RecordUpdate
	// HistoryRetention is how long old revisions stay readable. The default is one hour, and a negative value
	// means forever.
	HistoryRetention time.Duration
	// MemoryLimit is the memory limit of the process in bytes, or 0 for no limit.
	MemoryLimit int64
	// Version, MaxDepth, RoleCatalogVersion and Keys are only reported in the node's status; see
	// commitlog.NodeStatus.
	Version                      string
	MaxDepth, RoleCatalogVersion int
	Keys                         commitlog.KeySource
	// AuditRetention and AuditMaxSize limit the age and the size in bytes of the audit trail, which all nodes
	// share. See audit.Options for the defaults.
	AuditRetention time.Duration
	AuditMaxSize   int64
	// EvictImmediately makes the node evict each tenant as soon as it has been loaded. It is for tests.
	EvictImmediately bool
	// Now replaces the database's time, in Unix nanoseconds. It is for tests.
	Now func() int64
	// Log defaults to slog.Default().
	Log *slog.Logger
}

// keeps reports whether a tenant is reserved or matches PreloadTenants.
func (c *Config) keeps(tenant string) bool {
	return tenant == store.SystemTenant || slices.Contains(c.Reserved, tenant) || slices.ContainsFunc(c.PreloadTenants, func(pattern string) bool {
		// Open has already validated the pattern.
		matches, _ := path.Match(pattern, tenant)
		return matches
	})
}

// A Node holds the tenants that one process has loaded. It embeds the log of store.SystemTenant, which stores
// the records that apply to the whole database. A Node is safe for concurrent use.
type Node struct {
	*Log
	config Config
	log    *slog.Logger
	db     *database
	clock  *clock.Clock
	// symbols is shared by all stores, so that tenants can share compiled schemas.
	symbols *store.Symbols
	// logs maps the name of a tenant to its *Log.
	logs sync.Map

	rounds  *batcher[*roundRequest]
	appends *batcher[*appendRequest]
	reads   *batcher[*readRequest]
	trail   *trail
	// savers and maintainers are semaphores that limit concurrent snapshots and maintenance runs.
	savers, maintainers chan struct{}

	memory *memory
	limits admission.Limits
	// evictMu lets one goroutine evict at a time.
	evictMu sync.Mutex
	// These budgets limit each caller's concurrent loads, large loads and database connections.
	callerLoads, largeLoads, callerConnections *work.Budget
	// queueBudget is shared by the queues of all logs.
	queueBudget *work.Budget

	// requestedAt is the monotonic time of the last request, and streams counts the followers of all logs.
	requestedAt atomic.Int64
	streams     atomic.Int32
	// wakeMu ensures that only one request wakes an idle node.
	wakeMu sync.Mutex

	roster   *roster
	alarms   *commitlog.Alarms
	stalls   commitlog.StallDetector
	corrupt  *corruptTenants
	counters counters

	// The running context is canceled with commitlog.ErrClosed when the node closes. startMu prevents new
	// goroutines from starting after that.
	running    context.Context
	stop       context.CancelCauseFunc
	startMu    sync.RWMutex
	goroutines sync.WaitGroup
}

// Open connects to the database, creates the tables if necessary, and loads the reserved and preloaded
// tenants. If the database is unreachable, Open waits for it. ctx applies only to startup. The caller must
// close the node.
func Open(ctx context.Context, c Config) (*Node, error) {
	c.Log = cmp.Or(c.Log, slog.Default())
	c.HistoryRetention = cmp.Or(c.HistoryRetention, time.Hour)
	for _, pattern := range c.PreloadTenants {
		if err := CheckPattern(pattern); err != nil {
			return nil, err
		}
	}

	n := &Node{config: c, log: c.Log, symbols: store.New(store.Options{}).Symbols(), savers: make(chan struct{}, maxSavers)}
	n.roster = newRoster()
	n.alarms = commitlog.NewAlarms(c.Log)
	n.memory = newMemory(c.MemoryLimit, n.evictFor)
	n.maintainers = make(chan struct{}, maxMaintainers)
	n.queueBudget = queue.NewBudget(c.MemoryLimit)
	n.callerLoads = &work.Budget{Limit: maxCallerLoads}
	n.largeLoads = &work.Budget{Limit: 1}
	n.corrupt = &corruptTenants{alarms: n.alarms, heads: map[string]head{}}

	var err error
	n.db, err = newDatabase(Location{URL: c.URL, File: c.URLFile, Schema: c.Schema}, c.Log)
	if err != nil {
		return nil, err
	}
	n.callerConnections = &work.Budget{Limit: int64(n.db.maxCallerConnections())}

	n.clock = clock.New(n.db.clock.read)
	if c.Now != nil {
		n.clock = clock.NewManual(c.Now)
	}

	n.running, n.stop = context.WithCancelCause(context.Background())
	n.trail = newTrail(n)
	n.Log = n.register(n.running, store.SystemTenant)
	n.startSenders()

	if err := n.load(ctx); err != nil {
		n.Close()
		return nil, err
	}
	return n, nil
}

func (n *Node) startSenders() {
	n.rounds = newBatcher(maxRoundHeads, n.sendRound)
	n.appends = newBatcher(maxBatchBytes, func(ctx context.Context, r []*appendRequest) error { return n.sendAppends(ctx, n.db.shared, r) })
	n.reads = newBatcher(maxBatchBytes, func(ctx context.Context, r []*readRequest) error { return n.sendReads(ctx, n.db.shared, r) })
	n.start(func() { n.rounds.run(n.running) })
	n.start(func() { n.appends.run(n.running) })
	for range readSenders {
		n.start(func() { n.reads.run(n.running) })
	}
}

// load prepares the database, loads the reserved and preloaded tenants, and starts the background jobs.
func (n *Node) load(ctx context.Context) error {
	if err := n.db.prepare(ctx); err != nil {
		return err
	}
	if err := n.db.awaitCommit(ctx); err != nil {
		return err
	}

	if err := n.sendHeartbeat(ctx); err != nil {
		return err
	}
	n.start(n.sendHeartbeats)
	n.start(func() { n.runEvery(heartbeatInterval, "failed to check for a synchronous standby", n.checkStandby) })

	if _, err := n.ReadIndex(ctx); err != nil {
		return fmt.Errorf("load the database's own records: %w", err)
	}
	if h := n.currentHead(); !h.exists() {
		// In a new database, initialize the watermark from the database's clock.
		n.clock.Raise(store.Watermark{Time: n.clock.Read().Wall})
		if err := n.sendHeartbeat(ctx); err != nil {
			return fmt.Errorf("save the watermark: %w", err)
		}
		// Create the system tenant last, so that an interrupted initialization runs again on the next start.
		// Other nodes may be doing this concurrently.
		for _, tenant := range []string{commitlog.DefaultTenant, store.SystemTenant} {
			if _, err := n.Propose(ctx, store.Command{Kind: store.KindCreateTenant, Tenant: tenant, Actor: actor, IsExempt: true}); err != nil {
				return fmt.Errorf("create tenant %s: %w", tenant, err)
			}
		}
	}

	n.trail.start()
	n.start(func() { n.followChanges(n.running) })
	n.start(func() { n.confirmOthers(n.running) })

	for _, tenant := range n.config.Reserved {
		// Corruption affects only its own tenant, and has already been logged.
		if _, err := n.Open(ctx, tenant); err != nil && !errors.Is(err, commitlog.ErrCorrupt) {
			return fmt.Errorf("load tenant %s: %w", tenant, err)
		}
	}
	if err := n.loadKept(ctx); err != nil {
		return err
	}

	n.start(func() { n.stalls.Run(n.running, n.alarms, n.probe) })
	n.start(func() { n.evictWhenOver(n.running) })
	n.start(func() { n.compactAll(n.running) })
	n.start(func() { n.runEvery(n.config.searchInterval(), "failed to find tenants to maintain", n.maintainDue) })
	n.start(func() { n.runEvery(n.config.step(), "failed to delete old entries and snapshots", n.trim) })
	return nil
}

// Close stops the node and closes its connections. Pending requests fail with commitlog.ErrClosed.
func (n *Node) Close() {
	n.startMu.Lock()
	n.stop(commitlog.ErrClosed)
	n.startMu.Unlock()
	n.goroutines.Wait()
	n.trail.close()
	n.leave()
	n.db.close()
}

// start runs f in a goroutine that Close waits for. It does nothing if the node is closed.
func (n *Node) start(f func()) {
	n.startMu.RLock()
	defer n.startMu.RUnlock()
	if n.running.Err() == nil {
		n.goroutines.Go(f)
	}
}

// newStore returns an empty store. It compacts nothing until Log.compact has reserved the memory.
func (n *Node) newStore() *store.Store {
	s := store.New(store.Options{Symbols: n.symbols, MaxRestored: n.memory.part(ceilingPercent)})
	s.SetCopyBudget(0, false)
	return s
}

// Open returns the log of a tenant, loading it if necessary. Concurrent callers share one load, which
// continues even if ctx ends. The load is charged to the task in ctx.
//
// If the tenant does not exist, Open returns a log whose store does not contain it. Open returns the same
// errors as Log.ReadIndex.
func (n *Node) Open(ctx context.Context, tenant string) (*Log, error) {
	n.NoteRequest()
	l := n.find(tenant)
	if l != nil && l.Ready() {
		l.noteUse()
	} else {
		loading, result, err := n.requestLog(ctx, tenant)
		if err != nil {
			return nil, err
		}
		l = loading
		l.noteUse()
		if err := l.awaitLoad(ctx, result); err != nil {
			return nil, err
		}
	}
	if n.config.EvictImmediately {
		n.evictUnlessFollowed(l)
	}
	return l, nil
}

// Follow is like Open, but also keeps the log up to date until ctx ends. Followed logs are evicted last. If
// the node has to evict the log anyway, the log stops being ready and its data is dropped.
func (n *Node) Follow(ctx context.Context, tenant string) (*Log, error) {
	n.NoteRequest()
	n.streams.Add(1)
	context.AfterFunc(ctx, func() { n.streams.Add(-1) })
	for {
		l, result, err := n.requestLog(ctx, tenant)
		if err != nil {
			return nil, err
		}
		l.noteUse()
		// Hold the lock to avoid a race with evictUnlessFollowed.
		l.mu.Lock()
		l.followers.Add(1)
		l.mu.Unlock()
		err = l.awaitLoad(ctx, result)
		// The log of a nonexistent tenant is evicted as soon as it loads, so retrying it would never end.
		h := l.currentHead()
		if err == nil && (n.find(tenant) == l || !h.exists()) {
			context.AfterFunc(ctx, func() { l.followers.Add(-1) })
			return l, nil
		}
		l.followers.Add(-1)
		if err != nil {
			return nil, err
		}
		// The log was evicted just before the follower was registered. Try again.
	}
}

// Peek returns the log of a tenant without loading it. If the tenant is not in memory, Peek returns the
// system tenant's log, whose store does not contain the tenant.
func (n *Node) Peek(tenant string) *Log { return cmp.Or(n.find(tenant), n.Log) }

// find returns the log of a tenant, or nil if it is not in memory. The log need not be ready.
func (n *Node) find(tenant string) *Log {
	found, _ := n.logs.Load(tenant)
	// The assertion fails only for a missing log.
	l, _ := found.(*Log)
	return l
}

// register returns the log of a tenant. If there is none, it adds an empty log that belongs to the caller
// identified by ctx.
func (n *Node) register(ctx context.Context, tenant string) *Log {
	if l := n.find(tenant); l != nil {
		return l
	}
	found, _ := n.logs.LoadOrStore(tenant, n.newLog(ctx, tenant))
	return found.(*Log)
}

// loaded yields the logs in memory, in no particular order.
func (n *Node) loaded() iter.Seq[*Log] {
	return func(yield func(*Log) bool) {
		n.logs.Range(func(_, l any) bool { return yield(l.(*Log)) })
	}
}

// Directory returns the directory of the node's logs.
func (n *Node) Directory() commitlog.Directory { return directory{n} }

// directory adapts a Node to commitlog.Directory, whose methods return commitlog.Log instead of *Log.
type directory struct{ *Node }

func (d directory) Open(ctx context.Context, tenant string) (commitlog.Log, error) {
	return d.Node.Open(ctx, tenant)
}

func (d directory) Follow(ctx context.Context, tenant string) (commitlog.Log, error) {
	return d.Node.Follow(ctx, tenant)
}

func (d directory) Peek(tenant string) commitlog.Log { return d.Node.Peek(tenant) }

func (d directory) Loaded() iter.Seq[commitlog.Log] {
	return func(yield func(commitlog.Log) bool) {
		for l := range d.loaded() {
			if l.Ready() && !yield(l) {
				return
			}
		}
	}
}
