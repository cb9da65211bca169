package server

import (
	"context"
	"sync"
	"time"
)

// jobs is a group of background goroutines that are stopped together.
type jobs struct {
	running    context.Context // ends when stop begins
	cancel     context.CancelFunc
	goroutines sync.WaitGroup
}

func newJobs() *jobs {
	j := &jobs{}
	j.running, j.cancel = context.WithCancel(context.Background())
	return j
}

// start runs a function in a new goroutine. The function must return soon after its context ends.
func (j *jobs) start(do func(context.Context)) {
	j.goroutines.Go(func() { do(j.running) })
}

// every calls a function periodically until the jobs are stopped.
func (j *jobs) every(period time.Duration, do func()) {
	j.start(func(ctx context.Context) {
		tick := time.NewTicker(period)
		defer tick.Stop()
		for {
			select {
			case <-ctx.Done():
				return
			case <-tick.C:
				do()
			}
		}
	})
}

// stop ends all jobs and waits for them.
func (j *jobs) stop() {
	j.cancel()
	j.goroutines.Wait()
}

// stopWithin is like stop, but returns false if a job is still running after the timeout.
func (j *jobs) stopWithin(timeout time.Duration) bool {
	stopped := make(chan struct{})
	go func() {
		j.stop()
		close(stopped)
	}()

	select {
	case <-stopped:
		return true
	case <-time.After(timeout):
		return false
	}
}
