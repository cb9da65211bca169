package cluster

import (
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"sync"

	"github.com/pemba-authz/pemba/store"
)

// identity is the content of node.json: what a node must remember besides its
// log and vote. DiskID is also in raft.db, which prevents mixing up files of
// different nodes. ClusterID is set once the node has caught up with its
// cluster. From then on, missing data is an error rather than a fresh start.
type identity struct {
	Format    int    `json:"format"`
	NodeID    string `json:"node_id"`
	DiskID    string `json:"disk_id"`
	ClusterID string `json:"cluster_id,omitempty"`

	// Joining is the cluster that has accepted this node. It is cleared when
	// ClusterID is set.
	Joining string `json:"joining,omitempty"`
	// Plan is the bootstrap that this node has promised to take part in.
	Plan *BootstrapPlan `json:"promise,omitempty"`
	// Bootstrapped says that the planned cluster exists and knows this disk.
	// From then on, members that joined later are accepted, too.
	Bootstrapped bool `json:"fulfilled,omitempty"`
	// Generation identifies the latest recovery from a lost quorum that this node knows of, and is 0
	// if there was none. Members of different generations do not exchange Raft messages.
	//
	// The value is the time of the recovery in Unix nanoseconds, but at least the previous value plus
	// a random step. So later recoveries have higher numbers, and two nodes that were recovered separately have
	// different ones.
	Generation uint64 `json:"generation,omitempty"`
	// Recovery is the remaining work after an offline recovery.
	Recovery *recovery `json:"recovery,omitempty"`
	// Unusable says why the data is wrong although its checksums match, or is "" if it is not. The node
	// does not start with such data.
	Unusable string `json:"unusable,omitempty"`
}

// identityFile is an identity with its checksum. One wrong digit in the generation would otherwise
// tell all other members that the cluster was recovered without them.
type identityFile struct {
	identity
	// Checksum is empty if an operator has removed it to edit the file.
	Checksum string `json:"checksum"`
}

func (id *identity) checksum() (string, error) {
	text, err := json.Marshal(id)
	return fmt.Sprintf("%08x", crc32.Checksum(text, castagnoli)), err
}

// identityFormat is the format version of the whole data directory, including the log, the
// snapshots and the audit trail. A node opens only directories of exactly this format. Before you
// change one of these files, read "Changing a format" in CONTRIBUTING.md.
const identityFormat = 8

// IdentityStore stores a node's identity: node.json, or a replacement for
// tests. Save must be durable when it returns.
type IdentityStore interface {
	// Load returns the saved identity, or nil if there is none.
	Load() ([]byte, error)
	Save(text []byte) error
}

// memoryIdentity stores an identity in memory, for one Node.
type memoryIdentity struct{ text []byte }

func (m *memoryIdentity) Load() ([]byte, error)  { return m.text, nil }
func (m *memoryIdentity) Save(text []byte) error { m.text = text; return nil }

var errNoIdentity = errors.New("it is not a node's identity")

// checkIdentityFormat returns an error if text is an identity of another format. It returns nil
// if text names no format, and leaves it to readIdentity to report the damage.
func checkIdentityFormat(text []byte) error {
	var id struct {
		Format int `json:"format"`
	}
	if json.Unmarshal(text, &id) != nil || id.Format == 0 {
		return nil
	}
	return store.CheckFormat(id.Format, identityFormat)
}

// readIdentity decodes and checks the identity of nodeID.
func readIdentity(text []byte, nodeID string) (identity, error) {
	if err := checkIdentityFormat(text); err != nil {
		return identity{}, err
	}
	var file identityFile
	err := json.Unmarshal(text, &file)
	id := file.identity
	if err != nil || id.Format == 0 || id.NodeID == "" || id.DiskID == "" {
		return id, errNoIdentity
	}
	if sum, err := id.checksum(); err != nil || file.Checksum != "" && file.Checksum != sum {
		return id, fmt.Errorf(`%w: its checksum does not match; if you have edited the file, remove the entry "checksum"`, errNoIdentity)
	}
	if id.NodeID != nodeID {
		return id, fmt.Errorf("it belongs to node %q, not to %q: %w", id.NodeID, nodeID, ErrForeignDir)
	}
	return id, nil
}

func newIdentity(nodeID string) identity {
	return identity{NodeID: nodeID, DiskID: newUUID()}
}

func saveIdentity(to IdentityStore, id identity) error {
	id.Format = identityFormat
	sum, err := id.checksum()
	if err != nil {
		return err
	}
	text, err := json.MarshalIndent(identityFile{id, sum}, "", "  ")
	if err != nil {
		return err
	}
	return to.Save(append(text, '\n'))
}

// nodeIdentity holds the identity of a running node. A change becomes visible only after it has
// been saved durably.
type nodeIdentity struct {
	store IdentityStore

	// changing is held while a change is made and saved.
	changing sync.Mutex
	// mu guards id. It is never held while the disk is written.
	mu sync.Mutex
	// id is the saved identity. The values that it points to are never modified.
	id identity
}

// openIdentity reads the identity of nodeID, or creates one.
func openIdentity(from IdentityStore, nodeID string) (*nodeIdentity, error) {
	text, err := from.Load()
	if err != nil {
		return nil, fmt.Errorf("read identity: %w", err)
	}
	s := &nodeIdentity{store: from}
	if text == nil {
		s.id = newIdentity(nodeID)
		return s, saveIdentity(from, s.id)
	}
	s.id, err = readIdentity(text, nodeID)
	return s, err
}

func (i *nodeIdentity) get() identity {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.id
}

// change applies f to the identity and saves the result. After an
// *identityError the stored state is unknown, and the node must stop.
func (i *nodeIdentity) change(f func(*identity) error) error {
	i.changing.Lock()
	defer i.changing.Unlock()
	next := i.get()
	if err := f(&next); err != nil {
		return err
	}
	if next == i.get() {
		return nil
	}
	if err := saveIdentity(i.store, next); err != nil {
		return &identityError{err}
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	i.id = next
	return nil
}

// identityError is a failed write of the identity.
type identityError struct{ err error }

func (e *identityError) Error() string { return "write identity: " + e.err.Error() }
func (e *identityError) Unwrap() error { return e.err }

// setCluster records the cluster that the node has caught up with.
func (i *nodeIdentity) setCluster(cluster string) error {
	return i.change(func(id *identity) error {
		if id.ClusterID != "" && id.ClusterID != cluster {
			return fmt.Errorf("the data dir belongs to cluster %s, its log to cluster %s: %w", id.ClusterID, cluster, ErrForeignDir)
		}
		id.ClusterID, id.Joining = cluster, ""
		return nil
	})
}

// stageOf returns the stage of a node; hasState says whether it has a log or a
// snapshot.
func stageOf(id identity, hasState bool) Stage {
	switch {
	case id.ClusterID != "":
		return InCluster
	case id.Joining != "":
		return Joining
	case id.Plan != nil:
		return Promised
	case hasState:
		// This is a single member that has not saved its cluster's ID yet.
		return InCluster
	}
	return Fresh
}

// whyLogRequired returns the reason why a data directory with this identity must contain raft.db.
// It returns "" if the directory may be fresh.
func whyLogRequired(id identity) string {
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

// requireUsable returns an error that wraps ErrNeedsReplacement if the node has found its data to be wrong.
func (id *identity) requireUsable() error {
	if id.Unusable == "" {
		return nil
	}
	return fmt.Errorf("%w: %s", ErrNeedsReplacement, id.Unusable)
}

// verify returns an error unless the saved identity is intact.
func (i *nodeIdentity) verify() error {
	text, err := i.store.Load()
	if err != nil {
		return err
	}
	_, err = readIdentity(text, i.get().NodeID)
	return err
}
