package member

import (
	"encoding/hex"
	"time"

	"github.com/pemba-authz/pemba/internal/clock"
)

// Status is this node's view of itself and its cluster. The fields are read one
// after the other, so they may belong to slightly different moments.
type Status struct {
	NodeID      string
	State       string // Leader, Follower, Candidate or Shutdown
	Ready       bool
	Leader      string // the leader's node ID, or "" if it is unknown
	Term        uint64
	ClusterID   string
	Incarnation uint64

	// CommitIndex is the highest log index that this node knows to be committed.
	CommitIndex uint64
	// Applied is the newest revision of the node's store.
	Applied      uint64
	LastLogIndex uint64
	// Horizon is the oldest readable revision.
	Horizon uint64
	// SnapshotIndex is the last log index that the newest snapshot covers, or 0 if there is none.
	SnapshotIndex uint64
	// LogBytes is how much the log has grown since that snapshot.
	LogBytes int64
	// DiskFree is the free disk space in bytes, or -1 if it is unknown.
	DiskFree int64
	Memory   MemoryUse
	// AuditGaps is the number of places in the audit trail where changes are missing.
	AuditGaps int

	// Level is the cluster's feature level.
	Level int
	// LevelHeld says that the level does not rise until an operator releases it.
	LevelHeld bool

	// Alarms lists what is wrong with this node.
	Alarms []Alarm
	// AlarmsRaised says how often each alarm has become active since the node started.
	AlarmsRaised map[AlarmCause]uint64

	Members []Member
}

// These are the states of a node that uses a database instead of Raft.
const (
	// StateConnected means that the database has recently confirmed a commit of the node.
	StateConnected    = "Connected"
	StateDisconnected = "Disconnected"
)

// Member is a member in Raft's configuration.
type Member struct {
	ID, Addr string
	Voter    bool
}

// MemoryUse is how much memory a node uses, in bytes.
type MemoryUse struct {
	Used int64
	// Limit is 0 if the node has no limit or has not reported one.
	Limit int64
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
	Addr       string // address of the node port
	ClientAddr string
	// Voter says whether the member is a voter in the configuration of the node that was asked.
	Voter bool

	// Problem says why the member's status could not be fetched. The fields below come from the
	// member itself, so they are valid only if Problem is empty.
	Problem      string
	State        string // Leader, Follower, Candidate or Shutdown
	Version      string
	Level        int // highest feature level that the member supports
	Ready        bool
	Term         uint64
	Applied      uint64 // newest revision of the member's store
	CommitIndex  uint64
	LastLogIndex uint64
	// LastContact is how long ago the member was last known to be up to date.
	LastContact time.Duration
	// Clock is what the member's clock showed. It is zero if it was not reported.
	Clock clock.Reading
	// DiskFull says that the member has too little free disk space to accept writes as a leader.
	DiskFull bool
	// MaxDepth is the member's depth limit for checks, or 0 if it was not reported.
	MaxDepth int
	// RoleCatalogue is the version of the member's built-in role catalogue, or 0 if it was not reported.
	RoleCatalogue int
	Keys          KeySet
	Memory        MemoryUse
	// Lag is the number of revisions that the member is behind the most up-to-date one that answered.
	Lag uint64

	// Alarms lists what is wrong with the member, according to the member itself.
	Alarms []Alarm

	// Hash is the hash of the member's state. It is nil if it was not requested or is unknown.
	Hash *StateHash
	// HashProblem says why a member that answers has no hash, although one was requested.
	HashProblem string
}

// A KeySet identifies the keys that a node accepts, together with their rights.
type KeySet struct {
	// Digest is equal on nodes that accept the same keys. It is empty if it was not reported.
	Digest string
	// Age is how long the node has accepted these keys since it started.
	Age time.Duration
}

// A KeySource returns the current KeySet of a node. It must be safe for concurrent use.
type KeySource func() KeySet

// Current calls s. It returns the zero KeySet if s is nil.
func (s KeySource) Current() KeySet {
	if s == nil {
		return KeySet{}
	}
	return s()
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
	Addr   string // address of the node port

	Stage Stage
	// ClusterID names the cluster that the node belongs to, is joining or is bootstrapping.
	ClusterID string
	// Proposer is the ID of the node whose bootstrap plan this node has promised, or "" if there is none.
	Proposer string
	// Expect is the number of nodes that this node expects for a bootstrap.
	Expect int
	// Level is the highest feature level that the node supports.
	Level int
	// Leader is the address of the leader's node port, or "" if it is unknown.
	Leader string

	// Generation increases each time that the cluster is recovered from a lost quorum.
	Generation uint64
	// Starting says that the node has not yet checked with the other members whether it may vote.
	Starting bool
	// Process identifies the node's process. It changes with each start.
	Process string

	// Protocol is the version of the messages that the node exchanges with other nodes. It is set
	// only in the description that a node gives of itself, because other versions are refused.
	Protocol int
}

// Stage is the progress of a node on its way into a cluster. It determines
// which Raft messages the node accepts.
type Stage string

// The stages of a node on its way into a cluster.
const (
	// Fresh nodes belong to no cluster. They accept no Raft messages, because
	// their disk may have replaced one that has voted under the same address.
	Fresh Stage = "fresh"
	// Promised nodes take part in a bootstrap and accept messages only from the
	// other founders.
	Promised Stage = "promised"
	// Joining nodes have been accepted by a cluster but have not caught up.
	// They do not vote, because they may replace a disk that had acknowledged entries that they still
	// lack. Their vote could elect a leader without those entries.
	Joining Stage = "joining"
	// InCluster nodes have caught up with their cluster at least once.
	InCluster Stage = "member"
)
