package migrate

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/pemba-authz/pemba/internal/wait"
)

const (
	// progressInterval is the time between two reports while tenants are copied or compared.
	progressInterval = 3 * time.Second

	// followProgressInterval is the minimum time between reports when no tenant is being copied or compared.
	followProgressInterval = 30 * time.Second
)

// Progress counts the work since the start of the migration, or of its final comparison.
type Progress struct {
	// Pending is the number of tenants that remain to be copied or compared.
	Pending int64

	// TuplesRead and ChangesRead count the items received from the source. Written counts the updates that
	// pemba has stored.
	TuplesRead, ChangesRead, Written int64
}

// counters holds the current values of a Progress.
type counters struct {
	pending, tuplesRead, changesRead, written atomic.Int64

	// isFollowing is true while the migration only follows changes, and no tenant is being copied or
	// compared.
	isFollowing atomic.Bool
}

func (c *counters) reset() {
	c.isFollowing.Store(false)
	c.tuplesRead.Store(0)
	c.changesRead.Store(0)
	c.written.Store(0)
}

// report calls reporter.Progress until ctx ends.
func (c *counters) report(ctx context.Context, reporter Reporter) {
	var last Progress
	var lastAt time.Time
	for wait.Sleep(ctx, progressInterval) {
		p := Progress{Pending: c.pending.Load(), TuplesRead: c.tuplesRead.Load(), ChangesRead: c.changesRead.Load(), Written: c.written.Load()}
		if !c.isFollowing.Load() || (p != last && time.Since(lastAt) >= followProgressInterval) {
			reporter.Progress(p)
			last = p
			lastAt = time.Now()
		}
	}
}

// A sharedCounter is a Counter that adds the count of one task to a total.
type sharedCounter struct {
	total *atomic.Int64
	last  int64
}

func (c *sharedCounter) Begin(int64) {}

func (c *sharedCounter) Show(count int64) {
	c.total.Add(count - c.last)
	c.last = count
}

func (c *sharedCounter) Done(count int64) { c.Show(count) }
