package disk

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/internal/system"
)

// This file has the methods of Snapshots that find and remove corrupt snapshots.

// openVerified opens a snapshot after verifying its metadata and its content. The error is a *CorruptError.
func (s *Snapshots) openVerified(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	if s.dir != "" {
		if corruption := checkMeta(filepath.Join(s.dir, id)); corruption != nil {
			return nil, nil, s.noteCorruption(id, corruption)
		}
	}
	meta, r, err := s.SnapshotStore.Open(id)
	if err != nil {
		return nil, nil, s.noteCorruption(id, &CorruptError{s.stateFile(id), err})
	}
	return meta, r, nil
}

// stateFile returns the name of the file that holds the content of a snapshot.
func (s *Snapshots) stateFile(id string) string {
	if s.dir == "" {
		return "snapshot " + id
	}
	return filepath.Join(s.dir, id, "state.bin")
}

// noteCorruption records that a snapshot is corrupt, and returns the given error. Only errors about the
// newest snapshot are recorded. An older snapshot may be unreadable simply because it has just been removed.
func (s *Snapshots) noteCorruption(id string, corruption *CorruptError) error {
	if newest, err := s.Newest(); (err == nil && newest.ID != id) || system.IsOutOfResources(corruption) {
		return corruption
	}
	s.mu.Lock()
	s.corruptID = id
	s.corrupt = corruption
	s.mu.Unlock()
	if s.disk.raft.Load() != nil {
		s.disk.opts.OnCorruption(corruption)
	}
	return corruption
}

// verifyNewest reads the newest snapshot, if there is one, and reports any corruption.
func (s *Snapshots) verifyNewest() {
	newest, err := s.Newest()
	if err != nil || newest.ID == "" {
		return
	}
	if _, r, err := s.openVerified(newest.ID); err == nil {
		_ = r.Close() // the file was only read
	}
}

// Corrupt handles a failure to load the most recently opened snapshot, and returns err as a *CorruptError.
//
// If the node is already running, the snapshot came from the leader. Corrupt removes it, so that it cannot
// block the next start. The node still has its previous snapshot and the log that follows it.
func (s *Snapshots) Corrupt(err error) error {
	s.mu.Lock()
	id := s.opened.ID
	s.mu.Unlock()
	corruption := &CorruptError{s.stateFile(id), err}
	if s.disk.raft.Load() == nil || s.dir == "" {
		return s.noteCorruption(id, corruption)
	}
	return errors.Join(corruption, s.remove(id), s.findNewest())
}

// Corruption returns the last corruption error found in the newest snapshot, or nil. Callers need it because
// Raft only logs such errors.
func (s *Snapshots) Corruption() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.corrupt
}

// remove removes a snapshot durably, if it exists.
func (s *Snapshots) remove(id string) error {
	// Rename the directory first, so that a crash cannot leave a partial snapshot behind. Directories that
	// end in ".tmp" are removed at startup.
	path := filepath.Join(s.dir, id)
	if err := os.Rename(path, path+".tmp"); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return errors.Join(system.SyncDir(s.dir), os.RemoveAll(path+".tmp"))
}

// isCoveredBy reports whether the second snapshot is at least as new as the first. It compares only their
// names, which have the form TERM-INDEX-TIME.
func isCoveredBy(id, other string) bool {
	var a, b Position
	_, errA := fmt.Sscanf(id, "%d-%d-", &a.Term, &a.Index)
	_, errB := fmt.Sscanf(other, "%d-%d-", &b.Term, &b.Index)
	return errA == nil && errB == nil && cmp.Or(cmp.Compare(a.Term, b.Term), cmp.Compare(a.Index, b.Index)) <= 0
}

// checkAllMeta verifies the metadata of the given snapshots, because Raft would silently skip a snapshot with
// corrupt metadata. It removes a corrupt snapshot if an intact snapshot is at least as new, and otherwise
// returns an error.
func (s *Snapshots) checkAllMeta(ids []string) error {
	var intact []string
	corrupt := map[string]*CorruptError{}
	for _, id := range ids {
		if corruption := checkMeta(filepath.Join(s.dir, id)); corruption != nil {
			corrupt[id] = corruption
		} else {
			intact = append(intact, id)
		}
	}

	for id, corruption := range corrupt {
		if !slices.ContainsFunc(intact, func(other string) bool { return isCoveredBy(id, other) }) {
			return corruption
		}
		s.disk.opts.Logger.Warn("a file is corrupt; the node removes this snapshot, because it has a newer one", "file", corruption.File, "err", corruption.Err)
		if err := s.remove(id); err != nil {
			return fmt.Errorf("open snapshots: %w", err)
		}
	}
	return nil
}
