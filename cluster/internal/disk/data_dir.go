package disk

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/pemba-authz/pemba/internal/system"
)

// dataDir is the data directory of one node, locked while open:
//
//	LOCK         flock, held by the running process
//	node.json    identity of the node
//	raft.db      the Raft log, term and vote (bbolt)
//	probe        written to measure the disk; holds no data
//	time         the saved watermark
//	snapshots/   Raft snapshots
//	audit/       the audit trail
type dataDir struct {
	path string
	lock *os.File
	id   Identity // the content of node.json when the directory was opened
}

func (d *dataDir) file(name string) string { return filepath.Join(d.path, name) }

// CheckFormat checks that the data directory at path has a supported format. If not, the error wraps
// store.ErrOlderVersion or store.ErrNewerVersion. Other problems are not reported until the directory is
// opened.
//
// CheckFormat neither locks nor modifies the directory, so the version that wrote it can still use it.
func CheckFormat(path string) error {
	text, err := (&dataDir{path: path}).Load()
	if err != nil {
		return nil
	}
	if err := checkIdentityFormat(text); err != nil {
		return fmt.Errorf("the data directory %s cannot be used: %w", path, err)
	}
	return nil
}

// openDir creates and locks the directory and checks that it belongs to nodeID.
func openDir(path, nodeID string) (*dataDir, error) {
	if err := CheckFormat(path); err != nil {
		return nil, err
	}
	if err := os.MkdirAll(path, 0o700); err != nil {
		return nil, fmt.Errorf("open data dir: %w", err)
	}
	d := &dataDir{path: path}
	var err error
	d.lock, err = lockFile(d.file("LOCK"))
	if err != nil {
		return nil, fmt.Errorf("open data dir %s: %w", path, err)
	}
	if err := d.identify(nodeID); err != nil {
		_ = d.close()
		return nil, err
	}
	return d, nil
}

func (d *dataDir) close() error { return d.lock.Close() }

// identify reads node.json, or writes it into a fresh directory.
func (d *dataDir) identify(nodeID string) error {
	name := d.file("node.json")
	text, err := d.Load()
	if err != nil {
		return fmt.Errorf("read identity: %w", err)
	}
	if text == nil {
		return d.claim(nodeID)
	}
	d.id, err = readIdentity(text, nodeID)
	switch {
	case errors.Is(err, errNoIdentity):
		return &CorruptError{name, err}
	case err != nil:
		return fmt.Errorf("%s: %w", name, err)
	}
	return nil
}

// claim writes a new identity to a directory that has no node.json. It fails if the directory contains Raft
// data, which means that node.json has been lost.
func (d *dataDir) claim(nodeID string) error {
	for _, name := range []string{"raft.db", "snapshots", stagingDir} {
		if _, err := os.Stat(d.file(name)); err == nil {
			return &CorruptError{d.file("node.json"), fmt.Errorf("it is missing, but %s is there", name)}
		}
	}
	d.id = newIdentity(nodeID)
	return saveIdentity(d, d.id)
}

// Load returns the content of node.json, or nil if the file does not exist.
func (d *dataDir) Load() ([]byte, error) {
	text, err := os.ReadFile(d.file("node.json"))
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	return text, err
}

// Save replaces node.json durably.
func (d *dataDir) Save(text []byte) error {
	if err := system.WriteFileAtomic(d.file("node.json"), d.file("node.json"), text, time.Time{}); err != nil {
		return fmt.Errorf("write identity: %w", err)
	}
	return nil
}
