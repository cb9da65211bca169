package disk

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"hash/crc32"
	"maps"
	"sync"

	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
)

// A RecordStore is the part of raft.StableStore that Values needs. Set must be atomic and durable.
type RecordStore interface {
	Get(key []byte) ([]byte, error)
	Set(key, record []byte) error
}

// Values stores a few small values, such as Raft's term and vote. It implements raft.StableStore, and is safe
// for concurrent use.
//
// All values share one record with a checksum. So corruption of any value is detected, and several values can
// change atomically. After OpenValues, reads are served from memory.
type Values struct {
	store RecordStore

	// mu guards current, and is held while the record is written.
	mu      sync.Mutex
	current map[string][]byte
}

// valuesKey is the key of the record that holds all values: a JSON object, followed by its CRC-32C.
var valuesKey = []byte("pemba.values")

// OpenValues reads and verifies the values in store. A new store has none.
func OpenValues(store RecordStore) (*Values, error) {
	current, err := readValues(store)
	if err != nil {
		return nil, err
	}
	return &Values{store: store, current: current}, nil
}

// Get returns the value of key, or raftboltdb.ErrKeyNotFound.
func (v *Values) Get(key []byte) ([]byte, error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	value, ok := v.current[string(key)]
	if !ok {
		return nil, raftboltdb.ErrKeyNotFound
	}
	return bytes.Clone(value), nil
}

// Set stores a value durably.
func (v *Values) Set(key, value []byte) error {
	return v.setAll(map[string][]byte{string(key): bytes.Clone(value)})
}

// GetUint64 implements raft.StableStore.
func (v *Values) GetUint64(key []byte) (uint64, error) {
	value, err := v.Get(key)
	if err != nil {
		return 0, err
	}
	return binary.BigEndian.Uint64(value), nil
}

// SetUint64 implements raft.StableStore.
func (v *Values) SetUint64(key []byte, value uint64) error { return v.Set(key, encodeUint64(value)) }

func encodeUint64(value uint64) []byte { return binary.BigEndian.AppendUint64(nil, value) }

// setAll stores the given values in one atomic write. It retains the slices.
func (v *Values) setAll(changed map[string][]byte) error {
	v.mu.Lock()
	defer v.mu.Unlock()
	next := maps.Clone(v.current)
	maps.Copy(next, changed)
	text, err := json.Marshal(next)
	if err != nil {
		return err
	}
	if err := v.store.Set(valuesKey, binary.LittleEndian.AppendUint32(text, crc32.Checksum(text, castagnoli))); err != nil {
		return err
	}
	v.current = next
	return nil
}

// verify checks that the stored values match the copies in memory.
func (v *Values) verify() error {
	v.mu.Lock()
	defer v.mu.Unlock()
	stored, err := readValues(v.store)
	if err != nil {
		return err
	}
	if !maps.EqualFunc(stored, v.current, bytes.Equal) {
		return errors.New("the term and the vote are missing or out of date")
	}
	return nil
}

func readValues(store RecordStore) (map[string][]byte, error) {
	values := map[string][]byte{}
	record, err := store.Get(valuesKey)
	// Each store implementation has its own "not found" error, so compare the text, as Raft does.
	if err != nil && err.Error() == raftboltdb.ErrKeyNotFound.Error() {
		return values, nil
	}
	if err != nil {
		return nil, err
	}
	end := len(record) - crc32.Size
	if end < 0 || binary.LittleEndian.Uint32(record[end:]) != crc32.Checksum(record[:end], castagnoli) {
		return nil, errors.New("the checksum of the term and the vote does not match")
	}
	err = json.Unmarshal(record[:end], &values)
	return values, err
}
