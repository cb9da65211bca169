package disk

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"maps"
	"runtime/debug"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"

	"github.com/pemba-authz/pemba/internal/system/faulty"
)

// LogFile is raft.db, which holds Raft's log and a few values, such as the term and the vote. It
// turns bbolt's panics and memory faults into errors. It is safe for concurrent use.
//
// All values are in one record with a checksum, so that none can change or disappear unnoticed.
// After the file has been opened, they are read from memory.
type LogFile struct {
	path string

	// mu is held for reading while bolt is in use, and for writing to keep it from changing the file.
	mu   sync.RWMutex
	bolt *raftboltdb.BoltStore

	// valuesMu guards values, and is held while they are written. It must be locked before mu.
	valuesMu sync.Mutex
	values   map[string][]byte
}

// valuesKey is the key of the record that holds all values: a JSON object, followed by its CRC-32C.
var valuesKey = []byte("pemba.values")

// errBadPage is wrapped by the error of an operation in which bbolt has panicked.
var errBadPage = errors.New("a page is damaged")

// OpenLogFile opens raft.db after verifying all pages of its trees, and its values.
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
	f.values, err = f.readValues()
	if err != nil {
		return nil, errors.Join(&CorruptError{path, err}, f.Close())
	}
	return f, nil
}

func newBolt(path string) (*raftboltdb.BoltStore, error) {
	return raftboltdb.New(raftboltdb.Options{
		Path:        path,
		NoSync:      faulty.NoSync,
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

// use calls operation with the file.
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

// Get returns the value of key, or raftboltdb.ErrKeyNotFound.
func (f *LogFile) Get(key []byte) ([]byte, error) {
	f.valuesMu.Lock()
	defer f.valuesMu.Unlock()
	value, ok := f.values[string(key)]
	if !ok {
		return nil, raftboltdb.ErrKeyNotFound
	}
	return bytes.Clone(value), nil
}

// Set stores a value durably.
func (f *LogFile) Set(key, value []byte) error {
	f.valuesMu.Lock()
	defer f.valuesMu.Unlock()
	next := maps.Clone(f.values)
	next[string(key)] = bytes.Clone(value)
	if err := f.use(func(b *raftboltdb.BoltStore) error { return writeValues(b, next) }); err != nil {
		return err
	}
	f.values = next
	return nil
}

// GetUint64 implements raft.StableStore.
func (f *LogFile) GetUint64(key []byte) (uint64, error) {
	value, err := f.Get(key)
	if err != nil {
		return 0, err
	}
	return binary.BigEndian.Uint64(value), nil
}

// SetUint64 implements raft.StableStore.
func (f *LogFile) SetUint64(key []byte, value uint64) error {
	return f.Set(key, binary.BigEndian.AppendUint64(nil, value))
}

func writeValues(to *raftboltdb.BoltStore, values map[string][]byte) error {
	text, err := json.Marshal(values)
	if err != nil {
		return err
	}
	return to.Set(valuesKey, binary.LittleEndian.AppendUint32(text, crc32.Checksum(text, castagnoli)))
}

// readValues reads and verifies the values in the file. A new file has none.
func (f *LogFile) readValues() (map[string][]byte, error) {
	values := map[string][]byte{}
	err := f.use(func(b *raftboltdb.BoltStore) error {
		record, err := b.Get(valuesKey)
		if errors.Is(err, raftboltdb.ErrKeyNotFound) {
			return nil
		}
		if err != nil {
			return err
		}
		end := len(record) - crc32.Size
		if end < 0 || binary.LittleEndian.Uint32(record[end:]) != crc32.Checksum(record[:end], castagnoli) {
			return errors.New("the checksum of the term and the vote does not match")
		}
		return json.Unmarshal(record[:end], &values)
	})
	return values, err
}

// verify returns an error unless the pages of the file are valid, and it holds the same values as memory.
// It does not verify the entries.
func (f *LogFile) verify() error {
	if err := checkBoltInUse(f.path, &f.mu); err != nil {
		return err
	}
	f.valuesMu.Lock()
	defer f.valuesMu.Unlock()
	stored, err := f.readValues()
	if err == nil && !maps.EqualFunc(stored, f.values, bytes.Equal) {
		err = errors.New("the term and the vote are missing or out of date")
	}
	return err
}

// Close closes the file.
func (f *LogFile) Close() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.bolt.Close()
}
