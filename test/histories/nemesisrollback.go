//go:build linux

package histories

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/pemba-authz/pemba/internal/wait"
)

// rollBack copies the data directory of n, lets n run for a while, and restarts it from the copy. If the
// leader notices that, n must ask to be replaced. Otherwise it must catch up.
func (m *nemesis) rollBack(ctx context.Context, n *node) (err error) {
	// A node that has just replaced another may have no directory yet, or one from before it joined.
	if retryUntil(ctx, func() error { return m.cluster.checkHealthy(ctx) }) != nil {
		return nil
	}
	older := filepath.Join(n.dir, "older")
	defer func() { err = errors.Join(err, os.RemoveAll(older)) }()
	if err := n.kill(); err != nil {
		return err
	}
	if err := n.sandbox.run("cp -a " + n.dataDir() + " " + older); err != nil {
		return err
	}
	if err := m.cluster.start(n); err != nil {
		return err
	}
	m.hold(ctx)
	wait.Sleep(ctx, m.randomDuration(500, 1500))
	if err := n.kill(); err != nil {
		return err
	}
	// A new leader cannot notice the rollback. So the majority stays sound only if nothing depends on n.
	if m.awaitOthersComplete(ctx, n) != nil {
		return m.cluster.start(n)
	}
	// The copy is synced, because a later fault may be a power loss.
	err = errors.Join(n.wipe(), n.sandbox.run("cp -a "+older+" "+n.dataDir()), n.sandbox.run("find "+n.disk()+" -exec sync {} +"), m.cluster.start(n))
	if err != nil {
		return err
	}
	n.expectExit()
	if err := m.awaitReadyOrExit(n); err != nil {
		return err
	}
	wait.Sleep(context.Background(), exitDelay)
	return m.replaceIfStopped(n)
}

// awaitOthersComplete waits until all nodes but the stopped node n are in one term, and have committed
// every entry that n can have acknowledged. It returns an error if that takes too long.
func (m *nemesis) awaitOthersComplete(ctx context.Context, n *node) error {
	ctx, cancel := context.WithTimeout(ctx, replacementTimeout)
	defer cancel()
	var goal uint64
	hasGoal := false
	return retryUntil(ctx, func() error {
		var longest uint64
		var committed []uint64
		terms := map[uint64]bool{}
		for _, i := range m.otherIndexes(n) {
			st, err := m.cluster.status(ctx, m.cluster.nodes[i])
			if err != nil {
				return err
			}
			longest = max(longest, st.GetLastLogIndex())
			committed = append(committed, st.GetCommitIndex())
			terms[st.GetTerm()] = true
		}
		if !hasGoal {
			// The next entry is created after n has stopped.
			goal, hasGoal = longest+1, true
		}
		if len(terms) > 1 || slices.Min(committed) < goal {
			return fmt.Errorf("the other nodes have not all committed entry %d", goal)
		}
		return nil
	})
}
