package cluster

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"time"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/internal/system"
	"github.com/pemba-authz/pemba/store"
)

// Config configures a node. Zero fields are replaced by the default, which is
// the last part of a field's comment.
type Config struct {
	NodeID  string // unique in the cluster; never changes for a data directory; "n1"
	DataDir string // contains raft.db, snapshots and the node's identity; created if missing, locked while open
	Version string // of the program; informational

	// These are reported to other members; 0 = not reported.
	MaxDepth      int // the node's depth limit for checks
	RoleCatalogue int // number of the program's built-in role catalogue

	RaftAddr      string   // host:port of the node port; "" = none, for a cluster with a single member
	AdvertiseAddr string   // host:port at which other members reach this node; RaftAddr
	InsecureNodes bool     // allows plaintext on non-loopback addresses
	NodeTLS       *NodeTLS // nil = plaintext

	ClientAddr      string   // host:port at which clients reach this node, informational; "" = not reported
	Join            []string // client addresses of nodes that may know the cluster
	BootstrapExpect int      // number of fresh nodes that create a cluster together, once all of Join answer; 0 = join a cluster, or create one alone
	Nonvoter        bool     // serves reads, but does not vote

	// CheckBootstrap returns why this node must not take part in creating an empty
	// cluster now. It is called before each attempt. nil = it always may.
	CheckBootstrap func(context.Context) error
	// Restores makes a fresh node return ErrRestoreDue where it could create a
	// cluster: at once without Join, otherwise when all of Join, and at least
	// BootstrapExpect nodes, answer that they belong to none.
	Restores bool

	DeadVoterAfter    time.Duration // voters that have been silent for so long are removed; 0 = never
	DeadNonvoterAfter time.Duration // the same for nonvoters; 72 h, negative = never

	Peers     Peers     // connects to other members; nil = no other members, and nothing is forwarded
	Discovery Discovery // finds nodes at the addresses in Join

	HeartbeatTimeout time.Duration // a follower starts an election after so long without contact, or sooner; see monitorLeader; 1 s
	ElectionTimeout  time.Duration // an election without a winner is repeated after so long; 1 s
	LeaseTimeout     time.Duration // a leader steps down after so long without a quorum; 500 ms

	MaxQueued     int           // commands waiting to be proposed; more fail with ErrOverloaded; 8,192
	MinFreeDisk   int64         // bytes; with less free disk space, writes fail with ErrDiskFull; 64 MiB, -1 = no minimum
	MemoryLimit   int64         // bytes that the process may use; see ErrStoreFull; 0 = no limit
	WriteDeadline time.Duration // a log write that takes longer fails the node, see Failed; 30 s

	SnapshotBytes   int64  // size of the log in bytes after which a snapshot is taken; 64 MiB
	SnapshotEntries uint64 // number of log entries after which a snapshot is taken; 65,536
	TrailingBytes   int64  // log bytes kept behind a snapshot for slow followers, at least 64 entries; 16 MiB

	AuditDir  string        // contains the audit trail; "audit" in DataDir, none without DataDir
	AuditKeep time.Duration // how long its records are kept; 90 days
	AuditSize int64         // its maximum size in bytes; 4 GiB

	HistoryRetention time.Duration // history retention: how far back views are readable; 1 h, negative = for ever

	Now    func() int64 // wall clock in Unix nanoseconds; time.Now
	Mono   func() int64 // monotonic clock in nanoseconds, to check Now; Go's, or none if Now is set
	Logger *slog.Logger // slog.Default()

	// OnSync is called with the duration of each synced write of log entries, the
	// term or the vote. It must not block. nil = none.
	OnSync func(time.Duration)

	// For tests and the fault harness:

	Disk       *Disk                                        // replaces the files of DataDir
	Transport  raft.Transport                               // replaces the network transport
	Probe      func(ctx context.Context, addr string) error // replaces connecting to a node port; none with Transport
	WrapLog    func(raft.LogStore) raft.LogStore            // wraps the Raft log
	FreeDisk   func() (free, size int64, err error)         // replaces statfs of DataDir
	MemoryUsed func(collect bool) int64                     // replaces the sizes of the live heap and of the state; collect = after a garbage collection
	stateSize  func(*store.Store) int64
	Store      store.Options // must be the same on all members

	// level and requiredLevel replace store.FeatureLevel and the function requiredLevel, so that
	// tests can simulate a later version with a feature of its own.
	level         int
	requiredLevel func(*store.Command) int

	CommitTimeout time.Duration // interval of messages without entries; see pipeline; 50 ms
}

// Disk replaces the files of the data directory, for example by Raft's
// in-memory stores. The caller closes it.
type Disk struct {
	Log       raft.LogStore
	Stable    raft.StableStore
	Snapshots raft.SnapshotStore
	Identity  IdentityStore // nil = a new identity for each Node
}

const (
	maxAppendEntries = 256              // entries in one message to a follower
	closeTimeout     = 5 * time.Second  // how long Close waits for pending work
	snapshotTimeout  = 30 * time.Second // how long Close waits while a snapshot is being written
	waitWarnInterval = 5 * time.Second  // between warnings while a starting node waits for a leader
	retainSnapshots  = 2                // the older one is for manual recovery; the node never uses it
	raftPoolSize     = 3                // connections kept to each member
	raftRPCTimeout   = 10 * time.Second
	minTrailingLogs  = 64 // entries; with fewer, even followers that keep up would need snapshots
)

// DefaultHistoryRetention is the default of Config.HistoryRetention.
const DefaultHistoryRetention = time.Hour

// MaxFounders is the largest Config.BootstrapExpect.
const MaxFounders = 9

func setDefault[T comparable](v *T, byDefault T) {
	var zero T
	if *v == zero {
		*v = byDefault
	}
}

// withDefaults returns c with defaults for zero fields, or an error if c is
// invalid.
func (c Config) withDefaults() (Config, error) {
	setDefault(&c.NodeID, "n1")
	setDefault(&c.HeartbeatTimeout, time.Second)
	setDefault(&c.ElectionTimeout, c.HeartbeatTimeout)
	setDefault(&c.LeaseTimeout, c.HeartbeatTimeout/2)
	setDefault(&c.MaxQueued, 8192)
	setDefault(&c.MinFreeDisk, 64<<20)
	setDefault(&c.WriteDeadline, 30*time.Second)
	setDefault(&c.SnapshotBytes, 64<<20)
	setDefault(&c.SnapshotEntries, 65_536)
	setDefault(&c.TrailingBytes, 16<<20)
	setDefault(&c.HistoryRetention, DefaultHistoryRetention)
	setDefault(&c.DeadNonvoterAfter, 72*time.Hour)
	setDefault(&c.level, store.FeatureLevel)
	c.Store.FeatureLevel = c.level
	if c.requiredLevel == nil {
		c.requiredLevel = requiredLevel
	}
	setDefault(&c.CommitTimeout, 50*time.Millisecond)
	if c.Probe == nil && c.Transport == nil {
		c.Probe = probeTCP
	}
	if used := c.MemoryUsed; used == nil {
		c.MemoryUsed, c.stateSize = heapUse, (*store.Store).Size
	} else if c.stateSize == nil {
		c.stateSize = func(*store.Store) int64 { return used(false) }
	}
	if c.Now == nil {
		c.Now = func() int64 { return time.Now().UnixNano() }
		if c.Mono == nil {
			start := time.Now()
			c.Mono = func() int64 { return int64(time.Since(start)) }
		}
	}
	if c.Logger == nil {
		c.Logger = slog.Default()
	}
	return c, c.validate()
}

func (c *Config) validate() error {
	switch {
	case c.DataDir == "" && c.Disk == nil:
		return fmt.Errorf("config: the data directory is missing")
	case c.LeaseTimeout > c.HeartbeatTimeout:
		return fmt.Errorf("config: lease timeout %v is longer than the heartbeat timeout %v", c.LeaseTimeout, c.HeartbeatTimeout)
	case c.RaftAddr != "" && c.Transport == nil && c.NodeTLS == nil && !c.InsecureNodes && !isLoopback(c.RaftAddr):
		return fmt.Errorf("config: TLS is required because raft address %q is not on loopback; set certificates, or allow plaintext explicitly", c.RaftAddr)
	}
	return c.validateMembers()
}

// validateMembers checks the fields that concern other members.
func (c *Config) validateMembers() error {
	alone := c.RaftAddr == "" && c.Transport == nil || c.Peers == nil
	switch {
	case c.BootstrapExpect < 0 || c.BootstrapExpect > MaxFounders:
		return fmt.Errorf("config: cannot bootstrap a cluster of %d nodes; use 1 to %d", c.BootstrapExpect, MaxFounders)
	case alone && (len(c.Join) > 0 || c.BootstrapExpect > 1):
		return fmt.Errorf("config: a node needs a raft address to join or bootstrap a cluster")
	case len(c.Join) > 0 && c.Discovery == nil:
		return fmt.Errorf("config: no way to ask the addresses to join")
	case c.BootstrapExpect > 1 && len(c.Join) == 0:
		return fmt.Errorf("config: to bootstrap a cluster of %d nodes, set the addresses to join", c.BootstrapExpect)
	case c.BootstrapExpect > 0 && len(c.Join) > 2*c.BootstrapExpect-1:
		return fmt.Errorf("config: %d addresses to join for a cluster of %d nodes; the limit is %d, otherwise two clusters could be bootstrapped",
			len(c.Join), c.BootstrapExpect, 2*c.BootstrapExpect-1)
	case c.BootstrapExpect > 0 && c.Nonvoter:
		return fmt.Errorf("config: a nonvoter cannot bootstrap a cluster")
	case c.RaftAddr != "" && c.AdvertiseAddr == "" && isUnspecified(c.RaftAddr):
		return fmt.Errorf("config: other nodes cannot reach %q; set the advertised address", c.RaftAddr)
	}
	return nil
}

// isUnspecified reports whether addr means all addresses of the machine.
func isUnspecified(addr string) bool {
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		return false
	}
	ip := net.ParseIP(host)
	return host == "" || ip != nil && ip.IsUnspecified()
}

func isLoopback(addr string) bool {
	host, _, err := net.SplitHostPort(addr)
	return err == nil && system.IsLoopback(host)
}

func (c *Config) raftConfig() *raft.Config {
	r := raft.DefaultConfig()
	r.LocalID = raft.ServerID(c.NodeID)
	r.HeartbeatTimeout = c.HeartbeatTimeout
	r.ElectionTimeout = c.ElectionTimeout
	r.LeaderLeaseTimeout = c.LeaseTimeout
	r.CommitTimeout = c.CommitTimeout
	r.MaxAppendEntries = maxAppendEntries
	r.BatchApplyCh = true
	r.ShutdownOnRemove = false // a removed member notices by itself and ends
	r.SnapshotThreshold = c.SnapshotEntries
	r.TrailingLogs = minTrailingLogs
	r.NoLegacyTelemetry = true
	r.Logger = newRaftLogger(c.Logger)
	return r
}
