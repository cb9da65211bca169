package cluster

import "github.com/hashicorp/raft"

// recentBytes limits the size of the entries in recentEntries.
const recentBytes = 8 << 20

// recentEntries holds the newest entries of the log. They are the second copy of entries that have
// not been applied or sent yet, so they are read only if the file is damaged. It is not safe for
// concurrent use.
type recentEntries struct {
	// entries have consecutive indexes.
	entries []*raft.Log
	bytes   int
}

func recentSize(e *raft.Log) int { return len(e.Data) + 2*entryOverhead }

// add appends e, which must not change afterwards, and forgets the oldest entries.
func (r *recentEntries) add(e *raft.Log) {
	if n := len(r.entries); n > 0 && r.entries[n-1].Index+1 != e.Index {
		r.truncate(0)
	}
	r.entries = append(r.entries, e)
	r.bytes += recentSize(e)
	for r.bytes > recentBytes {
		r.bytes -= recentSize(r.entries[0])
		r.entries[0] = nil
		r.entries = r.entries[1:]
	}
}

// truncate forgets the entries from index on.
func (r *recentEntries) truncate(index uint64) {
	for n := len(r.entries); n > 0 && r.entries[n-1].Index >= index; n-- {
		r.bytes -= recentSize(r.entries[n-1])
		r.entries[n-1] = nil
		r.entries = r.entries[:n-1]
	}
}

// get returns the entry at index, or nil if it is not among the recent ones.
func (r *recentEntries) get(index uint64) *raft.Log {
	if len(r.entries) == 0 || index < r.entries[0].Index || index-r.entries[0].Index >= uint64(len(r.entries)) {
		return nil
	}
	return r.entries[index-r.entries[0].Index]
}
