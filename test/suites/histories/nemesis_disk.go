//go:build linux

package histories

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"time"

	"github.com/pemba-authz/pemba/internal/wait"
)

// enableFault turns on the named fault hook in n (see package faulty). It does so by writing the hook's
// argument, text, to a file in n's control directory.
func (nem *nemesis) enableFault(n *node, name, text string) error {
	return os.WriteFile(filepath.Join(n.control(), name), []byte(text), 0o600)
}

func (nem *nemesis) disableFault(n *node, name string) error {
	return os.Remove(filepath.Join(n.control(), name))
}

// slowDisk slows down n's disk for a while.
func (nem *nemesis) slowDisk(ctx context.Context, n *node) error {
	if err := nem.enableFault(n, "slow", nem.randomDuration(20, 1500).String()); err != nil {
		return err
	}
	nem.hold(ctx)
	return nem.disableFault(n, "slow")
}

// slowNetwork delays the responses to n's vote requests. It also delays the vote requests and log entries
// that other nodes send to n. Heartbeats are not delayed.
func (nem *nemesis) slowNetwork(ctx context.Context, n *node) error {
	// control returns the hook to turn on in node o, and the hook's argument.
	control := func(o *node) (name, text string) {
		if o == n {
			return "slow-votes", "900ms 2s"
		}
		return "slow-to", n.currentAddr(n.raft) + " 2500ms"
	}
	for _, o := range nem.cluster.nodes {
		name, text := control(o)
		if err := nem.enableFault(o, name, text); err != nil {
			return err
		}
	}
	// Wait long enough for one or two elections.
	wait.Sleep(ctx, nem.randomDuration(4000, 10_000))
	var err error
	for _, o := range nem.cluster.nodes {
		name, _ := control(o)
		err = errors.Join(err, nem.disableFault(o, name))
	}
	return err
}

// breakDisk makes n's next write to its Raft log report an error although the data was written. The
// node is expected to exit, and is then restarted.
func (nem *nemesis) breakDisk(ctx context.Context, n *node) error {
	n.expectExit()
	if err := nem.enableFault(n, "sync-error", ""); err != nil {
		return err
	}
	nem.hold(ctx)
	if err := nem.disableFault(n, "sync-error"); err != nil {
		return err
	}
	return nem.restartIfExited(n)
}

// restartIfExited restarts n if its process has ended.
func (nem *nemesis) restartIfExited(n *node) error {
	wait.Sleep(context.Background(), exitDelay)
	if !n.hasExited() {
		n.expectNoExit()
		return nil
	}
	n.end(0)
	return nem.cluster.start(n)
}

// fillDisk fills n's disk for a while. The node may keep serving reads, or it may exit, in which
// case it is restarted.
func (nem *nemesis) fillDisk(ctx context.Context, n *node) error {
	n.expectExit()
	if err := n.fill(); err != nil {
		return err
	}
	nem.hold(ctx)
	if err := n.removeFiller(); err != nil {
		return err
	}
	return nem.restartIfExited(n)
}

// fillAllDisks works like fillDisk for all nodes at once.
func (nem *nemesis) fillAllDisks(ctx context.Context, _ *node) error {
	var err error
	for _, n := range nem.cluster.nodes {
		n.expectExit()
		err = errors.Join(err, n.fill())
	}
	nem.hold(ctx)
	for _, n := range nem.cluster.nodes {
		err = errors.Join(err, n.removeFiller())
	}
	for _, n := range nem.cluster.nodes {
		err = errors.Join(err, nem.restartIfExited(n))
	}
	return err
}

// breakFiles makes every operation on n's file system fail for a while, and then kills and restarts
// n. The node may exit earlier by itself. Data that it had not synced is lost.
func (nem *nemesis) breakFiles(ctx context.Context, n *node) error {
	n.expectExit()
	if err := n.breakDisk(); err != nil {
		return err
	}
	nem.hold(ctx)
	if err := errors.Join(n.kill(), n.repairDisk()); err != nil {
		return err
	}
	return nem.cluster.start(n)
}

// lag delays the log entries that are sent to n, so that n falls behind. The delay is shorter than
// the clients' timeout.
func (nem *nemesis) lag(ctx context.Context, n *node) error {
	var err error
	for _, i := range nem.otherIndexes(n) {
		err = errors.Join(err, nem.enableFault(nem.cluster.nodes[i], "slow-to", n.currentAddr(n.raft)+" "+nem.randomDuration(100, 900).String()))
	}
	nem.hold(ctx)
	for _, i := range nem.otherIndexes(n) {
		err = errors.Join(err, nem.disableFault(nem.cluster.nodes[i], "slow-to"))
	}
	return err
}

// maxClockError limits how far a simulated wrong clock is ahead or behind.
const maxClockError = 20 * time.Second

// setClock shifts n's clock by a random offset for a while.
func (nem *nemesis) setClock(ctx context.Context, n *node) error {
	if err := nem.enableFault(n, "clock", nem.randomDuration(-int(maxClockError.Milliseconds()), int(maxClockError.Milliseconds())).String()); err != nil {
		return err
	}
	nem.hold(ctx)
	return nem.disableFault(n, "clock")
}

// tearLog kills n, corrupts its Raft log and restarts it. The node must either recover or ask to be replaced.
func (nem *nemesis) tearLog(ctx context.Context, n *node) error {
	return nem.restartCorrupt(ctx, n, func() error { return nem.corruptFile(n.sandbox.path(filepath.Join(n.dataDir(), "raft.db"))) })
}

// restartCorrupt kills n, calls corrupt and restarts n. If n starts successfully, it runs for a while. In
// either case, n is then replaced.
func (nem *nemesis) restartCorrupt(ctx context.Context, n *node, corrupt func() error) error {
	// Corrupt a node only while all nodes are healthy, so that a majority never loses its data.
	if retryUntil(ctx, func() error { return nem.cluster.checkHealthy(ctx) }) != nil {
		return nil
	}
	if err := n.kill(); err != nil {
		return err
	}
	n.wasCorrupt.Store(true)
	if err := corrupt(); err != nil {
		return err
	}
	if err := nem.cluster.start(n); err != nil {
		return err
	}
	n.expectExit()
	if err := nem.awaitReadyOrExit(n); err != nil {
		return err
	}
	if !n.hasExited() {
		nem.hold(ctx)
	}
	return nem.replaceCorrupt(n)
}

// pageSize is the page size of the file that holds the Raft log.
const pageSize = 4096

// corruptFile truncates the used part of a file, or overwrites its end or one used page
// with random bytes.
func (nem *nemesis) corruptFile(name string) error {
	content, err := os.ReadFile(name)
	if err != nil {
		return err
	}
	end := len(content)
	// The file is preallocated, so its used part ends before the trailing zeros.
	for end > 0 && content[end-1] == 0 {
		end--
	}
	size := min(end, 1+nem.rand.IntN(8*pageSize))
	from := end - size
	switch nem.rand.IntN(3) {
	case 0:
		return os.Truncate(name, int64(from))
	case 1:
		from = nem.rand.IntN(end/pageSize) * pageSize
		size = pageSize
	}
	for i := range size {
		content[from+i] = byte(nem.rand.Uint32())
	}
	return os.WriteFile(name, content, 0o600)
}
