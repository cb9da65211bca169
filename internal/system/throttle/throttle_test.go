package throttle

import (
	"runtime"
	"sync/atomic"
	"testing"
	"time"
)

func TestThrottle_WorksLessOnABusyNode(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(4))
	var stop atomic.Bool
	defer stop.Store(true)
	run := func(n int) {
		for range n {
			go func() {
				for !stop.Load() {
				}
			}()
		}
	}
	run(1)
	p := Throttle{}
	// Goroutines of the runtime may make the node busy for a moment, so try many times.
	for range 1000 {
		_ = p.Pause()
		if p.slice > 0 {
			break
		}
	}
	if p.slice == 0 {
		t.Error("every slice is a single step, although processors are free")
	}
	run(3)
	p.slice = time.Nanosecond // so the slice is over
	_ = p.Pause()
	if p.slice != 0 {
		t.Errorf("the next slice takes %s while all processors are in use, want one step", p.slice)
	}
}
