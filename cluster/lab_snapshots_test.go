package cluster

import (
	"bytes"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// memorySnapshots keeps the newest complete snapshot. Raft's in-memory store
// drops it as soon as the next one is started.
type memorySnapshots struct {
	mu     sync.Mutex
	meta   *raft.SnapshotMeta // nil before the first snapshot; guarded by mu
	state  []byte             // guarded by mu
	sum    uint32             // checksum of state, which Open verifies as the real store does; guarded by mu
	serial int                // guarded by mu

	// isFailing makes Create fail.
	isFailing atomic.Bool
	// nextSyncDelay delays the completion of the next snapshot, in nanoseconds.
	nextSyncDelay atomic.Int64
}

func (s *memorySnapshots) Create(
	version raft.SnapshotVersion, index, term uint64, c raft.Configuration, ci uint64, _ raft.Transport,
) (raft.SnapshotSink, error) {
	if s.isFailing.Load() {
		return nil, errors.New("no snapshot can be written")
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.serial++
	return &memorySink{store: s, meta: raft.SnapshotMeta{
		Version: version, ID: fmt.Sprintf("%d-%d-%d", term, index, s.serial), Index: index, Term: term, Configuration: c, ConfigurationIndex: ci,
	}}, nil
}

func (s *memorySnapshots) List() ([]*raft.SnapshotMeta, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.meta == nil {
		return nil, nil
	}
	return []*raft.SnapshotMeta{s.meta}, nil
}

func (s *memorySnapshots) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.meta == nil || s.meta.ID != id {
		return nil, nil, errors.New("no such snapshot")
	}
	if crc32.ChecksumIEEE(s.state) != s.sum {
		return nil, nil, errors.New("CRC mismatch")
	}
	return s.meta, io.NopCloser(bytes.NewReader(s.state)), nil
}

type memorySink struct {
	bytes.Buffer
	store *memorySnapshots
	meta  raft.SnapshotMeta
}

func (s *memorySink) ID() string    { return s.meta.ID }
func (s *memorySink) Cancel() error { return nil }

func (s *memorySink) Close() error {
	if delay := s.store.nextSyncDelay.Swap(0); delay > 0 {
		<-time.After(time.Duration(delay))
	}
	s.store.mu.Lock()
	defer s.store.mu.Unlock()
	if s.store.meta != nil && s.meta.Index < s.store.meta.Index {
		return nil // The real store also orders snapshots by their position in the log.
	}
	s.meta.Size = int64(s.Len())
	s.store.meta, s.store.state = &s.meta, s.Bytes()
	s.store.sum = crc32.ChecksumIEEE(s.Bytes())
	return nil
}
