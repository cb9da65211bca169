package disk

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime/debug"
	"testing"

	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"

	"github.com/pemba-authz/pemba/test/harness"
)

// logFileWith returns the path and the content of a log file with the given number of entries.
func logFileWith(t *testing.T, entries uint64) (path string, sound []byte) {
	t.Helper()
	path = filepath.Join(t.TempDir(), "raft.db")
	f := harness.Must(OpenLogFile(path))
	harness.Must(0, f.SetUint64(termKey, 2))
	var logs []*raft.Log
	for i := range entries {
		logs = append(logs, &raft.Log{Index: i + 1, Term: 2, Data: bytes.Repeat([]byte("data"), 20)})
	}
	harness.Must(0, errors.Join(f.StoreLogs(WithChecksums(logs)), f.Close()))
	return path, harness.Must(os.ReadFile(path))
}

// A corrupt meta page may be the newer of the two, and the last write would then be lost.
func TestCheckBolt_RejectsAnyCorruptionOfAMetaPage(t *testing.T) {
	path, sound := logFileWith(t, 6)
	for page := range 2 {
		for i := range 64 {
			corruptFile(t, path, func([]byte) []byte {
				b := bytes.Clone(sound)
				b[page*os.Getpagesize()+boltHeader+i] ^= 1
				return b
			})
			if err := checkBolt(path); err == nil {
				t.Errorf("meta %d, byte %d: accepted", page, i)
			}
		}
	}
}

// bbolt must be able to use every file that checkBolt accepts. Otherwise it would panic in a
// goroutine where the panic cannot be recovered. The test flips every bit of the page headers and
// inline buckets of a short log.
func TestCheckBolt_AcceptsOnlyWhatBoltDoes(t *testing.T) {
	harness.SkipUnderRace(t)
	if testing.Short() {
		t.Skip("damages every byte of every page header")
	}
	path, sound := logFileWith(t, 6)
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	accepted := 0
	for i := range sound {
		if i%os.Getpagesize() >= 16*boltHeader {
			continue
		}
		for _, bit := range []int{3, i % 8} {
			corruptFile(t, path, func([]byte) []byte {
				b := bytes.Clone(sound)
				b[i] ^= 1 << bit
				return b
			})
			if checkBolt(path) != nil {
				continue
			}
			accepted++
			if err := useBolt(path); err != nil {
				t.Errorf("byte %d, bit %d: accepted, but %v", i, bit, err)
			}
		}
	}
	t.Logf("%d accepted", accepted)
}

// useBolt checks, reads and writes a file as bbolt does.
func useBolt(path string) (err error) {
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("panic: %v", r)
		}
	}()
	db, err := bbolt.Open(path, 0o600, &bbolt.Options{NoSync: true, NoFreelistSync: true, FreelistType: bbolt.FreelistMapType})
	if err != nil {
		return err
	}
	defer db.Close()
	return db.Update(func(tx *bbolt.Tx) error {
		for err := range tx.Check() {
			return err
		}
		return errors.Join(tx.Bucket([]byte("logs")).Put([]byte("zz"), make([]byte, 5000)), tx.Bucket([]byte("conf")).Put([]byte("zz"), nil))
	})
}

// Without countFits, a page whose element count is too low by one would look valid, and the last log entry
// would be lost.
func TestCheckBolt_LostElementRejected(t *testing.T) {
	path, sound := logFileWith(t, 200)
	b := &boltFile{f: harness.Must(os.Open(path)), size: int64(len(sound)), seen: map[uint64]bool{}}
	defer b.f.Close()
	root := harness.Must(b.readMeta())
	if err := b.walk(root, new(keyOrder)); err != nil {
		t.Fatal(err)
	}
	tried := 0
	for page := range b.seen {
		at := int64(page) * b.pageSize
		count := nativeEndian.Uint16(sound[at+10:])
		if nativeEndian.Uint64(sound[at:]) != page || count == 0 {
			continue // it is an overflow page
		}
		tried++
		corruptFile(t, path, func([]byte) []byte {
			d := bytes.Clone(sound)
			nativeEndian.PutUint16(d[at+10:], count-1)
			return d
		})
		if err := checkBolt(path); err == nil {
			t.Errorf("page %d with %d of %d elements is accepted", page, count-1, count)
		}
	}
	if tried < 3 {
		t.Errorf("only %d pages are in use", tried)
	}
}

// writesOnUnlock is a lock that calls write whenever it is released, and counts how often that happens.
type writesOnUnlock struct {
	write   func()
	unlocks int
}

func (*writesOnUnlock) Lock() {}

func (w *writesOnUnlock) Unlock() {
	w.unlocks++
	w.write()
}

func TestCheckBoltInUse_BlocksWritesOnlyAfterADeletion(t *testing.T) {
	f := harness.Must(OpenLogFile(filepath.Join(t.TempDir(), "raft.db")))
	defer f.Close()
	var last uint64
	appendEntries := func() {
		for range 100 {
			last++
			harness.Must(0, errors.Join(f.StoreLog(&raft.Log{Index: last, Data: make([]byte, 500)}), f.SetUint64([]byte("term"), last)))
		}
	}
	appendEntries()
	appends := &writesOnUnlock{write: appendEntries}
	if err := checkBoltInUse(f.path, appends); err != nil || appends.unlocks != 1 {
		t.Errorf("beside appends: got the error %v and %d locks, want no error and 1 lock", err, appends.unlocks)
	}
	deletions := &writesOnUnlock{write: func() {
		harness.Must(0, f.DeleteRange(1, last))
		appendEntries()
	}}
	if err := checkBoltInUse(f.path, deletions); err != nil || deletions.unlocks != 2 {
		t.Errorf("beside a deletion: got the error %v and %d locks, want no error and 2 locks", err, deletions.unlocks)
	}
}
