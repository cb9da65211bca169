// Package disk manages a node's files: its identity, Raft's log and snapshots, the audit trail and the saved
// watermark. It verifies everything that it reads, and measures the latency and the free space of the disk.
// Only this package and package transport depend on internals of hashicorp/raft and bbolt.
package disk

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"

	"github.com/pemba-authz/pemba/audit"
	"github.com/pemba-authz/pemba/cluster/member"
	"github.com/pemba-authz/pemba/internal/system"
)

// Options configures a Disk. See the fields of the same names in cluster.Config for details.
type Options struct {
	NodeID  string
	DataDir string
	// Stores, if set, is used instead of the files in DataDir.
	Stores                                    *Stores
	WrapLog                                   func(raft.LogStore) raft.LogStore
	FreeDisk                                  func() (free, size int64, err error)
	MinFreeDisk, SnapshotBytes, TrailingBytes int64
	OnSync                                    func(time.Duration)
	AuditDir                                  string
	Audit                                     audit.Options
	// Logger is also passed to Raft's snapshot store.
	Logger hclog.Logger

	// Fail is called if the node cannot continue. OnCorruption is called if a running node finds corruption
	// but can continue. Both may be called from any goroutine and more than once, and must not block.
	Fail         func(error)
	OnCorruption func(*CorruptError)
	// Stop is closed when the node stops. That aborts the snapshots being written.
	Stop <-chan struct{}
}

// Stores holds replacements for the files of the data directory, such as Raft's in-memory stores. The caller
// is responsible for closing them.
type Stores struct {
	Log raft.LogStore
	// Stable stores the term and the vote; see Values.
	Stable    raft.StableStore
	Snapshots raft.SnapshotStore
	// Identity stores the node's identity. If it is nil, each Disk gets a new identity.
	Identity IdentityStore
	// Probe simulates a synced write, to measure the disk's latency. The default returns immediately.
	Probe func() error
}

// Disk is the persistent state of a node. It is safe for concurrent use.
type Disk struct {
	Identity  *IdentityFile
	Log       *Log
	Stable    raft.StableStore
	Snapshots *Snapshots
	// Trail is nil if the node has no audit trail.
	Trail *audit.Trail

	opts Options
	// dir and bolt are nil if Options.Stores is used.
	dir   *dataDir
	bolt  *LogFile
	meter meter
	// level is the highest feature level that RaiseLevel has recorded since the start.
	level atomic.Int64
	// raft is nil until Raft has started. Until then, corruption is returned as an error, but not reported to
	// Options.OnCorruption.
	raft atomic.Pointer[raft.Raft]
}

// diskKey is the key under which raft.db stores the disk ID. It must match the ID in node.json.
var diskKey = []byte("pemba.disk_id")

// Open opens and locks the node's persistent state. The caller must call Scan before Raft uses it.
func Open(opts Options) (*Disk, error) {
	d, err := openState(opts)
	if err != nil || (opts.AuditDir == "" && d.dir == nil) {
		return d, err
	}
	opts.Audit.OnCorruption = func(file string, cause error) { opts.OnCorruption(&CorruptError{file, cause}) }
	d.Trail, err = audit.Open(cmp.Or(opts.AuditDir, filepath.Join(opts.DataDir, "audit")), opts.Audit)
	if err != nil {
		return nil, errors.Join(err, d.Close())
	}
	return d, nil
}

// openState opens everything but the audit trail.
func openState(opts Options) (*Disk, error) {
	d := &Disk{opts: opts}
	d.Snapshots = &Snapshots{disk: d}
	open := d.openFiles
	if opts.Stores != nil {
		open = d.openStores
	}
	if err := open(); err != nil {
		_ = d.Close()
		return nil, err
	}
	return d, nil
}

// openStores opens Options.Stores.
func (d *Disk) openStores() error {
	stores := d.opts.Stores
	values, err := OpenValues(stores.Stable)
	if err != nil {
		return fmt.Errorf("read the term and the vote: %w", err)
	}
	d.Snapshots.SnapshotStore = stores.Snapshots
	d.use(stores.Log, values)
	d.Identity, err = openIdentity(cmp.Or[IdentityStore](stores.Identity, &MemoryIdentity{}), d.opts.NodeID, d.opts.Fail)
	return err
}

// openFiles opens and verifies the data directory.
func (d *Disk) openFiles() (err error) {
	d.dir, err = openDir(d.opts.DataDir, d.opts.NodeID)
	if err != nil {
		return err
	}
	d.Identity = &IdentityFile{store: d.dir, id: d.dir.id, fail: d.opts.Fail}

	if err := d.Snapshots.openDir(d.dir.file("snapshots")); err != nil {
		return err
	}
	if err := d.checkPresent(); err != nil {
		return err
	}

	d.bolt, err = OpenLogFile(d.logName())
	if err != nil {
		return err
	}
	d.use(d.bolt, d.bolt.Values)

	if err := d.ensureDiskID(); err != nil {
		return err
	}
	if err := system.SyncDir(d.dir.path); err != nil {
		return err
	}
	return d.checkLog()
}

// use sets d.Log and d.Stable. It wraps the given stores so that writes are timed and reads are verified.
func (d *Disk) use(log raft.LogStore, values *Values) {
	if d.opts.WrapLog != nil {
		log = d.opts.WrapLog(log)
	}
	d.Log = &Log{inner: log, disk: d, trailing: trailingLog{keep: d.opts.TrailingBytes}, onFull: make(chan struct{}, 1), writing: make(chanMutex, 1)}
	d.Stable = &stableStore{Values: values, disk: d}
}

// Attach connects the disk to a Raft instance that has just started. From then on, corruption is reported to
// Options.OnCorruption. firstNeeded must return the first log index that a follower still needs, or 0 if
// there is none.
func (d *Disk) Attach(r *raft.Raft, firstNeeded func() uint64) {
	d.Log.firstNeeded.Store(&firstNeeded)
	d.raft.Store(r)
}

// FeatureLevel returns the feature level at which the files may be written. It is 1 until RaiseLevel is called.
func (d *Disk) FeatureLevel() int { return max(int(d.level.Load()), 1) }

// RaiseLevel records that the data has reached a feature level. It first saves the matching format version in
// node.json, which makes older versions of pemba reject the directory instead of misreading it. Errors are
// also passed to Options.Fail. RaiseLevel must not be called concurrently.
func (d *Disk) RaiseLevel(level int) error {
	if level <= d.FeatureLevel() {
		return nil
	}
	err := d.Identity.Change(func(id *Identity) error {
		// Never lower the format: after a restart, the node replays commands from earlier levels.
		id.Format = max(id.Format, Formats.At(level))
		return nil
	})
	if err != nil {
		return err
	}
	d.level.Store(int64(level))
	return nil
}

// Verify reads everything that the node would need after a restart, and reports corruption to
// Options.OnCorruption.
func (d *Disk) Verify(ctx context.Context) {
	if err := d.Identity.verify(); err != nil && !system.IsOutOfResources(err) {
		d.opts.OnCorruption(&CorruptError{filepath.Join(d.opts.DataDir, "node.json"), err})
	}
	d.Snapshots.verifyNewest()
	if corruption := d.Log.verify(ctx); corruption != nil {
		d.opts.OnCorruption(corruption)
	} else if d.bolt != nil {
		if err := d.bolt.verify(); err != nil && !system.IsOutOfResources(err) {
			d.opts.OnCorruption(d.Log.corrupt(err))
		}
	}
}

// LastEntry returns the position of the last entry in the log or the snapshot, whichever is later.
func (d *Disk) LastEntry() (Position, error) {
	meta, err := d.Snapshots.Newest()
	if last := d.Log.lastPosition(); last.Index >= meta.Index {
		return last, err
	}
	return Position{meta.Term, meta.Index}, err
}

// Corrupt wraps err in a *CorruptError for the log file.
func (d *Disk) Corrupt(err error) error { return d.Log.corrupt(err) }

// whyRequired explains why raft.db must already exist and contain a disk ID, by describing a sign that the
// directory has been used before. It returns "" if the directory may be fresh.
func (d *Disk) whyRequired() (string, error) {
	if why := whyLogRequired(d.dir.id); why != "" {
		return why, nil
	}
	newest, err := d.Snapshots.Newest()
	if err != nil || newest.Index == 0 {
		return "", err
	}
	return fmt.Sprintf("there is a snapshot up to entry %d", newest.Index), nil
}

// dataLostError returns the error for a raft.db that lacks required data.
func (d *Disk) dataLostError(what, why string) error {
	return &CorruptError{d.logName(), fmt.Errorf("%s, but %s", what, why)}
}

// checkPresent returns an error if raft.db is required but missing. It must run
// before bbolt creates a new one.
func (d *Disk) checkPresent() error {
	why, err := d.whyRequired()
	if err != nil || why == "" {
		return err
	}
	info, err := os.Stat(d.logName())
	switch {
	case errors.Is(err, os.ErrNotExist):
		return d.dataLostError("it is missing", why)
	case err == nil && info.Size() == 0:
		return d.dataLostError("it is empty", why)
	}
	return err
}

// ensureDiskID writes the disk ID into a fresh raft.db, or verifies it.
func (d *Disk) ensureDiskID() error {
	id, err := d.bolt.Get(diskKey)
	switch {
	case err == nil && string(id) == d.dir.id.DiskID:
		return nil
	case err == nil:
		return fmt.Errorf("%s and node.json next to it belong to different nodes: %w", d.logName(), ErrForeignDir)
	case !errors.Is(err, raftboltdb.ErrKeyNotFound):
		return fmt.Errorf("read %s: %w", d.logName(), err)
	}

	// raft.db has no disk ID, which is only valid if it is fresh.
	why, err := d.whyRequired()
	if err != nil {
		return err
	}
	if why != "" {
		return d.dataLostError("it does not name its owner", why)
	}
	if last, err := d.bolt.LastIndex(); err != nil || last > 0 {
		return &CorruptError{d.logName(), errors.Join(errors.New("it has entries but not its owner's id"), err)}
	}

	return d.bolt.Set(diskKey, []byte(d.dir.id.DiskID))
}

// checkLog returns an error if the directory has lost its Raft data. An empty log is valid only if there is a
// snapshot or the node is not a member yet.
func (d *Disk) checkLog() error {
	why, err := d.whyRequired()
	if err != nil || why == "" || d.dir.id.Stage(false) != member.InCluster {
		return err
	}
	last, err := d.bolt.LastIndex()
	if err != nil || last > 0 {
		return err
	}
	newest, err := d.Snapshots.Newest()
	if err != nil {
		return err
	}
	if newest.Index == 0 {
		return d.dataLostError("it has no entries", why)
	}
	return nil
}

// logName returns the name of the log for error messages.
func (d *Disk) logName() string {
	if d.dir == nil {
		return "the log"
	}
	return d.dir.file("raft.db")
}

// Close closes the files and unlocks the directory.
func (d *Disk) Close() error {
	var err error
	if d.Trail != nil {
		err = d.Trail.Close()
	}
	if d.bolt != nil {
		err = errors.Join(err, d.bolt.Close())
	}
	if d.dir != nil {
		err = errors.Join(err, d.dir.close())
	}
	return err
}
