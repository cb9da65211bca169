package testcluster

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/cluster"
)

// disk is the state that a node keeps across restarts.
type disk struct {
	raft      *raft.InmemStore
	snapshots *snapshots
	identity  *identity
}

func newDisk() *disk { return &disk{raft.NewInmemStore(), &snapshots{}, &identity{}} }

// mount returns the disk for a node that is starting. It also fences off earlier instances of the node, so
// that they can no longer write the identity file.
func (d *disk) mount() *cluster.Disk {
	d.identity.mu.Lock()
	defer d.identity.mu.Unlock()
	d.identity.run++
	return &cluster.Disk{Log: d.raft, Stable: d.raft, Snapshots: d.snapshots, Identity: identityHandle{d.identity, d.identity.run}}
}

// identity stores a node's identity file in memory. Its run field counts how often the node has been started.
type identity struct {
	mu   sync.Mutex
	text []byte // guarded by mu
	run  int    // guarded by mu
}

// An identityHandle gives one instance of a node access to its identity. Save fails once the node has
// been started again.
type identityHandle struct {
	*identity
	run int
}

func (i identityHandle) Load() ([]byte, error) {
	i.mu.Lock()
	defer i.mu.Unlock()
	return i.text, nil
}

func (i identityHandle) Save(text []byte) error {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.run != i.identity.run {
		return errors.New("the process is gone")
	}
	i.text = text
	return nil
}

// snapshots is a raft.SnapshotStore that keeps only the newest complete snapshot, in memory.
type snapshots struct {
	mu     sync.Mutex
	meta   *raft.SnapshotMeta // guarded by mu; nil until the first snapshot
	state  []byte             // guarded by mu
	serial int                // guarded by mu
}

func (s *snapshots) Create(version raft.SnapshotVersion, index, term uint64, c raft.Configuration, ci uint64, _ raft.Transport) (raft.SnapshotSink, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.serial++
	return &sink{
		store: s,
		meta: raft.SnapshotMeta{
			Version:            version,
			ID:                 fmt.Sprintf("%d-%d-%d", term, index, s.serial),
			Index:              index,
			Term:               term,
			Configuration:      c,
			ConfigurationIndex: ci,
		},
	}, nil
}

func (s *snapshots) List() ([]*raft.SnapshotMeta, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.meta == nil {
		return nil, nil
	}
	return []*raft.SnapshotMeta{s.meta}, nil
}

func (s *snapshots) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.meta == nil || s.meta.ID != id {
		return nil, nil, errors.New("no such snapshot")
	}
	return s.meta, io.NopCloser(bytes.NewReader(s.state)), nil
}

// sink is a snapshot that is being written.
type sink struct {
	bytes.Buffer
	store *snapshots
	meta  raft.SnapshotMeta
}

func (s *sink) ID() string    { return s.meta.ID }
func (s *sink) Cancel() error { return nil }

func (s *sink) Close() error {
	s.store.mu.Lock()
	defer s.store.mu.Unlock()
	s.meta.Size = int64(s.Len())
	s.store.meta = &s.meta
	s.store.state = s.Bytes()
	return nil
}

// HasSnapshot reports whether a node has completed a snapshot.
func (l *Lab) HasSnapshot(id string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	all, _ := l.disks[id].snapshots.List()
	return len(all) > 0
}
