package pglog

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pemba-authz/pemba/audit"
	"github.com/pemba-authz/pemba/internal/wait"
)

const (
	// storeInterval is how long a node buffers audit records before it stores them. A full batch is stored
	// immediately.
	storeInterval = 200 * time.Millisecond
	// maxQueuedRecords limits the total size, in bytes, of the audit rows that are waiting to be stored. The
	// limit is doubled for call records, because they cannot be rebuilt from the log.
	maxQueuedRecords = 8 << 20
	// maxUnresolved limits the length of trail.unresolved.
	maxUnresolved = 10_000
	// expiryInterval is how often old records are deleted.
	expiryInterval = time.Minute
)

// A trail queues a node's audit records and stores them in the database. See TENANTS.md. It is safe for
// concurrent use.
type trail struct {
	node    *Node
	options audit.Options
	calls   *audit.CallRecorder
	// flushing is a semaphore of capacity 1 that serializes calls of t.flush.
	flushing chan struct{}
	// hasBatch is signaled when the queue holds a full batch. Its capacity is 1.
	hasBatch chan struct{}
	// hasNewEntries is true if a heartbeat has reported new log entries since the last sweep.
	hasNewEntries atomic.Bool
	// checked is the cursor for the SQL function "unaudited". All entries before the cursor are known to have
	// audit records.
	checked    atomic.Pointer[string]
	shortfalls atomic.Pointer[map[string]audit.Shortfall]

	// mu guards the fields below.
	mu sync.Mutex
	// queue holds the rows that have not been stored, oldest first, and queuedBytes is their size.
	queue       []*auditRow
	queuedBytes int
	// lostCalls counts the call records that were dropped because the queue was full. It is reset when the
	// loss is logged.
	lostCalls int
	// unresolved holds call records whose tenant is not in memory. They wait here until t.resolve has looked
	// up the tenant's incarnation.
	unresolved []unresolvedCall
}

type unresolvedCall struct {
	audit.Rejection
	time time.Time
}

func newTrail(n *Node) *trail {
	t := &trail{node: n, flushing: make(chan struct{}, 1), hasBatch: make(chan struct{}, 1)}
	now := func() time.Time { return n.Now() }
	t.options = audit.Options{Node: n.config.NodeID, Keep: n.config.AuditRetention, Size: n.config.AuditMaxSize, Now: now}.WithDefaults()
	t.calls = audit.NewCallRecorder(t.options, func(r *audit.Record) {
		t.add(&auditRow{tenant: auditedLog(r.Tenant), id: newID(), time: r.Time.UnixNano(), lines: audit.AppendLine(nil, r)})
	})
	t.checked.Store(new(""))
	t.shortfalls.Store(&map[string]audit.Shortfall{"changes": {}, "calls": {}})
	return t
}

// start starts the goroutines of the trail, which end when the node closes.
func (t *trail) start() {
	n := t.node
	n.start(func() { t.calls.Run(n.running.Done()) })
	n.start(func() { n.runEvery(retryDelay, "failed to store audit records", t.flushWhenDue) })
	n.start(func() { n.runEvery(expiryInterval, "failed to prune the audit trail", t.expire) })
	n.start(func() {
		n.runEvery(sweepInterval, "failed to rebuild missing audit records", (&sweeper{trail: t}).sweep)
	})
}

// runEvery calls the function at the given interval until the node closes. Of consecutive failures, only the
// first is logged.
func (n *Node) runEvery(interval time.Duration, failureMessage string, step func(context.Context) error) {
	for hasFailed := false; wait.Sleep(n.running, interval); {
		err := step(n.running)
		if err != nil && !hasFailed && n.running.Err() == nil && !n.db.isFailing.Load() {
			n.log.Warn(failureMessage, "err", err)
		}
		hasFailed = err != nil
	}
}

// close stores the remaining records. The node's goroutines must have ended.
func (t *trail) close() {
	ctx, cancel := context.WithTimeout(context.Background(), statementTimeout)
	defer cancel()
	err := t.flush(ctx)
	if err == nil {
		// The flush above may have added records to t.calls. Flush again to store them.
		t.calls.Flush()
		err = t.flush(ctx)
	}
	if err != nil {
		t.node.log.Warn("failed to store the last audit records; other nodes rebuild the change records, but the call records are lost", "err", err)
	}
}

// add queues a row for storing. If the queue is full, it drops the row. The sweeper later rebuilds a dropped
// change row, but a dropped call row is lost.
func (t *trail) add(r *auditRow) {
	t.mu.Lock()
	defer t.mu.Unlock()
	isCall := r.revision == 0
	switch {
	case t.queuedBytes < maxQueuedRecords, isCall && t.queuedBytes < 2*maxQueuedRecords:
		t.queue = append(t.queue, r)
		t.queuedBytes += r.bytes()
	case isCall:
		t.lostCalls++
	}
	if t.queuedBytes >= maxBatchBytes {
		notify(t.hasBatch)
	}
}

// flushWhenDue calls flush after storeInterval, or as soon as the queue holds a full batch. Flushing early
// keeps an import from overflowing the queue, which would force an expensive replay.
func (t *trail) flushWhenDue(ctx context.Context) error {
	select {
	case <-time.After(storeInterval):
	case <-t.hasBatch:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	return t.flush(ctx)
}

// flush stores all rows that were queued before the call. On error, the rows that were not stored stay in the
// queue.
func (t *trail) flush(ctx context.Context) error {
	select {
	case t.flushing <- struct{}{}:
		defer func() { <-t.flushing }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}

	if err := t.resolve(ctx); err != nil {
		return err
	}

	t.mu.Lock()
	rows := slices.Clone(t.queue)
	lost := t.lostCalls
	t.lostCalls = 0
	t.mu.Unlock()
	if lost > 0 {
		t.node.log.Error("call records are missing from the audit trail, because the database did not accept them in time", "records", lost)
	}

	for len(rows) > 0 {
		count := countBatch(rows)
		if err := t.node.storeAudit(ctx, rows[:count]); err != nil {
			return err
		}

		t.mu.Lock()
		for _, r := range rows[:count] {
			t.queuedBytes -= r.bytes()
		}
		t.queue = slices.Delete(t.queue, 0, count)
		t.mu.Unlock()
		rows = rows[count:]
	}
	return nil
}

// Rejected records a rejected call in the audit trail, together with the incarnation of its tenant. It never
// blocks or loads a tenant.
func (n *Node) Rejected(r audit.Rejection) {
	now := n.Now()
	if info, isLoaded := n.Peek(logOf(r.Tenant)).store.Tenant(r.Tenant); isLoaded {
		r.Incarnation = info.Incarnation
	} else if auditedLog(r.Tenant) != "" && n.trail.postpone(r, now) {
		return
	}
	n.trail.calls.Add(&r, now)
}

// postpone queues a call record until its tenant's incarnation has been looked up. It returns false if the
// queue is full.
func (t *trail) postpone(r audit.Rejection, now time.Time) bool {
	r.Trim()
	t.mu.Lock()
	defer t.mu.Unlock()
	fits := len(t.unresolved) < maxUnresolved
	if fits {
		t.unresolved = append(t.unresolved, unresolvedCall{r, now})
	}
	return fits
}

// resolve looks up the tenant incarnation for each postponed call, and records the calls. A tenant that was
// created after the call does not count as a match. Only t.flush may call resolve.
func (t *trail) resolve(ctx context.Context) error {
	t.mu.Lock()
	calls := slices.Clone(t.unresolved)
	t.mu.Unlock()
	if len(calls) == 0 {
		return nil
	}
	names := make([]string, len(calls))
	times := make([]time.Time, len(calls))
	for i := range calls {
		names[i] = calls[i].Tenant
		times[i] = calls[i].time
	}
	var item int
	var incarnation uint64
	err := t.node.db.query(ctx, t.node.db.other, scanEach(func() { calls[item-1].Incarnation = incarnation }, &item, &incarnation), `
		SELECT item, tenant_incarnation FROM unnest($1::text[], $2::timestamptz[]) WITH ORDINALITY AS c (name, time, item)
		JOIN pemba_log.heads AS h ON h.name = c.name AND h.named_at <= c.time`, names, times)
	if err != nil {
		return err
	}
	t.mu.Lock()
	t.unresolved = slices.Delete(t.unresolved, 0, len(calls))
	t.mu.Unlock()
	for i := range calls {
		t.calls.Add(&calls[i].Rejection, calls[i].time)
	}
	return nil
}

// KeysChanged records a change of this node's keys file in the audit trail.
func (n *Node) KeysChanged(change string) { n.trail.calls.KeysChanged(change) }

// AuditShortfalls reports how far the logs "changes" and "calls" fall short of Config.AuditRetention. The
// result is updated every minute, and must not be modified.
func (n *Node) AuditShortfalls() map[string]audit.Shortfall { return *n.trail.shortfalls.Load() }

// expire updates the shortfalls. On the leader, it first deletes the records that exceed the age or size
// limit.
func (t *trail) expire(ctx context.Context) error {
	n := t.node
	// Send a heartbeat first to get the current watermark. It may have been reset while this node was
	// disconnected.
	if err := n.sendHeartbeat(n.running); err != nil {
		return err
	}

	keepFrom := n.watermark() - int64(t.options.Keep)
	changesSize, callsSize := t.options.Sizes()
	shortfalls := map[string]audit.Shortfall{}
	for name, size := range map[string]int64{"changes": changesSize, "calls": callsSize} {
		isCall := name == "calls"
		// Sleep between batches, so that nodes can get the lock to store new records.
		for hasMore := true; hasMore && n.IsLeader() && wait.Sleep(ctx, retryDelay); {
			if err := n.queryAsCaller(ctx, scanEach(nil, &hasMore), `SELECT pemba_log.expire_audit($1, $2, $3)`, isCall, keepFrom, size); err != nil {
				return err
			}
		}

		s, err := t.measureShortfall(ctx, isCall, keepFrom)
		if err != nil {
			return err
		}
		if s.Missing > 0 && n.AuditShortfalls()[name].Missing == 0 {
			n.log.Warn("the audit trail has reached its size limit, so records are deleted early; limit the tenant's key, or raise --audit-max-size",
				"log", name, "missing", s.Missing.Round(time.Minute), "tenant", s.Tenant, "caller", s.Caller)
		}
		shortfalls[name] = s
	}

	t.shortfalls.Store(&shortfalls)
	return nil
}

// measureShortfall measures how far the call log or the change log falls short of its retention period. The
// result names the tenant and the caller that have recently written the most rows.
func (t *trail) measureShortfall(ctx context.Context, isCall bool, keepFrom int64) (audit.Shortfall, error) {
	var expired int64
	err := t.node.queryAsCaller(ctx, scanEach(nil, &expired), `SELECT expired_time FROM pemba_log.audit_logs WHERE is_call = $1`, isCall)
	if err != nil || expired <= max(keepFrom, 0) {
		return audit.Shortfall{}, err
	}
	rows, err := t.node.readAudit(ctx, `(revision = 0) = $1`, `position DESC`, audit.SampleBytes, isCall)
	var lines []byte
	for _, r := range rows {
		lines = append(lines, r.lines...)
	}
	s := audit.Shortfall{Missing: time.Duration(expired - keepFrom)}
	s.Tenant, s.Caller = audit.MainWriter(lines)
	return s, err
}
