package disk

import (
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"sync"

	"github.com/google/uuid"

	"github.com/pemba-authz/pemba/cluster/member"
	"github.com/pemba-authz/pemba/store"
)

// Identity is the content of node.json: the node's persistent state, apart from its log and its vote.
//
// DiskID is also stored in raft.db, so that files from different nodes cannot be mixed up. ClusterID is set
// once the node has caught up with its cluster. From then on, missing data is an error.
//
// When adding a field, omit it from the JSON until Format has been raised. An older version would not know
// the field, and would compute a different checksum.
type Identity struct {
	Format    int    `json:"format"`
	NodeID    string `json:"node_id"`
	DiskID    string `json:"disk_id"`
	ClusterID string `json:"cluster_id,omitempty"`

	// Joining is the ID of the cluster that has accepted this node. It is cleared when ClusterID is set.
	Joining string `json:"joining,omitempty"`
	// Plan is the bootstrap that this node has promised to take part in.
	Plan *BootstrapPlan `json:"promise,omitempty"`
	// Bootstrapped is true once the cluster in Plan exists and has a record of this disk. From then on, the
	// node accepts Raft messages from any member, and not only from the initial members.
	Bootstrapped bool `json:"fulfilled,omitempty"`
	// RecoveryEpoch identifies the most recent recovery from a lost quorum, or is 0 if this node knows of
	// none. Members with different recovery epochs do not exchange Raft messages.
	//
	// An epoch is normally the time of the recovery in Unix nanoseconds. It always exceeds the previous epoch
	// by at least a random amount. Epochs therefore increase, and nodes that were recovered separately get
	// different epochs.
	RecoveryEpoch uint64 `json:"generation,omitempty"`
	// Recovery describes the work that remains after an offline recovery, or is nil if there is none.
	Recovery *Recovery `json:"recovery,omitempty"`
	// Unusable, if not empty, explains why the data is known to be wrong even though its checksums match. The
	// node refuses to start with such data.
	Unusable string `json:"unusable,omitempty"`
	// IsClockOutvoted is true if a majority of the voters has contradicted the node's clock, and no majority
	// has confirmed it since.
	IsClockOutvoted bool `json:"clock_outvoted,omitempty"`
}

// savedIdentity is an Identity with a checksum. The checksum matters most for the recovery epoch: one corrupt
// digit could convince the other members that the cluster was recovered without them.
type savedIdentity struct {
	Identity
	// Checksum is empty if an operator has removed it to edit the file.
	Checksum string `json:"checksum"`
}

func (id Identity) checksum() (string, error) {
	text, err := json.Marshal(id)
	return fmt.Sprintf("%08x", crc32.Checksum(text, castagnoli)), err
}

// Formats lists the format versions of the whole data directory, including the log, the snapshots and the
// audit trail. Before you change one of these files, read "Changing a format" in CONTRIBUTING.md.
var Formats = store.Formats{1: 10}

// IdentityStore stores a node's identity: node.json, or a replacement for
// tests. Save must be durable when it returns.
type IdentityStore interface {
	// Load returns the saved identity, or nil if there is none.
	Load() ([]byte, error)
	Save(text []byte) error
}

// MemoryIdentity stores an identity in memory, for tests.
type MemoryIdentity struct{ text []byte }

// Load implements IdentityStore.
func (m *MemoryIdentity) Load() ([]byte, error) { return m.text, nil }

// Save implements IdentityStore.
func (m *MemoryIdentity) Save(text []byte) error { m.text = text; return nil }

var errNoIdentity = errors.New("it is not a node's identity")

// checkIdentityFormat returns an error if text is an identity in an unsupported format. If text has no format
// version, it returns nil, and readIdentity reports the corruption later.
func checkIdentityFormat(text []byte) error {
	var id struct {
		Format int `json:"format"`
	}
	if json.Unmarshal(text, &id) != nil || id.Format == 0 {
		return nil
	}
	return Formats.Check(id.Format)
}

// readIdentity decodes the content of node.json, and verifies that it is intact and belongs to nodeID.
func readIdentity(text []byte, nodeID string) (Identity, error) {
	if err := checkIdentityFormat(text); err != nil {
		return Identity{}, err
	}
	var file savedIdentity
	err := json.Unmarshal(text, &file)
	id := file.Identity
	if err != nil || id.Format == 0 || id.NodeID == "" || id.DiskID == "" {
		return id, errNoIdentity
	}
	if sum, err := id.checksum(); err != nil || (file.Checksum != "" && file.Checksum != sum) {
		return id, fmt.Errorf(`%w: its checksum does not match; if you have edited the file, remove the entry "checksum"`, errNoIdentity)
	}
	if id.NodeID != nodeID {
		return id, fmt.Errorf("it belongs to node %q, not to %q: %w", id.NodeID, nodeID, ErrForeignDir)
	}
	return id, nil
}

// newIdentity returns the identity for a fresh data directory. It uses the oldest format, because the node
// may join a cluster that an operator keeps at an old feature level.
func newIdentity(nodeID string) Identity {
	return Identity{Format: Formats.At(1), NodeID: nodeID, DiskID: uuid.NewString()}
}

func saveIdentity(to IdentityStore, id Identity) error {
	sum, err := id.checksum()
	if err != nil {
		return err
	}
	text, err := json.MarshalIndent(savedIdentity{id, sum}, "", "  ")
	if err != nil {
		return err
	}
	return to.Save(append(text, '\n'))
}

// IdentityFile holds the identity of a running node. A change becomes visible only after it has
// been saved durably.
type IdentityFile struct {
	store IdentityStore
	fail  func(error)

	// changing is held while a change is made and saved.
	changing sync.Mutex
	// mu guards id. It is never held while the disk is written.
	mu sync.Mutex
	// id is the saved identity. Data reachable through its pointers is never modified.
	id Identity
}

// openIdentity reads the identity of nodeID, or creates one.
func openIdentity(from IdentityStore, nodeID string, fail func(error)) (*IdentityFile, error) {
	text, err := from.Load()
	if err != nil {
		return nil, fmt.Errorf("read identity: %w", err)
	}
	s := &IdentityFile{store: from, fail: fail}
	if text == nil {
		s.id = newIdentity(nodeID)
		return s, saveIdentity(from, s.id)
	}
	s.id, err = readIdentity(text, nodeID)
	return s, err
}

// Get returns the saved identity.
func (i *IdentityFile) Get() Identity {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.id
}

// Change applies f to the identity and saves the result. If the
// write fails, the stored state is unknown, so the node fails.
func (i *IdentityFile) Change(f func(*Identity) error) error {
	i.changing.Lock()
	defer i.changing.Unlock()

	next := i.Get()
	if err := f(&next); err != nil {
		return err
	}
	if next == i.Get() {
		return nil
	}

	if err := saveIdentity(i.store, next); err != nil {
		err = fmt.Errorf("write identity: %w", err)
		i.fail(err)
		return err
	}

	i.mu.Lock()
	defer i.mu.Unlock()
	i.id = next
	return nil
}

// SetCluster records the ID of the cluster that the node has caught up with.
func (i *IdentityFile) SetCluster(cluster string) error {
	return i.Change(func(id *Identity) error {
		if id.ClusterID != "" && id.ClusterID != cluster {
			return fmt.Errorf("the data dir belongs to cluster %s, its log to cluster %s: %w", id.ClusterID, cluster, ErrForeignDir)
		}
		id.ClusterID = cluster
		id.Joining = ""
		return nil
	})
}

// Stage returns how far the node has progressed in joining a cluster. hasState is true if the node has a log
// or a snapshot.
func (id Identity) Stage(hasState bool) member.Stage {
	switch {
	case id.ClusterID != "":
		return member.InCluster
	case id.Joining != "":
		return member.Joining
	case id.Plan != nil:
		return member.Promised
	case hasState:
		// The node is the only member of its cluster, and has not saved the cluster ID yet.
		return member.InCluster
	}
	return member.Fresh
}

// whyLogRequired returns the reason why a data directory with this identity must contain raft.db.
// It returns "" if the directory may be fresh.
func whyLogRequired(id Identity) string {
	switch {
	case id.ClusterID != "":
		return "node.json says that the node is part of cluster " + id.ClusterID
	case id.Joining != "":
		return "node.json says that the node is joining cluster " + id.Joining
	case id.Plan != nil:
		return "node.json says that the node has promised to create cluster " + id.Plan.Cluster
	}
	return ""
}

// RequireUsable returns an error that wraps ErrNeedsReplacement if the node has found its data to be wrong.
func (id Identity) RequireUsable() error {
	if id.Unusable == "" {
		return nil
	}
	return fmt.Errorf("%w: %s", ErrNeedsReplacement, id.Unusable)
}

// verify returns an error unless the saved identity is intact.
func (i *IdentityFile) verify() error {
	text, err := i.store.Load()
	if err != nil {
		return err
	}
	_, err = readIdentity(text, i.Get().NodeID)
	return err
}

// Cluster returns the ID of the cluster that the node belongs to, is joining or is bootstrapping. It returns
// "" if there is none.
func (id Identity) Cluster() string {
	switch {
	case id.ClusterID != "":
		return id.ClusterID
	case id.Joining != "":
		return id.Joining
	case id.Plan != nil:
		return id.Plan.Cluster
	}
	return ""
}

// IsProposer reports whether this node proposed id.Plan.
func (id Identity) IsProposer() bool {
	return id.Plan != nil && id.Plan.InitialMembers[0].Disk == id.DiskID
}

// Recovery describes an unfinished recovery from a lost quorum. Recover saves it in node.json, and the node
// completes the recovery when it first becomes the leader.
type Recovery struct {
	// Incarnation is the cluster's new incarnation. It is 0 until Recover has replaced the log. If a
	// starting node finds 0, Recover was interrupted and must be called again.
	Incarnation uint64 `json:"incarnation"`
	// Committed is the newest revision that the node knew to be committed. Later entries in its log may
	// differ from what the old cluster committed.
	Committed uint64 `json:"committed,omitempty"`
	// Lost lists the IDs of the cluster's other members, and Addrs lists their node ports.
	Lost  []string `json:"lost"`
	Addrs []string `json:"addrs,omitempty"`
}
