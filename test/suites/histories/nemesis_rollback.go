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

// rollBack copies n's data directory, lets n run for a while, and then restarts it from the outdated copy. If
// the leader detects the rollback, n must ask to be replaced. Otherwise n must catch up.
func (nem *nemesis) rollBack(ctx context.Context, n *node) (err error) {
	// Wait until all nodes are healthy. A node that was just replaced may not have a data directory yet, or
	// may not have joined the cluster.
	if retryUntil(ctx, func() error { return nem.cluster.checkHealthy(ctx) }) != nil {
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
	if err := nem.cluster.start(n); err != nil {
		return err
	}

	nem.hold(ctx)
	wait.Sleep(ctx, nem.randomDuration(500, 1500))
	if err := n.kill(); err != nil {
		return err
	}

	// Roll back only if the other nodes have every entry that n may have acknowledged. Otherwise committed
	// data could be lost, because a newly elected leader cannot detect the rollback.
	if nem.awaitOthersComplete(ctx, n) != nil {
		return nem.cluster.start(n)
	}
	// Sync the restored directory, because a later fault may be a power loss.
	err = errors.Join(n.wipe(), n.sandbox.run("cp -a "+older+" "+n.dataDir()), n.sandbox.run("find "+n.disk()+" -exec sync {} +"), nem.cluster.start(n))
	if err != nil {
		return err
	}

	n.expectExit()
	if err := nem.awaitReadyOrExit(n); err != nil {
		return err
	}
	wait.Sleep(context.Background(), exitDelay)
	return nem.replaceIfStopped(n)
}

// awaitOthersComplete waits until the cluster no longer depends on the log of the stopped node n. That is the
// case when all other nodes are in the same term and have committed every entry that n may have acknowledged.
// It returns an error if that takes too long.
func (nem *nemesis) awaitOthersComplete(ctx context.Context, n *node) error {
	ctx, cancel := context.WithTimeout(ctx, replacementTimeout)
	defer cancel()
	var goal uint64
	hasGoal := false
	return retryUntil(ctx, func() error {
		var longest uint64
		var committed []uint64
		terms := map[uint64]bool{}
		for _, i := range nem.otherIndexes(n) {
			st, err := nem.cluster.status(ctx, nem.cluster.nodes[i])
			if err != nil {
				return err
			}
			longest = max(longest, st.GetLastLogIndex())
			committed = append(committed, st.GetCommitIndex())
			terms[st.GetTerm()] = true
		}
		if !hasGoal {
			// Wait for the first entry beyond the longest log. That entry will be created after n stopped, so
			// it follows everything that n acknowledged.
			goal, hasGoal = longest+1, true
		}
		if len(terms) > 1 || slices.Min(committed) < goal {
			return fmt.Errorf("the other nodes have not all committed entry %d", goal)
		}
		return nil
	})
}
