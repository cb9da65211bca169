package cluster

import (
	"slices"
	"sync"
	"time"
)

// diskMeter measures how long the synced writes of a node take. It is safe for concurrent use, and
// never waits for the disk.
type diskMeter struct {
	// mu guards the fields below.
	mu sync.Mutex
	// running holds the start of each write that has not ended, oldest first.
	running []time.Time
	// recent holds the durations of the last writes, oldest first.
	recent [5]time.Duration
	// lastEnd is when the last write ended.
	lastEnd time.Time
}

// begin records the start of a write. The caller must pass the result to end.
func (m *diskMeter) begin() time.Time {
	m.mu.Lock()
	defer m.mu.Unlock()
	now := time.Now()
	m.running = append(m.running, now)
	return now
}

// end records the end of the write that began at the given time, and returns its duration.
func (m *diskMeter) end(began time.Time) time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	i := slices.Index(m.running, began)
	m.running = slices.Delete(m.running, i, i+1)
	m.lastEnd = time.Now()
	took := m.lastEnd.Sub(began)
	copy(m.recent[:], m.recent[1:])
	m.recent[len(m.recent)-1] = took
	return took
}

// diskTimes is one reading of a diskMeter.
type diskTimes struct {
	// isWriting says that a write has not ended.
	isWriting bool
	// waiting is the age of the oldest write that has not ended, or 0 if there is none.
	waiting time.Duration
	// typical is the median duration of the last writes, so a single slow write does not change it.
	typical time.Duration
	// last is the duration of the last write.
	last time.Duration
	// idle is the time since the last write ended.
	idle time.Duration
}

func (m *diskMeter) read() diskTimes {
	m.mu.Lock()
	defer m.mu.Unlock()
	sorted := m.recent
	slices.Sort(sorted[:])
	t := diskTimes{typical: sorted[len(sorted)/2], last: m.recent[len(m.recent)-1], idle: time.Since(m.lastEnd)}
	if len(m.running) > 0 {
		t.isWriting = true
		t.waiting = time.Since(m.running[0])
	}
	return t
}

// latency returns how long a write must be expected to take now.
func (t diskTimes) latency() time.Duration { return max(t.waiting, t.typical) }
