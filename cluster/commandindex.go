package cluster

import (
	"slices"
	"sort"
	"sync"
)

// commandIndex knows which log indexes hold commands. No-ops, barriers and
// configurations never reach the state machine, so their indexes never become
// the applied revision.
type commandIndex struct {
	// mu guards the fields below.
	mu sync.Mutex
	// runs lists the ranges of indexes that hold no commands. The ranges are sorted, and neither
	// overlap nor touch.
	runs []run

	// snapshotIndex is the last log index that the restored snapshot covers, and snapshotCommand is
	// the index of the last command in that snapshot. Runs below snapshotIndex are not used.
	snapshotIndex, snapshotCommand uint64
}

// run is a range of log indexes that includes both lo and hi.
type run struct{ lo, hi uint64 }

// addNonCommands records that the indexes lo to hi hold no commands.
func (g *commandIndex) addNonCommands(lo, hi uint64) {
	if lo > hi {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	// Merge the new run with runs[i:j], which overlap or touch it.
	i := sort.Search(len(g.runs), func(i int) bool { return g.runs[i].hi+1 >= lo })
	j := i
	for j < len(g.runs) && g.runs[j].lo <= hi+1 {
		lo, hi = min(lo, g.runs[j].lo), max(hi, g.runs[j].hi)
		j++
	}
	g.runs = slices.Replace(g.runs, i, j, run{lo, hi})
}

// restored records that the state was replaced by a snapshot that covers the
// log up to index, with the last command at command.
func (g *commandIndex) restored(index, command uint64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.snapshotIndex, g.snapshotCommand = index, command
}

// truncate forgets everything from index on, because a follower's log is
// truncated there.
func (g *commandIndex) truncate(index uint64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for n := len(g.runs); n > 0 && g.runs[n-1].hi >= index; n = len(g.runs) {
		if g.runs[n-1].lo < index {
			g.runs[n-1].hi = index - 1
			return
		}
		g.runs = g.runs[:n-1]
	}
}

// forgetBefore forgets runs that end below index. Do not call lastCommand for
// such indexes afterwards.
func (g *commandIndex) forgetBefore(index uint64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	n := 0
	for n < len(g.runs) && g.runs[n].hi < index {
		n++
	}
	g.runs = slices.Delete(g.runs, 0, n)
}

// lastCommand returns the highest index up to index that holds a command, 0 if
// there is none.
func (g *commandIndex) lastCommand(index uint64) uint64 {
	g.mu.Lock()
	defer g.mu.Unlock()
	i := sort.Search(len(g.runs), func(i int) bool { return g.runs[i].hi >= index })
	if i < len(g.runs) && g.runs[i].lo <= index {
		index = g.runs[i].lo - 1
	}
	if index <= g.snapshotIndex {
		index = min(index, g.snapshotCommand)
	}
	return index
}
