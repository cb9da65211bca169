package disk

import (
	"slices"
	"sort"
	"sync"
)

// commandIndex tracks which log indexes hold commands, in order to map a log index to a revision of the
// store. No-op, barrier and configuration entries never reach the state machine, so their indexes never
// become revisions.
type commandIndex struct {
	// mu guards the fields below.
	mu sync.Mutex
	// runs lists the ranges of indexes that hold no commands. The ranges are sorted, and neither
	// overlap nor touch.
	runs []run

	// snapshotIndex is the last log index in the restored snapshot, and snapshotCommand is the index of its
	// last command. Ranges below snapshotIndex are ignored.
	snapshotIndex, snapshotCommand uint64
}

// run is a range of log indexes that includes both lo and hi.
type run struct{ lo, hi uint64 }

// addNonCommands records that the indexes lo to hi hold no commands.
func (c *commandIndex) addNonCommands(lo, hi uint64) {
	if lo > hi {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	// Merge the new run with runs[i:j], which overlap or touch it.
	i := sort.Search(len(c.runs), func(i int) bool { return c.runs[i].hi+1 >= lo })
	j := i
	for j < len(c.runs) && c.runs[j].lo <= hi+1 {
		lo, hi = min(lo, c.runs[j].lo), max(hi, c.runs[j].hi)
		j++
	}
	c.runs = slices.Replace(c.runs, i, j, run{lo, hi})
}

// restored records that a snapshot has replaced the state. The arguments are the log indexes of the
// snapshot's last entry and of its last command.
func (c *commandIndex) restored(index, command uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.snapshotIndex, c.snapshotCommand = index, command
}

// truncate forgets all entries from the given index on. It is called when a follower's log is truncated.
func (c *commandIndex) truncate(index uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for n := len(c.runs); n > 0 && c.runs[n-1].hi >= index; n = len(c.runs) {
		if c.runs[n-1].lo < index {
			c.runs[n-1].hi = index - 1
			return
		}
		c.runs = c.runs[:n-1]
	}
}

// forgetBefore forgets runs that end below index. Do not call lastCommand for
// such indexes afterward.
func (c *commandIndex) forgetBefore(index uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	n := 0
	for n < len(c.runs) && c.runs[n].hi < index {
		n++
	}
	c.runs = slices.Delete(c.runs, 0, n)
}

// lastCommand returns the index of the last command at or before the given index, or 0 if there is none.
func (c *commandIndex) lastCommand(index uint64) uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	i := sort.Search(len(c.runs), func(i int) bool { return c.runs[i].hi >= index })
	if i < len(c.runs) && c.runs[i].lo <= index {
		index = c.runs[i].lo - 1
	}
	if index <= c.snapshotIndex {
		index = min(index, c.snapshotCommand)
	}
	return index
}
