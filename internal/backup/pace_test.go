package backup

import (
	"bytes"
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// The clock of synctest advances only while everything sleeps.
func TestPace_WritingAndVerifyingSleep(t *testing.T) {
	s, m := example(t)
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		var archive bytes.Buffer
		if err := NewSource(s.Capture(), m).Write(&archive); err != nil {
			t.Fatal(err)
		}
		written := time.Now()
		if written.Equal(start) {
			t.Error("writing an archive did not sleep")
		}
		r, err := NewReader(&archive)
		if err != nil {
			t.Fatal(err)
		}
		if err := r.Verify(); err != nil {
			t.Fatal(err)
		}
		if time.Now().Equal(written) {
			t.Error("verifying an archive did not sleep")
		}
	})
}

func TestPace_WorksLessOnABusyNode(t *testing.T) {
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
	p := pace{}
	for range 1000 { // others may run for a moment
		if p.step(); p.work > 0 {
			break
		}
	}
	if p.work == 0 {
		t.Error("every slice is a single step, although processors are free")
	}
	run(3)
	p.work = time.Nanosecond // has passed
	if p.step(); p.work != 0 {
		t.Errorf("the next slice takes %s while all processors are in use, want one step", p.work)
	}
}
