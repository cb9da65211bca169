package member

import (
	"encoding/hex"
	"time"
)

// Status is this node's view of itself and its cluster. The fields are read one
// after the other, so they may belong to slightly different moments.
type Status struct {
	NodeID      string
	State       string // Leader, Follower, Candidate or Shutdown
	Ready       bool
	Leader      string // node ID, "" = unknown
	Term        uint64
	ClusterID   string
	Incarnation uint64

	CommitIndex   uint64 // as far as the node knows
	Applied       uint64 // revision of the store
	LastLogIndex  uint64
	Horizon       uint64 // oldest readable revision
	SnapshotIndex uint64 // last log index in the newest snapshot, 0 = none
	LogBytes      int64  // size of the log since that snapshot
	DiskFree      int64  // bytes, -1 = unknown
	Memory        MemoryUse
	AuditGaps     int // places in the audit trail where changes are missing

	Level     int  // the cluster's feature level
	LevelHeld bool // it does not rise until an operator releases it

	// ClockOff is how far the node's clock is ahead of the cluster's time,
	// negative if it is behind. It is 0 while the difference is tolerable.
	ClockOff time.Duration

	Members []Member
}

// Member is a member in Raft's configuration.
type Member struct {
	ID, Addr string
	Voter    bool
}

// MemoryUse is how much memory a node uses, in bytes.
type MemoryUse struct {
	Used  int64
	Limit int64 // 0 = none, or not reported
}

// Share returns Used/Limit, 0 without a limit.
func (u MemoryUse) Share() float64 {
	if u.Limit <= 0 {
		return 0
	}
	return float64(u.Used) / float64(u.Limit)
}

// NodeStatus describes a member to other members and operators.
type NodeStatus struct {
	ID         string
	Addr       string // of the node port
	ClientAddr string
	Voter      bool // according to the node that was asked

	// Reported by the member itself; not set if Problem says why it could not
	// be asked.
	Problem       string
	State         string // as in Status
	Version       string
	Level         int // feature level
	Ready         bool
	Term          uint64
	Applied       uint64 // revision of its store
	CommitIndex   uint64
	LastLogIndex  uint64
	LastContact   time.Duration
	Clock         int64 // the member's wall clock in Unix nanoseconds; 0 = not reported
	DiskFull      bool  // it has too little free disk space to lead
	MaxDepth      int   // depth limit for checks; 0 = not reported
	RoleCatalogue int   // number of its built-in role catalogue; 0 = not reported
	Memory        MemoryUse
	Lag           uint64 // number of revisions behind the most up-to-date member that answered

	Hash *StateHash // nil = not requested, or unknown
}

// StateHash is the hash of a store's state at a revision; see store.Hash.
type StateHash struct {
	Revision uint64
	Sum      [32]byte
}

// String returns the hash in hexadecimal.
func (h StateHash) String() string { return hex.EncodeToString(h.Sum[:]) }

// NodeInfo is how a node describes itself to anyone who asks.
type NodeInfo struct {
	NodeID string
	DiskID string
	Addr   string // of its node port

	Stage     Stage
	ClusterID string // the cluster that it belongs to, joins or creates
	Proposer  string // ID of the node that proposed the bootstrap plan, "" = it has none
	Expect    int    // its BootstrapExpect
	Level     int    // feature level
	Leader    string // node port of the leader, "" = unknown

	Generation uint64 // of the cluster; increases with each recovery
	Starting   bool   // it has not checked yet whether it may vote
	Process    string // changes with each start

	// Protocol is the version of the messages that the node exchanges with other nodes. It is set
	// only in the description that a node gives of itself, because other versions are refused.
	Protocol int
}

// Stage is the progress of a node on its way into a cluster. It determines
// which Raft messages the node accepts. Package cluster has the values.
type Stage string
