//go:build faults

package faulty

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"
)

// On reports whether faults are compiled in.
const On = true

// Each variable reports whether PEMBA_FAULT has activated a bug.
var (
	// StaleRead makes a node use its own commit index as the read index, without confirming that it
	// is still the leader. With a database, its rounds do not wait for their commit.
	StaleRead = bug("stale-read")
	// MinorityRead lets one voter less than a majority confirm a leader for a read.
	MinorityRead = bug("minority-read")
	// EarlyAck makes the log report entries as durable before it has written them. With a database,
	// an append does not wait for its commit.
	EarlyAck = bug("early-ack")
	// NoSync makes the log report entries as durable after writing them, without a sync.
	NoSync = bug("no-sync")
	// CacheForEver makes cached answers valid at every revision and time.
	CacheForEver = bug("cache-for-ever")
	// SnapshotDrops makes snapshots omit the newest tuple.
	SnapshotDrops = bug("snapshot-drops")
	// HeartbeatFastPath lets heartbeats bypass Raft's main loop (hashicorp/raft #695).
	HeartbeatFastPath = bug("heartbeat-fast-path")
	// KeepSlowLeader makes a leader keep leading although its disk is slow or hangs.
	KeepSlowLeader = bug("keep-slow-leader")
	// LocalHorizon makes each node decide by its own clock how much history it keeps.
	LocalHorizon = bug("local-horizon")
	// TimeStaysAhead keeps the leader from taking back a jump of the time.
	TimeStaysAhead = bug("time-stays-ahead")
	// ReadsUseWallClock makes a node evaluate expiries by its own clock instead of the cluster's time.
	ReadsUseWallClock = bug("reads-use-wall-clock")
	// NoWait makes a node answer a request without waiting for the revision that it needs.
	NoWait = bug("no-wait")
	// StaleAny makes a node ignore how long it has had no contact with a leader.
	StaleAny = bug("stale-any")
	// IgnoresDivergence makes a node continue although its hash or its indexes are wrong.
	IgnoresDivergence = bug("ignores-divergence")
	// SearchDenies makes the shortcut for unions deny one check in 10,000.
	SearchDenies = bug("search-denies")
	// TrustFiles makes a node send and store log entries without verifying them.
	TrustFiles = bug("trust-files")
	// TrustAnyNode makes the node service answer any node, and believe any node's answers.
	TrustAnyNode = bug("trust-any-node")
	// ReplicaLoses makes replicas miss one change in 10,000.
	ReplicaLoses = bug("replica-loses")
	// SyncNoFence makes the follower of a database write without a registration.
	SyncNoFence = bug("sync-no-fence")
	// SyncSplitWrites makes the follower of a database make one write for each relation.
	SyncSplitWrites = bug("sync-split-writes")
	// RevisionsOnly makes a node compare only the revisions of its entries with those in the database, not their IDs.
	RevisionsOnly = bug("revisions-only")
	// IgnoresWarning makes a node take a commit for confirmed although its wait for the standby was cancelled.
	IgnoresWarning = bug("ignores-warning")
)

func bug(name string) bool {
	return slices.Contains(strings.Split(os.Getenv("PEMBA_FAULT"), ","), name)
}

// Control returns the content of a file in PEMBA_FAULT_DIR, and whether it exists.
func Control(name string) (string, bool) {
	dir := os.Getenv("PEMBA_FAULT_DIR")
	if dir == "" {
		return "", false
	}
	text, err := os.ReadFile(filepath.Join(dir, name))
	return strings.TrimSpace(string(text)), err == nil
}

// Setting returns the environment variable PEMBA_FAULT_ followed by name. The harness uses it for
// settings that have no flag, such as SNAPSHOT_BYTES.
func Setting(name string) string { return os.Getenv("PEMBA_FAULT_" + name) }

// clockPollInterval is how often Clock reads its control file, in nanoseconds.
const clockPollInterval = int64(10 * time.Millisecond)

// Clock returns a clock that adds the duration in the control file "clock" to the result of now.
// Times are in nanoseconds. The clock is safe for concurrent use if now is.
func Clock(now func() int64) func() int64 {
	var seen, offset atomic.Int64
	return func() int64 {
		t := now()
		if last := seen.Load(); (t < last || t-last > clockPollInterval) && seen.CompareAndSwap(last, t) {
			text, _ := Control("clock")
			d, _ := time.ParseDuration(text) // 0 if there is no valid duration
			offset.Store(int64(d))
		}
		return t + offset.Load()
	}
}

// DelayDisk delays a synced write for the duration in the control file "slow", and for as long as the
// control file "hang" exists.
func DelayDisk() {
	if text, slow := Control("slow"); slow {
		if d, err := time.ParseDuration(text); err == nil {
			time.Sleep(d)
		}
	}
	for {
		if _, hangs := Control("hang"); !hangs {
			return
		}
		time.Sleep(10 * time.Millisecond)
	}
}
