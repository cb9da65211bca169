package cluster

import (
	"context"
	"strings"
	"time"

	"github.com/pemba-authz/pemba/store"
)

const (
	expiryInterval = 5 * time.Second // between two searches for expired tuples
	// Limits of the deletions in flight, so that other writes are not delayed.
	maxExpiredTuples   = 4_000
	maxExpiredCommands = 64
)

// deleteExpired runs until the node stops. On the leader, it deletes the tuples that have been
// expired for longer than the history retention. Until then, explanations can name them.
func (n *Node) deleteExpired() {
	tick := time.NewTicker(expiryInterval)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-n.stop:
			return
		}
		for more := true; more && n.IsLeader() && n.clock.isKnown(); {
			var err error
			if more, err = n.deleteSomeExpired(); err != nil && n.IsLeader() && !n.isStopping() {
				n.log.Warn("delete expired tuples", "err", err)
			}
		}
	}
}

// deleteSomeExpired deletes some expired tuples of each tenant, so that none has to wait for a
// large one. It reports whether it has made progress and there may be more.
func (n *Node) deleteSomeExpired() (more bool, err error) {
	before := n.clock.now() - int64(n.memory.retention(n.cfg.HistoryRetention))
	var commands []store.Command
	var tuples int
	var isCut, progressed bool
	tenants := n.store.Tenants()
	for i, t := range tenants {
		// A restore ends by comparing the number of tuples with that of its source.
		if !strings.HasPrefix(t.Name, store.RestoringPrefix) {
			keys := n.store.Expired(t.Name, before, maxExpiredTuples)
			c := store.Command{Kind: store.KindWrite, Tenant: t.Name, Incarnation: t.Incarnation, Actor: actor}
			commands, tuples = append(commands, store.DeleteExpired(c, keys)...), tuples+len(keys)
			isCut = isCut || len(keys) == maxExpiredTuples
		}
		if tuples >= maxExpiredTuples || len(commands) >= maxExpiredCommands || i == len(tenants)-1 {
			accepted, err := n.proposeAllLocal(commands)
			if err != nil {
				return false, err
			}
			commands, tuples, progressed = nil, 0, progressed || accepted
		}
	}
	return isCut && progressed, nil
}

// proposeAllLocal is proposeLocal for independent commands. It reports whether the store has
// accepted any of them.
func (n *Node) proposeAllLocal(commands []store.Command) (accepted bool, err error) {
	ctx := context.Background() // Wait also ends when the node does
	all := make([]pending, len(commands))
	for i, c := range commands {
		if all[i], err = n.submit(ctx, c, &proposal{localOnly: true}); err != nil {
			return false, err
		}
	}
	for _, p := range all {
		out, err := p.Wait(ctx)
		if err != nil {
			return false, err
		}
		accepted = accepted || out.Code == store.OK
	}
	return accepted, nil
}
