//go:build faults

package cluster

import (
	"math/rand/v2"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/internal/system/faulty"
)

// withFaults returns c, modified to inject the faults that are enabled in package faulty.
func withFaults(c Config) Config {
	if c.Now == nil {
		start := time.Now()
		c.Now = func() int64 { return time.Now().UnixNano() }
		c.Mono = func() int64 { return int64(time.Since(start)) }
	}
	c.Now = faulty.Clock(c.Now)

	if bytes, err := strconv.ParseInt(faulty.Setting("SNAPSHOT_BYTES"), 10, 64); err == nil {
		c.SnapshotBytes = bytes
		c.TrailingBytes = 1
	}

	inner := c.WrapLog
	c.WrapLog = func(l raft.LogStore) raft.LogStore {
		if inner != nil {
			l = inner(l)
		}
		return &faultyLog{LogStore: l}
	}
	return c
}

// faultyLog simulates a disk that is slow or fails to sync.
type faultyLog struct{ raft.LogStore }

func (l *faultyLog) StoreLog(e *raft.Log) error { return l.StoreLogs([]*raft.Log{e}) }

// StoreLogs may return an error although it has written the entries.
func (l *faultyLog) StoreLogs(logs []*raft.Log) error {
	faulty.DelayDisk()
	_, fails := faulty.Control("sync-error")
	// Half of the failing calls write nothing, and the others write the entries.
	if fails && rand.IntN(2) == 0 {
		return syscall.EIO
	}
	err := l.LogStore.StoreLogs(logs)
	if fails {
		return syscall.EIO
	}
	return err
}

// startFaults starts the goroutine that injects memory corruption.
func (n *Node) startFaults() { n.loops.Go(n.injectMemoryFaults) }

// injectMemoryFaults runs until the node stops. Whenever the content of the control file "flip" changes, it
// flips a bit in the store. The content has three fields: "data" or "index", a tenant name, and a number that
// makes the content unique.
func (n *Node) injectMemoryFaults() {
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()

	var last string
	for {
		select {
		case <-tick.C:
		case <-n.ctx.Done():
			return
		}

		text, _ := faulty.Control("flip")
		fields := strings.Fields(text)
		if text == last || len(fields) != 3 {
			continue
		}
		last = text

		if fields[0] == "index" {
			n.store.FlipIndexBit(fields[1])
		} else {
			n.store.FlipDataBit(fields[1])
		}
	}
}
