package disk

import (
	"errors"
	"fmt"
	"runtime/debug"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"
)

// LogFile is raft.db, which holds Raft's log and the Values. It turns bbolt's panics and memory faults
// into errors. It is safe for concurrent use.
type LogFile struct {
	*Values
	path string

	// mu is read-locked for every operation on bolt. Verification write-locks it to keep the file from
	// changing.
	mu   sync.RWMutex
	bolt *raftboltdb.BoltStore
}

// errBadPage is wrapped by the error of an operation in which bbolt has panicked.
var errBadPage = errors.New("a page is corrupt")

// OpenLogFile opens raft.db. It verifies the structure of all pages in use, and the checksum of the term and
// the vote.
func OpenLogFile(path string) (*LogFile, error) {
	if err := checkBolt(path); err != nil {
		return nil, &CorruptError{path, err}
	}

	f := &LogFile{path: path}
	err := catchFaults(func() (err error) {
		f.bolt, err = newBolt(path)
		return err
	})
	if errors.Is(err, errBadPage) {
		return nil, &CorruptError{path, err}
	}
	if err != nil {
		return nil, fmt.Errorf("open %s: %w", path, err)
	}

	f.Values, err = OpenValues(fileRecords{f})
	if err != nil {
		return nil, errors.Join(&CorruptError{path, err}, f.Close())
	}
	return f, nil
}

func newBolt(path string) (*raftboltdb.BoltStore, error) {
	return raftboltdb.New(raftboltdb.Options{
		Path:        path,
		BoltOptions: &bbolt.Options{NoFreelistSync: true, FreelistType: bbolt.FreelistMapType, Timeout: time.Second},
	})
}

// catchFaults calls f, and returns errBadPage if f panics or accesses memory that is not mapped.
func catchFaults(f func() error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("%w: %v", errBadPage, r)
		}
	}()
	return f()
}

// use runs a bbolt operation under the read lock, and converts a panic to an error.
func (f *LogFile) use(operation func(*raftboltdb.BoltStore) error) error {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return catchFaults(func() error { return operation(f.bolt) })
}

// FirstIndex implements raft.LogStore.
func (f *LogFile) FirstIndex() (index uint64, err error) {
	err = f.use(func(b *raftboltdb.BoltStore) (err error) {
		index, err = b.FirstIndex()
		return err
	})
	return index, err
}

// LastIndex implements raft.LogStore.
func (f *LogFile) LastIndex() (index uint64, err error) {
	err = f.use(func(b *raftboltdb.BoltStore) (err error) {
		index, err = b.LastIndex()
		return err
	})
	return index, err
}

// GetLog implements raft.LogStore.
func (f *LogFile) GetLog(index uint64, e *raft.Log) error {
	return f.use(func(b *raftboltdb.BoltStore) error { return b.GetLog(index, e) })
}

// StoreLog implements raft.LogStore.
func (f *LogFile) StoreLog(e *raft.Log) error { return f.StoreLogs([]*raft.Log{e}) }

// StoreLogs implements raft.LogStore.
func (f *LogFile) StoreLogs(logs []*raft.Log) error {
	return f.use(func(b *raftboltdb.BoltStore) error { return b.StoreLogs(logs) })
}

// DeleteRange implements raft.LogStore.
func (f *LogFile) DeleteRange(lo, hi uint64) error {
	return f.use(func(b *raftboltdb.BoltStore) error { return b.DeleteRange(lo, hi) })
}

// fileRecords is the RecordStore of a LogFile.
type fileRecords struct{ file *LogFile }

func (r fileRecords) Get(key []byte) (record []byte, err error) {
	err = r.file.use(func(b *raftboltdb.BoltStore) (err error) {
		record, err = b.Get(key)
		return err
	})
	return record, err
}

func (r fileRecords) Set(key, record []byte) error {
	return r.file.use(func(b *raftboltdb.BoltStore) error { return b.Set(key, record) })
}

// verify checks that the file's pages are valid, and that its term and vote match the values in memory. It
// does not verify the log entries.
func (f *LogFile) verify() error {
	if err := checkBoltInUse(f.path, &f.mu); err != nil {
		return err
	}
	return f.Values.verify()
}

// Close closes the file.
func (f *LogFile) Close() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.bolt.Close()
}
