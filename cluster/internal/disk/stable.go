package disk

import (
	"github.com/hashicorp/raft"
)

// termKey is the key under which Raft stores its current term.
var termKey = []byte("CurrentTerm")

// stableStore stores Raft's term and vote. It fails the node if a write fails or hangs.
type stableStore struct {
	raft.StableStore
	disk *Disk
}

func (s stableStore) Set(key, val []byte) error {
	return s.disk.watch("write the vote", func() error { return s.StableStore.Set(key, val) })
}

func (s stableStore) SetUint64(key []byte, val uint64) error {
	return s.disk.watch("write the term", func() error { return s.StableStore.SetUint64(key, val) })
}

// HasState reports whether Raft has any state on this disk.
//
// It first cleans up after a crash in the middle of a bootstrap. Raft writes term 1 first and the initial
// configuration second. If only the term is there, HasState resets it to 0, so that the node is fresh again.
func (d *Disk) HasState() (bool, error) {
	last, err := d.LastEntry()
	if err != nil {
		return false, err
	}
	if term, err := d.Stable.GetUint64(termKey); err == nil && term == 1 && last.Index == 0 {
		return false, d.Stable.SetUint64(termKey, 0)
	}
	return raft.HasExistingState(d.Log, d.Stable, d.Snapshots)
}
