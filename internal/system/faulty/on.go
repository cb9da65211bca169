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

// The bugs.
var (
	// StaleRead: a read index is the node's own commit index, without confirming
	// that it is still the leader.
	StaleRead = bug("stale-read")
	// MinorityRead: one voter less than a majority confirms a leader for a read.
	MinorityRead = bug("minority-read")
	// EarlyAck: the log reports entries as durable before it has written them.
	EarlyAck = bug("early-ack")
	// NoSync: the log reports entries as durable after writing them, without a sync.
	NoSync = bug("no-sync")
	// CacheForEver: cached answers are used at every revision and time.
	CacheForEver = bug("cache-for-ever")
	// SnapshotDrops: snapshots omit the newest tuple.
	SnapshotDrops = bug("snapshot-drops")
	// HeartbeatFastPath: heartbeats bypass Raft's main loop (hashicorp/raft #695).
	HeartbeatFastPath = bug("heartbeat-fast-path")
	// LocalHorizon: each node advances its horizon by its own clock.
	LocalHorizon = bug("local-horizon")
	// NoWait: a node evaluates tokens and questions without waiting for their
	// revision.
	NoWait = bug("no-wait")
	// StaleAny: a node ignores how long it has had no contact with a leader.
	StaleAny = bug("stale-any")
	// SearchDenies: the shortcut for unions denies one question in 10,000.
	SearchDenies = bug("search-denies")
	// ReplicaLoses: replicas lack one change in 10,000.
	ReplicaLoses = bug("replica-loses")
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

// Setting returns a setting without a flag, such as PEMBA_FAULT_SNAPSHOT_BYTES.
func Setting(name string) string { return os.Getenv("PEMBA_FAULT_" + name) }

// lookAgain is the interval for reading the control file of the clock, in
// nanoseconds.
const lookAgain = int64(10 * time.Millisecond)

// Clock returns now plus the duration in the control file "clock". It is safe for
// concurrent use if now is.
func Clock(now func() int64) func() int64 {
	var seen, offset atomic.Int64
	return func() int64 {
		t := now()
		if last := seen.Load(); (t < last || t-last > lookAgain) && seen.CompareAndSwap(last, t) {
			text, _ := Control("clock")
			d, _ := time.ParseDuration(text) // 0 if there is no valid duration
			offset.Store(int64(d))
		}
		return t + offset.Load()
	}
}
