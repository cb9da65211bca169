package cluster

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/pemba-authz/pemba/commitlog"
)

const (
	// Shutdown skips the snapshot if the log is smaller than minFinalLogBytes. Such a log is replayed in a
	// few hundredths of a second.
	minFinalLogBytes = 1 << 20
	// Shutdown skips the snapshot if the state is more than maxFinalStateRatio times larger than the log.
	// Writing the snapshot would take much longer than replaying the log.
	maxFinalStateRatio = 100
	// snapshotBytesPerSecond is an optimistic estimate of the speed at which a snapshot is written.
	snapshotBytesPerSecond = 512 << 20
)

// Close stops the node: it finishes pending proposals, transfers leadership if
// another voter can take over, and closes the files. A snapshot that is being
// written is abandoned. If the disk hangs, Close gives up after 5 seconds, or
// 30 while a snapshot is being written. It may be called more than once.
func (n *Node) Close() error {
	n.closeOnce.Do(func() { n.closeErr = n.close() })
	return n.closeErr
}

func (n *Node) close() error {
	n.leadership.handOver()
	n.stop()

	// Raft never completes requests that are pending when it shuts down, so all goroutines that wait for Raft
	// must finish first.
	isIdle := n.withCloseTimeout(n.loops.Wait)
	if n.hasPeers() {
		if err := n.cfg.Peers.Close(); err != nil {
			n.log.Warn("failed to stop serving other members", "err", err)
		}
	}

	isDown := isIdle && n.withCloseTimeout(func() { _ = n.raft.Shutdown().Error() })
	n.end(ErrClosed)
	if !isDown {
		return fmt.Errorf("close node: %w", errors.Join(errors.New("the disk or the cluster did not respond before the timeout"), n.Err()))
	}

	if err := n.disk.Close(); err != nil {
		return fmt.Errorf("close node: %w", err)
	}
	return nil
}

// withCloseTimeout runs f and reports whether it returned in time. It allows more time if a snapshot is being
// written to a healthy disk, because syncing the snapshot can be slow.
func (n *Node) withCloseTimeout(f func()) bool {
	d := closeTimeout
	if n.disk.Snapshots.IsWriting() && n.Err() == nil {
		d = snapshotTimeout
	}
	return runWithTimeout(d, f)
}

// runWithTimeout runs f in a goroutine and reports whether it returned within d. After a timeout, f keeps
// running.
func runWithTimeout(d time.Duration, f func()) bool {
	done := make(chan struct{})
	go func() {
		f()
		close(done)
	}()
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-done:
		return true
	case <-timer.C:
		return false
	}
}

// Shutdown works like Close, but first transfers leadership and takes a snapshot, so that the next start need
// not replay the log. It skips the snapshot if the log is short, the node is unhealthy or too little time
// remains, and abandons the snapshot at the deadline. No data is lost without the snapshot.
func (n *Node) Shutdown(deadline time.Time) error {
	n.closeOnce.Do(func() {
		if n.isFinalSnapshotDue(deadline) {
			n.leadership.handOver()
			n.takeFinalSnapshot(deadline)
		}
		n.closeErr = n.close()
	})
	return n.closeErr
}

// handOver transfers leadership if this node leads and another voter can take over.
func (ld *leadership) handOver() {
	if ld.IsLeader() && len(ld.voters()) > 1 {
		if err := ld.transferLeadership(""); err != nil {
			ld.log.Warn("failed to transfer leadership", "err", err)
		}
	}
}

// isFinalSnapshotDue reports whether a snapshot is safe and worthwhile now, and can be expected to finish
// before the deadline.
func (n *Node) isFinalSnapshotDue(deadline time.Time) bool {
	// A snapshot replaces the log with the state in memory, which may be corrupt on an unhealthy node.
	isSerious := func(a commitlog.Alarm) bool { return a.Cause.Kind().BlocksRestarts }
	isHealthy := n.Err() == nil && n.Ready() && !slices.ContainsFunc(n.alarms.Active(), isSerious) && !n.leadership.isRestricted()
	logBytes := n.disk.Log.BytesSinceSnapshot()
	if !isHealthy || logBytes < minFinalLogBytes {
		return false
	}
	stateBytes := n.cfg.stateSize(n.store)
	return stateBytes <= maxFinalStateRatio*logBytes && float64(stateBytes) < snapshotBytesPerSecond*time.Until(deadline).Seconds()
}

// takeFinalSnapshot takes a snapshot, and waits until it is complete or the deadline has passed. An
// unfinished snapshot is abandoned when the node closes.
func (n *Node) takeFinalSnapshot(deadline time.Time) {
	if !n.isFinalSnapshotDue(deadline) {
		return // the transfer has used up the time
	}
	n.log.Info("taking a snapshot to shorten the next start", "log_bytes", n.disk.Log.BytesSinceSnapshot())
	done := make(chan error, 1)
	n.loops.Go(func() { done <- n.Snapshot() })
	timer := time.NewTimer(time.Until(deadline))
	defer timer.Stop()
	select {
	case err := <-done:
		if err != nil {
			n.log.Warn("failed to take a snapshot, so the next start replays the log", "err", err)
		}
	case <-timer.C:
		n.log.Warn("the snapshot did not finish within the shutdown timeout, so the next start replays the log")
	case <-n.failed:
	}
}
