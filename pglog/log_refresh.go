package pglog

import (
	"cmp"
	"context"
	"slices"
	"time"
)

const (
	// followInterval is how often a node that is not idle polls the database for changed tenants.
	followInterval = 20 * time.Millisecond
	// idleAfter is how long a log or a node must go without requests to count as idle. Idle logs are
	// refreshed only once per heartbeat.
	idleAfter = 2 * time.Second
	// maxWakeTime is the longest that a request waits for an idle node to catch up.
	maxWakeTime = 100 * time.Millisecond
)

// changes is the result of the SQL function changed_tenants in schema.sql.
type changes struct {
	// until is the cursor for the next call of the SQL function changed_tenants.
	until string
	// isComplete is true if the list of changed tenants is complete.
	isComplete bool
	tenants    []string
	revisions  []int64
}

// isIdle reports whether neither requests nor streams use the node.
func (n *Node) isIdle() bool {
	return n.streams.Load() == 0 && time.Duration(monotonic()-n.requestedAt.Load()) >= idleAfter
}

// NoteRequest marks the node as active. Call it before any request that reads a reserved tenant without
// calling Open. If the node was idle, NoteRequest waits up to maxWakeTime for the reserved and preloaded
// tenants to catch up.
func (n *Node) NoteRequest() {
	if n.isIdle() {
		// Concurrent requests also wait here, because the node counts as idle until n.wake returns.
		n.wakeMu.Lock()
		defer n.wakeMu.Unlock()
		if n.isIdle() {
			n.wake()
		}
	}
	noteTime(&n.requestedAt)
}

// wake returns when the logs in use have caught up, or after maxWakeTime.
func (n *Node) wake() {
	ctx, cancel := context.WithTimeout(n.running, maxWakeTime)
	n.start(func() {
		defer cancel()
		var results []*syncResult
		// Use n.running instead of ctx, because canceling a statement closes its connection.
		n.pollChanges(n.running, "", func(l *Log, _ uint64) { results = append(results, l.requestSync()) })
		for _, r := range results {
			// Ignore errors. Each request checks the staleness of its data anyway.
			_ = n.await(ctx, r)
		}
	})
	<-ctx.Done()
}

// followChanges polls for other nodes' writes until ctx is done, and brings active logs up to date. Its cost
// depends on the number of writes, not on the number of tenants.
//
// Polling only reduces lag. Correctness does not depend on it, so it uses plain queries instead of confirmed
// commits.
func (n *Node) followChanges(ctx context.Context) {
	tick := time.NewTicker(followInterval)
	defer tick.Stop()
	for since := ""; ctx.Err() == nil; <-tick.C {
		if n.isIdle() {
			since = ""
		} else {
			since = n.pollChanges(ctx, since, (*Log).announce)
		}
	}
}

// pollChanges calls catchUp for each active log that is behind the database. It takes the cursor from the
// previous call, and returns the cursor for the next.
//
// An empty cursor starts from the second-to-last heartbeat, because the logs may still be catching up with
// the last heartbeat.
func (n *Node) pollChanges(ctx context.Context, since string, catchUp func(l *Log, revision uint64)) string {
	since = cmp.Or(since, n.roster.last.Load().since)
	var c changes
	read := scanEach(nil, &c.until, &c.isComplete, &c.tenants, &c.revisions)
	// Ignore failures here, because the heartbeats report them.
	if n.db.isFailing.Load() || n.db.query(ctx, n.db.shared, read, `SELECT * FROM pemba_log.changed_tenants($1)`, since) != nil {
		return ""
	}
	for i, tenant := range c.tenants {
		if l := n.find(tenant); l != nil && l.Ready() && l.isInUse() && l.store.Revision() < uint64(c.revisions[i]) {
			catchUp(l, uint64(c.revisions[i]))
		}
	}
	return c.until
}

func (l *Log) isInUse() bool {
	return l.isKept || l.followers.Load() > 0 || time.Duration(monotonic()-l.usedAt.Load()) < idleAfter
}

// A match records that an entry was still the newest in its log at the time of a heartbeat. The heartbeat is
// identified by its monotonic start time.
type match struct{ heartbeat, entryID int64 }

// confirmUnchanged marks logs as up to date without querying the database, so that idle tenants cost the
// database nothing. It takes the start times of two consecutive heartbeats, and the tenants that changed
// between them. A log that was up to date at the first heartbeat and has not changed is still up to date at
// the second.
func (n *Node) confirmUnchanged(previous, next int64, changed []string) {
	isChanged := map[string]bool{}
	for _, tenant := range changed {
		isChanged[tenant] = true
	}
	for l := range n.loaded() {
		l.mu.Lock()
		if l.matched == (match{previous, l.head.id}) && !isChanged[l.tenant] && l.Ready() {
			l.matched.heartbeat = next
			raise(&l.confirmedAt, next)
		}
		l.mu.Unlock()
	}
}

// confirmOthers checks the logs that confirmUnchanged could not confirm. After each heartbeat, it compares
// those logs with their heads in the database. If heartbeats are failing, it compares all logs. It runs until
// ctx ends.
func (n *Node) confirmOthers(ctx context.Context) {
	for {
		isOverdue := false
		select {
		case <-n.roster.beaten:
		case <-time.After(2 * heartbeatInterval):
			isOverdue = true
		case <-ctx.Done():
			return
		}

		heartbeat := n.roster.last.Load().began
		var others []*Log
		for l := range n.loaded() {
			l.mu.Lock()
			isConfirmed := l.matched.heartbeat >= heartbeat && !isOverdue
			l.mu.Unlock()
			if l.Ready() && !isConfirmed {
				others = append(others, l)
			} else if !l.Ready() && l.isKept {
				l.requestSync()
			}
		}

		// Fill only half of each round, to leave capacity for client requests.
		for logs := range slices.Chunk(others, maxRoundHeads/2) {
			if err := n.confirm(logs, heartbeat); err != nil {
				break
			}
		}
		n.forgetDeletedCorruption()
	}
}

// confirm compares logs with their heads in one transaction, and starts a sync only for the logs that are
// behind. heartbeat is the start time of a completed heartbeat.
func (n *Node) confirm(logs []*Log, heartbeat int64) error {
	known := make([]head, len(logs))
	for i, l := range logs {
		known[i] = l.currentHead()
	}
	r := &roundRequest{heads: slices.Clone(known)}
	if err := n.rounds.do(r, len(logs)); err != nil {
		return err
	}
	for i, l := range logs {
		if r.heads[i].id != known[i].id || r.heads[i].version != known[i].version {
			l.requestSync()
			continue
		}
		raise(&l.confirmedAt, r.began)
		l.mu.Lock()
		l.matched = match{heartbeat, known[i].id}
		l.mu.Unlock()
	}
	return nil
}

// notify signals c, which must have capacity 1, unless a signal is already pending.
func notify(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
