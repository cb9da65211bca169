package disk

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/cluster/member"
	"github.com/pemba-authz/pemba/internal/system"
	"github.com/pemba-authz/pemba/store"
)

// stagingDir is the subdirectory in which Restore prepares its files before moving them into the data
// directory. Restore moves node.json last, so that a node cannot start from an incomplete set of files.
const stagingDir = "restore.tmp"

// lostFound is the directory that some file systems create at their root. A data directory that
// contains nothing else counts as empty.
const lostFound = "lost+found"

// stateFiles lists the files that Restore moves out of stagingDir, in order.
var stateFiles = []string{"snapshots", "raft.db", "node.json"}

// PrepareRestore checks that a backup can be restored into the data directory, which must be missing or
// empty. If the directory belongs to a node that was never in a cluster, PrepareRestore empties it. For any
// other directory, it returns ErrNotEmpty.
func PrepareRestore(opts Options) error {
	if err := removeFresh(opts); err != nil {
		return err
	}
	return checkEmpty(opts.DataDir)
}

// removeFresh deletes the files in opts.DataDir if they belong to a node that has never been in a
// cluster. If the process crashes halfway, the remaining files still look like a fresh node's.
func removeFresh(opts Options) error {
	text, _ := (&dataDir{path: opts.DataDir}).Load()
	if id, err := readIdentity(text, opts.NodeID); err != nil || id.Stage(false) != member.Fresh {
		// checkEmpty will reject the directory.
		return nil
	}

	d, err := openState(opts)
	if err != nil {
		return err
	}
	defer d.Close()

	last, logErr := d.bolt.LastIndex()
	newest, err := d.Snapshots.Newest()
	if err := errors.Join(logErr, err); err != nil || d.dir.id.Stage(last > 0 || newest.Index > 0) != member.Fresh {
		return err
	}

	for _, name := range append([]string{"audit", "node.json.tmp", probeFile, timeFile}, stateFiles...) {
		if err := os.RemoveAll(d.dir.file(name)); err != nil {
			return err
		}
	}
	return nil
}

// RemoveInterrupted deletes the files that an interrupted Restore has left in path. It does nothing
// if path contains other files, too.
func RemoveInterrupted(path string) (err error) {
	if err := CheckFormat(path); err != nil {
		return err
	}
	dir := &dataDir{path: path}
	if _, err := os.Stat(dir.file(stagingDir)); err != nil {
		return nil
	}
	dir.lock, err = lockFile(dir.file("LOCK"))
	if err != nil {
		return err
	}
	defer func() { _ = dir.close() }()
	if checkEmpty(path) != nil {
		return nil
	}
	return dir.removeRestored()
}

// checkEmpty returns ErrNotEmpty if dir contains anything but the leftovers of an interrupted Restore.
func checkEmpty(dir string) error {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	allowed := []string{"LOCK", lostFound, stagingDir}
	if isInterrupted(dir) {
		allowed = append(allowed, stateFiles...)
	}
	for _, e := range entries {
		if !slices.Contains(allowed, e.Name()) {
			return fmt.Errorf("%w: it contains %s; use a new one", ErrNotEmpty, e.Name())
		}
	}
	return nil
}

// isInterrupted reports whether Restore did not finish in dir.
func isInterrupted(dir string) bool {
	_, stagedErr := os.Stat(filepath.Join(dir, stagingDir, "node.json"))
	_, movedErr := os.Stat(filepath.Join(dir, "node.json"))
	return stagedErr == nil && errors.Is(movedErr, os.ErrNotExist)
}

// Restore creates a data directory with the state of the store, for a node whose address is addr. After an error, it
// removes the files that it has written.
func Restore(opts Options, addr raft.ServerAddress, restored *store.Store) (err error) {
	_, statErr := os.Stat(opts.DataDir)
	isNew := statErr != nil
	// The new files inherit the data directory's owner. If the directory does not exist yet, use its parent's
	// owner.
	ownerDir := opts.DataDir
	if isNew {
		ownerDir = filepath.Dir(ownerDir)
	}

	if err := os.MkdirAll(opts.DataDir, 0o700); err != nil {
		return err
	}
	dir := &dataDir{path: opts.DataDir}
	dir.lock, err = lockFile(dir.file("LOCK"))
	if err != nil {
		return err
	}
	defer func() { _ = dir.close() }()

	// Check again now that the lock is held. Another process may have written to the directory since the
	// first check.
	if err := checkEmpty(dir.path); err != nil {
		return err
	}

	defer func() {
		if err == nil {
			return
		}
		err = errors.Join(err, dir.removeRestored(), os.Remove(dir.file("LOCK")))
		if isNew {
			err = errors.Join(err, os.Remove(dir.path))
		}
	}()
	if err := dir.removeRestored(); err != nil {
		return err
	}

	staged := opts
	// There is no log yet, so no disk space needs to be reserved for it.
	staged.MinFreeDisk = -1
	staged.DataDir = dir.file(stagingDir)
	if err := writeState(staged, addr, restored); err != nil {
		return err
	}

	err = dir.publish()
	ChownLike(ownerDir, dir.path)
	return err
}

// removeRestored removes the files that Restore has written. The caller must have called checkEmpty.
// stagingDir is removed last, because it marks the other files as incomplete.
func (d *dataDir) removeRestored() error {
	for _, name := range append(slices.Clone(stateFiles), stagingDir) {
		if err := os.RemoveAll(d.file(name)); err != nil {
			return err
		}
	}
	return nil
}

// publish moves the finished files from stagingDir into the data directory, and syncs each step.
func (d *dataDir) publish() error {
	for _, name := range stateFiles {
		if err := system.SyncDir(d.path); err != nil {
			return err
		}
		if err := os.Rename(filepath.Join(d.file(stagingDir), name), d.file(name)); err != nil {
			return err
		}
	}
	if err := system.SyncDir(d.path); err != nil {
		return err
	}
	return errors.Join(system.SyncDir(filepath.Dir(d.path)), os.RemoveAll(d.file(stagingDir)))
}

// writeState creates the files of a single-node cluster whose state is s. It writes s as a snapshot in term
// 1, and saves that term and the cluster's ID.
func writeState(opts Options, addr raft.ServerAddress, s *store.Store) (err error) {
	d, err := openState(opts)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, d.Close()) }()

	if err := d.RaiseLevel(s.FeatureLevel()); err != nil {
		return err
	}

	const term = 1
	self := raft.Configuration{Servers: []raft.Server{{ID: raft.ServerID(opts.NodeID), Address: addr}}}
	_, trans := raft.NewInmemTransport(addr)
	sink, err := d.Snapshots.Create(raft.SnapshotVersionMax, s.Revision(), term, self, 1, trans)
	if err != nil {
		return err
	}
	if _, err := s.Capture().WriteTo(sink); err != nil {
		return errors.Join(fmt.Errorf("write snapshot: %w", err), sink.Cancel())
	}
	if err := sink.Close(); err != nil {
		return err
	}

	if err := d.Stable.SetUint64(termKey, term); err != nil {
		return err
	}
	id, _ := s.Cluster()
	return d.Identity.SetCluster(id)
}
