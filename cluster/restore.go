package cluster

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/internal/system"
	"github.com/pemba-authz/pemba/store"
)

// ErrNotEmpty is returned by Restore for a directory that contains something.
var ErrNotEmpty = errors.New("the directory is not empty")

// ErrRestoreDue is returned by the start of a node that has Config.Restores set and has found no
// cluster. The caller should close the node, call Restore, and start the node again.
var ErrRestoreDue = errors.New("there is no cluster, so this node has to restore one")

// stagingDir is the subdirectory of the data directory in which Restore prepares its files. Restore
// moves them into place when they are complete. It moves node.json last, because no node starts
// from these files without it.
const stagingDir = "restore.tmp"

// lostFound is the directory that some file systems create at their root. A data directory that
// contains nothing else counts as empty.
const lostFound = "lost+found"

// stateFiles lists the files that Restore moves out of stagingDir, in the order of the moves.
var stateFiles = []string{"snapshots", "raft.db", "node.json"}

// Restored is the result of Restore.
type Restored struct {
	ClusterID string // ID of the new cluster
	Revision  uint64
}

// A Loader loads a state, for example from a backup, into an empty store, and returns commands
// to apply to it. cluster is the ID of the new cluster.
type Loader func(s *store.Store, cluster string) ([]store.Command, error)

// Restore creates the data directory of the first node of a new cluster, with the state that load
// provides. cfg.DataDir must be missing or empty, or belong to a node that was never in a cluster,
// whose files are then deleted. Restore writes nothing before load has returned, and removes its
// files after an error.
func Restore(cfg Config, load Loader) (Restored, error) {
	cfg, err := cfg.withDefaults()
	if err != nil {
		return Restored{}, fmt.Errorf("restore: %w", err)
	}
	err = removeFresh(cfg)
	if err == nil {
		err = checkEmpty(cfg.DataDir)
	}
	if err != nil {
		return Restored{}, fmt.Errorf("restore to %s: %w", cfg.DataDir, err)
	}
	s := store.New(cfg.Store)
	id := newUUID()
	if err := load.loadInto(s, id); err != nil {
		return Restored{}, err
	}
	if err := createRestored(&cfg, s); err != nil {
		return Restored{}, fmt.Errorf("restore to %s: %w", cfg.DataDir, err)
	}
	return Restored{id, s.Revision()}, nil
}

// CheckRestore is a dry run of Restore. It loads the state into memory, and returns an error if
// Restore would refuse that state. It writes nothing.
func CheckRestore(load Loader) error { return load.loadInto(store.New(store.Options{}), newUUID()) }

// loadInto calls load to fill s, and turns the result into the state of a new cluster with the given ID.
func (load Loader) loadInto(s *store.Store, id string) error {
	commands, err := load(s, id)
	if err != nil {
		return err
	}
	if err := resetCluster(s, id, commands); err != nil {
		return fmt.Errorf("restore: %w", err)
	}
	return nil
}

// resetCluster turns the loaded state in s into that of a new cluster with the given ID, and applies
// commands to it. It deletes the old cluster's internal records, such as its members. Only the list
// of predecessors is kept, and the old cluster is added to it.
func resetCluster(s *store.Store, id string, commands []store.Command) error {
	old, incarnation := s.Cluster()
	if old == "" {
		return errors.New("the state is empty")
	}
	var predecessors []byte
	if v, err := s.View(systemTenant, 0); err == nil {
		predecessors, _, _ = v.Record(store.PredecessorsRecord)
		commands = append(commands, store.Command{Kind: store.KindDeleteTenant, Tenant: systemTenant, Actor: actor})
	}
	predecessors = store.AppendPredecessor(predecessors, store.Predecessor{Cluster: store.ClusterDigest(old), Incarnation: incarnation, Revision: s.Revision()})
	commands = append(commands,
		store.Command{Kind: store.KindCreateTenant, Tenant: systemTenant, Actor: actor},
		store.Command{Kind: store.KindWrite, Tenant: systemTenant, Actor: actor, Records: []store.RecordUpdate{{Key: store.PredecessorsRecord, Value: predecessors}}})
	s.SetCluster(id, newSecret())
	// Each command gets its own entry, because one entry cannot delete and create the same tenant.
	for _, c := range commands {
		e := store.Entry{Commands: []store.Command{c}}
		if err := s.Apply(s.Revision()+1, e.Append(nil))[0].Err(); err != nil {
			return err
		}
	}
	return nil
}

// removeFresh deletes the files in cfg.DataDir if they belong to a node that has never been in a
// cluster. If the process crashes halfway, the remaining files are still those of a fresh node.
func removeFresh(cfg Config) error {
	text, _ := (&dataDir{path: cfg.DataDir}).Load()
	if id, err := readIdentity(text, cfg.NodeID); err != nil || stageOf(id, false) != Fresh {
		// Leave it to checkEmpty to refuse the directory.
		return nil
	}
	d, err := openState(&cfg)
	if err != nil {
		return err
	}
	defer func() { _ = d.close() }()
	last, logErr := d.log.LastIndex()
	covered, err := d.snaps.newest()
	if err := errors.Join(logErr, err); err != nil || stageOf(d.dir.id, last > 0 || covered > 0) != Fresh {
		return err
	}
	for _, name := range append([]string{"audit", "node.json.tmp", probeFile, timeFile}, stateFiles...) {
		if err := os.RemoveAll(d.dir.file(name)); err != nil {
			return err
		}
	}
	return nil
}

// removeInterrupted deletes the files that an interrupted Restore has left in path. It does nothing
// if path contains other files, too.
func removeInterrupted(path string) (err error) {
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

// createRestored creates the data directory of a node with the state of s.
func createRestored(cfg *Config, s *store.Store) (err error) {
	_, statErr := os.Stat(cfg.DataDir)
	isNew := statErr != nil
	// The new files get the owner of the data directory or, if that is new, of its parent.
	ownerDir := cfg.DataDir
	if isNew {
		ownerDir = filepath.Dir(ownerDir)
	}
	if err := os.MkdirAll(cfg.DataDir, 0o700); err != nil {
		return err
	}
	dir := &dataDir{path: cfg.DataDir}
	dir.lock, err = lockFile(dir.file("LOCK"))
	if err != nil {
		return err
	}
	defer func() { _ = dir.close() }()
	// Check again under the lock, because another process may have used the directory since then.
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
	staged := *cfg
	staged.DataDir = dir.file(stagingDir)
	if err := writeState(&staged, s); err != nil {
		return err
	}
	err = dir.publish()
	chownLike(ownerDir, dir.path)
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

// writeState creates the files of a node that is the only member of the cluster of s.
func writeState(cfg *Config, s *store.Store) error {
	d, err := openState(cfg)
	if err != nil {
		return err
	}
	return errors.Join(d.writeState(cfg, s), d.close())
}

// writeState writes s as a snapshot of term 1, and saves that term and the cluster's ID.
func (d *disk) writeState(cfg *Config, s *store.Store) error {
	const term = 1
	self := raft.Configuration{Servers: []raft.Server{{ID: raft.ServerID(cfg.NodeID), Address: cfg.recoveredAddr()}}}
	_, trans := raft.NewInmemTransport(cfg.recoveredAddr())
	sink, err := d.snaps.Create(raft.SnapshotVersionMax, s.Revision(), term, self, 1, trans)
	if err != nil {
		return err
	}
	if err := (fsmSnapshot{s.Capture()}).Persist(sink); err != nil {
		return errors.Join(err, sink.Cancel())
	}
	if err := sink.Close(); err != nil {
		return err
	}
	if err := d.stable.SetUint64([]byte("CurrentTerm"), term); err != nil {
		return err
	}
	id, _ := s.Cluster()
	return d.identity.setCluster(id)
}
