package disk

import (
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/internal/system"
	"github.com/pemba-authz/pemba/store"
)

// Snapshots is a stricter wrapper around Raft's snapshot store. It lists only the newest snapshot, and
// reports an error if that snapshot is corrupt.
//
// Raft would otherwise fall back to an older snapshot. That would lose acknowledged writes, because the log
// entries between the two snapshots have been deleted.
type Snapshots struct {
	raft.SnapshotStore
	dir  string // "" for in-memory stores
	disk *Disk
	// sinks is the number of snapshots being written.
	sinks atomic.Int32

	mu sync.Mutex // guards the fields below

	marked int64 // size of the log when the current snapshot was captured
	// current describes the newest snapshot in dir, and is zero if there is none. It is cached because Raft's
	// store rereads the metadata on every call, and does not report corruption in it.
	current raft.SnapshotMeta
	// opened describes the most recently opened snapshot.
	opened raft.SnapshotMeta
	// corrupt is the last *CorruptError found, or nil. corruptID identifies the affected snapshot.
	corrupt   error
	corruptID string
}

// retainSnapshots is the number of snapshots kept on disk. The node uses only the newest one. The
// older one is for manual recovery.
const retainSnapshots = 2

// openDir opens the snapshots in dir, and removes incomplete snapshots. Raft requires the last element of dir
// to be "snapshots". Raft also creates world-readable files, so openDir makes dir itself inaccessible to
// other users.
func (s *Snapshots) openDir(dir string) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return fmt.Errorf("open snapshots: %w", err)
	}
	if err := os.Chmod(dir, 0o700); err != nil {
		return fmt.Errorf("keep other users out of the snapshots; the directory must belong to the user that runs the node: %w", err)
	}
	s.dir = dir
	if err := s.removeIncomplete(); err != nil {
		return err
	}
	files, err := raft.NewFileSnapshotStoreWithLogger(filepath.Dir(dir), retainSnapshots, s.disk.opts.Logger)
	if err != nil {
		return fmt.Errorf("open snapshots: %w", err)
	}
	s.SnapshotStore = files
	return s.findNewest()
}

// findNewest sets s.current from the files.
func (s *Snapshots) findNewest() error {
	all, err := s.SnapshotStore.List()
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.current = raft.SnapshotMeta{}
	if len(all) > 0 {
		s.current = *all[0]
	}
	return nil
}

// removeIncomplete removes incomplete snapshots and verifies the metadata of the others.
func (s *Snapshots) removeIncomplete() error {
	entries, err := os.ReadDir(s.dir)
	if err != nil {
		return fmt.Errorf("open snapshots: %w", err)
	}

	var complete []string
	for _, e := range entries {
		path := filepath.Join(s.dir, e.Name())
		switch {
		case !e.IsDir():
			// Only directories are snapshots.
		case strings.HasSuffix(e.Name(), ".tmp"):
			if err := os.RemoveAll(path); err != nil {
				return fmt.Errorf("open snapshots: %w", err)
			}
		default:
			complete = append(complete, e.Name())
		}
	}

	return s.checkAllMeta(complete)
}

// checkMeta verifies the meta.json file of the snapshot in dir.
//
// A missing checksum file means that the process crashed just before writing it, so checkMeta writes it now.
// The snapshot itself is complete, because Raft syncs a snapshot before giving it its final name.
func checkMeta(dir string) *CorruptError {
	var meta raft.SnapshotMeta
	name := filepath.Join(dir, "meta.json")
	text, err := os.ReadFile(name)
	if err == nil {
		err = json.Unmarshal(text, &meta)
	}
	if err == nil && meta.ID != filepath.Base(dir) {
		err = errors.New("it does not describe the snapshot next to it")
	}

	if err == nil {
		var sum []byte
		sum, err = os.ReadFile(filepath.Join(dir, checksumFile))
		switch {
		case errors.Is(err, os.ErrNotExist):
			err = writeMetaChecksum(dir)
		case err == nil && string(sum) != metaChecksum(text):
			err = errors.New("its checksum does not match")
		}
	}

	if err != nil {
		return &CorruptError{name, err}
	}
	return nil
}

// checksumFile holds the checksum of a snapshot's meta.json, which includes the member list. Raft itself
// verifies only the data in state.bin.
const checksumFile = "meta.sum"

func metaChecksum(meta []byte) string {
	return fmt.Sprintf("crc32c %08x\n", crc32.Checksum(meta, castagnoli))
}

// writeMetaChecksum writes the checksum of meta.json and syncs the directory.
func writeMetaChecksum(dir string) error {
	meta, err := os.ReadFile(filepath.Join(dir, "meta.json"))
	if err != nil {
		return err
	}
	name := filepath.Join(dir, checksumFile)
	return system.WriteFileAtomic(name, name, []byte(metaChecksum(meta)), time.Time{})
}

// List returns only the newest snapshot.
func (s *Snapshots) List() ([]*raft.SnapshotMeta, error) {
	if s.dir == "" {
		all, err := s.SnapshotStore.List()
		return all[:min(1, len(all))], err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.current.ID == "" {
		return nil, nil
	}
	current := s.current
	return []*raft.SnapshotMeta{&current}, nil
}

// Newest returns the metadata of the newest snapshot, the zero value if
// there is none.
func (s *Snapshots) Newest() (raft.SnapshotMeta, error) {
	all, err := s.List()
	if err != nil || len(all) == 0 {
		return raft.SnapshotMeta{}, err
	}
	return *all[0], nil
}

// Open opens a snapshot and verifies its checksums. It does not reread a snapshot that is known to be
// corrupt, because Raft retries the call without a delay.
func (s *Snapshots) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	s.mu.Lock()
	corruptID, corrupt := s.corruptID, s.corrupt
	s.mu.Unlock()
	if id == corruptID {
		return nil, nil, corrupt
	}
	meta, r, err := s.openVerified(id)
	if err != nil {
		return nil, nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.opened = *meta
	return meta, r, nil
}

// Loaded records that the store has loaded the most recently opened snapshot, and is now at revision rev.
func (s *Snapshots) Loaded(rev uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.disk.Log.commands.restored(s.opened.Index, rev)
}

// extent returns the size in bytes and the last index of the newest snapshot, or zeros if there is none.
func (s *Snapshots) extent() (size int64, index uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.current.Size, s.current.Index
}

// Captured records that the state has just been captured for a snapshot.
func (s *Snapshots) Captured() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.marked = s.disk.Log.bytes.Load()
}

// Create starts a new snapshot.
func (s *Snapshots) Create(version raft.SnapshotVersion, index, term uint64, c raft.Configuration, ci uint64, t raft.Transport) (raft.SnapshotSink, error) {
	sink, err := s.SnapshotStore.Create(version, index, term, c, ci, t)
	if err != nil {
		return nil, err
	}
	s.sinks.Add(1)
	meta := raft.SnapshotMeta{Version: version, ID: sink.ID(), Index: index, Term: term, Configuration: c, ConfigurationIndex: ci}
	return &snapshotSink{SnapshotSink: sink, store: s, meta: meta}, nil
}

// IsWriting reports whether a snapshot is being written.
func (s *Snapshots) IsWriting() bool { return s.sinks.Load() > 0 }

// snapshotSink is a snapshot being written. Raft uses it from one goroutine and
// ends it with Close or Cancel.
type snapshotSink struct {
	raft.SnapshotSink
	store *Snapshots
	meta  raft.SnapshotMeta
	// verifier keeps a corrupt snapshot from replacing an intact snapshot.
	verifier   store.SnapshotVerifier
	done       bool
	untilCheck int // bytes that may be written before the next disk check
}

// checkEvery is the number of bytes between two checks of the disk space.
const checkEvery = 1 << 20

// Write fails once the node stops, so that Close does not have to wait for the
// rest of the snapshot. It also fails if the disk is filling up, because the
// log needs the space. Raft then removes the snapshot.
func (sink *snapshotSink) Write(p []byte) (int, error) {
	select {
	case <-sink.store.disk.opts.Stop:
		return 0, ErrAbandoned
	default:
	}
	sink.untilCheck -= len(p)
	if sink.untilCheck < 0 {
		if err := sink.store.disk.RequireSpace(0, LastReserve); err != nil {
			return 0, err
		}
		sink.untilCheck = checkEvery
	}
	if _, err := sink.verifier.Write(p); err != nil {
		return 0, err
	}
	sink.meta.Size += int64(len(p))
	return sink.SnapshotSink.Write(p)
}

// ErrAbandoned is returned by writes to a snapshot once the node is stopping.
var ErrAbandoned = errors.New("the node stops; the data is still in its log")

// ErrObsolete is returned when a snapshot is closed after a newer one has arrived from the leader. Without an
// error, Raft would record the older snapshot as its latest. If the node then became the leader, it could not
// continue replication after sending the newer snapshot, and would resend that snapshot in a loop.
var ErrObsolete = errors.New("the node has received a newer snapshot in the meantime")

// end marks the sink as closed or canceled, and reports whether it was still open.
func (sink *snapshotSink) end() bool {
	if sink.done {
		return false
	}
	sink.done = true
	return true
}

// Cancel removes the snapshot.
func (sink *snapshotSink) Cancel() error {
	if !sink.end() {
		return nil
	}
	defer sink.store.sinks.Add(-1)
	return sink.SnapshotSink.Cancel()
}

// Close makes the snapshot durable. It syncs the audit trail first, because Raft then deletes the
// log entries from which the trail could be rebuilt.
func (sink *snapshotSink) Close() error {
	if !sink.end() {
		return nil
	}
	s := sink.store
	defer s.sinks.Add(-1)

	if err := sink.verifier.Close(); err != nil {
		return errors.Join(err, sink.SnapshotSink.Cancel())
	}
	if err := s.disk.Trail.Sync(); err != nil {
		return errors.Join(err, sink.SnapshotSink.Cancel())
	}

	if err := sink.SnapshotSink.Close(); err != nil {
		return err
	}
	if s.dir != "" {
		if err := writeMetaChecksum(filepath.Join(s.dir, sink.ID())); err != nil {
			return err
		}
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	if sink.meta.Index < s.current.Index {
		return ErrObsolete
	}
	s.current = sink.meta
	s.disk.Log.base.Store(s.marked)
	return nil
}
