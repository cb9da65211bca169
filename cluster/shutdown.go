package cluster

import (
	"time"
)

const (
	// minFinalLogBytes is the size of the log from which a snapshot at a shutdown is worthwhile. A
	// shorter log is replayed in a few hundredths of a second.
	minFinalLogBytes = 1 << 20
	// maxFinalStateRatio is how many times larger than the log the state may be. Beyond that, the
	// snapshot would delay the shutdown by far more than it shortens the next start.
	maxFinalStateRatio = 100
	// snapshotBytesPerSecond is an optimistic estimate of how much of the state a snapshot writes in a second.
	snapshotBytesPerSecond = 512 << 20
)

// Shutdown works like Close, but first hands over leadership and takes a snapshot, so that the next
// start need not replay the log. It leaves the snapshot out if the log is short, the node is unhealthy
// or the time is too short, and abandons it at the deadline. No data depends on the snapshot.
func (n *Node) Shutdown(deadline time.Time) error {
	n.closeOnce.Do(func() {
		if n.isFinalSnapshotDue(deadline) {
			n.handOver()
			n.takeFinalSnapshot(deadline)
		}
		n.closeErr = n.close()
	})
	return n.closeErr
}

// handOver transfers leadership if this node leads and another voter can take over.
func (n *Node) handOver() {
	if n.IsLeader() && len(n.voters()) > 1 {
		if err := n.transferLeadership(""); err != nil {
			n.log.Warn("transfer leadership", "err", err)
		}
	}
}

// isFinalSnapshotDue reports whether a snapshot is safe and worthwhile now, and may end before the deadline.
func (n *Node) isFinalSnapshotDue(deadline time.Time) bool {
	// A snapshot replaces the log by the content of the memory, which an unhealthy node must not trust.
	isHealthy := n.Err() == nil && n.Ready() && len(n.alarms.Active()) == 0 && n.eligibility.strictest() == unrestricted
	logBytes := n.logs.bytesSinceSnapshot()
	if !isHealthy || logBytes < minFinalLogBytes {
		return false
	}
	stateBytes := n.cfg.stateSize(n.store)
	return stateBytes <= maxFinalStateRatio*logBytes && float64(stateBytes) < snapshotBytesPerSecond*time.Until(deadline).Seconds()
}

// takeFinalSnapshot takes a snapshot and waits for it until the deadline. After that, close abandons it.
func (n *Node) takeFinalSnapshot(deadline time.Time) {
	if !n.isFinalSnapshotDue(deadline) {
		return // the transfer has used up the time
	}
	n.log.Info("taking a snapshot to shorten the next start", "log_bytes", n.logs.bytesSinceSnapshot())
	done := make(chan error, 1)
	n.loops.Go(func() { done <- n.Snapshot() })
	timer := time.NewTimer(time.Until(deadline))
	defer timer.Stop()
	select {
	case err := <-done:
		if err != nil {
			n.log.Warn("the snapshot has failed, so the next start replays the log", "err", err)
		}
	case <-timer.C:
		n.log.Warn("the snapshot did not fit into the shutdown timeout, so the next start replays the log")
	case <-n.failed:
	}
}
