//go:build linux

package histories

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/pemba-authz/pemba/proto/apierr"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// exitDelay is the time that a node gets to exit after it has failed.
const exitDelay = 200 * time.Millisecond

// needsReplacement reports whether n's process has printed the instructions for replacing it.
func (n *node) needsReplacement() bool {
	return strings.Contains(n.output(), "To replace node "+n.name()+":")
}

// replace replaces n as the runbook describes. It removes n from the cluster, which requires a majority of
// the voters. It then restarts n with the same ID and flags, but without its data.
func (nem *nemesis) replace(n *node) error {
	if err := n.kill(); err != nil {
		return err
	}
	nem.cluster.hasRemoved.Store(true)
	ctx, cancel := context.WithTimeout(context.Background(), nodeTimeout)
	defer cancel()
	if err := retryUntil(ctx, func() error { return nem.removeMember(ctx, n) }); err != nil {
		return fmt.Errorf("remove %s: %w", n.name(), err)
	}
	// The directory is synced, because a later power loss would otherwise bring the old files back.
	if err := errors.Join(n.wipe(), n.sandbox.run("sync "+n.disk()), nem.cluster.start(n)); err != nil {
		return err
	}
	if !nem.quiet {
		nem.logf("%s is replaced", n.name())
	}
	return nil
}

// removeMember asks a random other node to remove n from the cluster.
func (nem *nemesis) removeMember(ctx context.Context, n *node) error {
	other := nem.otherIndexes(n)[nem.rand.IntN(len(nem.cluster.nodes)-1)]
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	_, err := pb.NewClusterServiceClient(nem.cluster.conns[other]).RemoveNode(ctx, &pb.RemoveNodeRequest{NodeId: n.name()})
	if reasonOf(err) == apierr.NodeNotFound {
		return nil // an earlier attempt has succeeded
	}
	return err
}

// awaitReadyOrExit waits until n is ready or its process has ended. It does not give up when the run ends,
// because the caller must learn whether n needs to be replaced.
func (nem *nemesis) awaitReadyOrExit(n *node) error {
	ctx, cancel := context.WithTimeout(context.Background(), nodeTimeout)
	defer cancel()
	return retryUntil(ctx, func() error {
		if n.hasExited() {
			return nil
		}
		return nem.cluster.checkReady(ctx, n)
	})
}

// replaceIfStopped replaces n if it has exited. It returns an error if n exited without asking to be
// replaced. If n is still running, any later exit counts as a violation.
func (nem *nemesis) replaceIfStopped(n *node) error {
	switch {
	case !n.hasExited():
		n.expectNoExit()
		return nil
	case !n.needsReplacement():
		return fmt.Errorf("node %s has ended without the steps of a replacement:\n%s", n.name(), n.tail(30))
	}
	return nem.replace(n)
}

// replaceCorrupt replaces n after a fault has corrupted one of its files, even if n has not noticed.
// Otherwise n might fail later, at the same time as a second corrupt node.
func (nem *nemesis) replaceCorrupt(n *node) error {
	if n.hasExited() && !n.needsReplacement() {
		// Restart the crashed node, as a service manager would. If it exits again, it must ask to be
		// replaced.
		n.end(0)
		if err := nem.cluster.start(n); err != nil {
			return err
		}
		n.expectExit()
		if err := nem.awaitReadyOrExit(n); err != nil {
			return err
		}
	}
	if n.hasExited() {
		return nem.replaceIfStopped(n)
	}
	return nem.replace(n)
}
