package backup

import (
	"runtime"
	"runtime/metrics"
	"time"
)

// A pace makes a backup work in short slices and sleep in between, so that a node answers requests
// at the same time. runtime.Gosched is not enough: while one goroutine is always ready and the
// others wait for the disk, Go looks for network data only every 10 ms.
type pace struct {
	began time.Time     // when the current slice began
	work  time.Duration // length of the current slice; its last step may take longer
	ready []metrics.Sample
}

const (
	restTime = time.Millisecond // between two slices
	mostWork = time.Millisecond // in a slice
	moreWork = mostWork / 10    // than in the slice before, while the node is idle
)

// Yield returns a function for store.Capture, so that writing a snapshot does not delay requests.
func Yield() func() { return new(pace).step }

// step is called after each 0.2 ms of work or less. While the node is busy, a slice is a single step.
func (p *pace) step() {
	if time.Since(p.began) < p.work {
		return
	}
	time.Sleep(restTime)
	p.work = min(p.work+moreWork, mostWork)
	if p.isBusy() {
		p.work = 0
	}
	p.began = time.Now()
}

// isBusy reports whether goroutines may have to wait for a processor.
func (p *pace) isBusy() bool {
	if p.ready == nil {
		p.ready = []metrics.Sample{{Name: "/sched/goroutines/running:goroutines"}, {Name: "/sched/goroutines/runnable:goroutines"}}
	}
	metrics.Read(p.ready)
	return p.ready[0].Value.Uint64()+p.ready[1].Value.Uint64() >= uint64(max(runtime.GOMAXPROCS(0), 2))
}

// Write discards what has been verified, and counts as a step.
func (p *pace) Write(b []byte) (int, error) {
	p.step()
	return len(b), nil
}
