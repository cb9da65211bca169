package pglog

import (
	"context"
	"slices"
	"time"
)

const (
	// followInterval is how often a node asks which tenants have changed.
	followInterval = 20 * time.Millisecond
	// idleAfter is the time without requests after which a log is refreshed only every confirmInterval.
	idleAfter = 2 * time.Second
	// confirmInterval is how often a node compares all its logs with their heads.
	confirmInterval = time.Second
)

// followChanges runs until ctx ends. It makes the logs in use catch up soon after other nodes have written.
// Its cost depends on the number of writes, not of tenants. It only shortens the lag, so it needs no commit.
func (n *Node) followChanges(ctx context.Context) {
	tick := time.NewTicker(followInterval)
	defer tick.Stop()
	// since is a snapshot of PostgreSQL, or empty if there has been none.
	var since string
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		if n.db.isFailing.Load() {
			since = ""
			continue
		}
		var tenants []string
		var revisions []int64
		if err := n.db.query(ctx, n.db.shared, scanEach(nil, &since, &tenants, &revisions), `SELECT * FROM pemba_log.changed_tenants($1)`, since); err != nil {
			// confirmAll reports the failure.
			since = ""
			continue
		}
		for i, tenant := range tenants {
			if l := n.find(tenant); l != nil && l.Ready() && l.isInUse() && l.store.Revision() < uint64(revisions[i]) {
				l.announce(uint64(revisions[i]))
			}
		}
	}
}

func (l *Log) isInUse() bool {
	return l.isKept || l.followers.Load() > 0 || time.Duration(monotonic()-l.usedAt.Load()) < idleAfter
}

// confirmAll runs until ctx ends. It confirms the logs whose heads are unchanged, and makes the others catch up.
func (n *Node) confirmAll(ctx context.Context) {
	tick := time.NewTicker(confirmInterval)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		var ready []*Log
		for l := range n.loaded() {
			if l.Ready() {
				ready = append(ready, l)
			} else if l.isKept {
				l.requestSync()
			}
		}
		// Half of each round is left for the requests that wait.
		for logs := range slices.Chunk(ready, maxRoundHeads/2) {
			if err := n.confirm(logs); err != nil {
				break
			}
		}
	}
}

// confirm compares logs with their heads in one round, without starting the workers of those that are up to date.
func (n *Node) confirm(logs []*Log) error {
	known := make([]head, len(logs))
	for i, l := range logs {
		known[i] = l.currentHead()
	}
	r := &roundRequest{heads: slices.Clone(known)}
	if err := n.rounds.do(r, len(logs)); err != nil {
		return err
	}
	for i, l := range logs {
		if r.heads[i].id == known[i].id && r.heads[i].version == known[i].version {
			raise(&l.confirmedAt, r.began)
		} else {
			l.requestSync()
		}
	}
	return nil
}
