package store

import (
	"slices"
	"time"
)

// copyBatch is the number of elements that a background compaction copies in one step. The writer is
// blocked during a step, which takes about half a millisecond.
const copyBatch = 512

// scheduleReclaim queues a tenant for compaction or repacking in the background, and starts the
// background goroutine if the queue was empty. The caller must hold writeMu.
func (s *Store) scheduleReclaim(ts *tenantState) {
	if slices.Contains(s.reclaiming, ts) {
		return
	}
	s.reclaiming = append(s.reclaiming, ts)
	if s.opts.copyStep == 0 && len(s.reclaiming) == 1 {
		go s.reclaimAll()
	}
}

// reclaimAll works through the queued tenants in short steps, and returns when the queue is empty.
// It releases writeMu between the steps, so that the writer can continue.
func (s *Store) reclaimAll() {
	for {
		began := time.Now()
		s.writeMu.Lock()
		more := s.reclaim(copyBatch)
		s.writeMu.Unlock()
		if !more {
			return
		}
		// Pause for as long as the step took, so as to use at most half of a processor.
		time.Sleep(time.Since(began))
	}
}

// reclaim copies about n elements for the first queued tenant that needs it, and reports whether work
// remains. It removes finished and deleted tenants from the queue. The caller must hold writeMu.
func (s *Store) reclaim(n int) (more bool) {
	st := s.state.Load()
	for len(s.reclaiming) > 0 {
		ts := s.reclaiming[0]
		if st.tenant(ts.info.Name) == ts && ts.reclaim(n, st.horizon) {
			return true
		}
		s.reclaiming = s.reclaiming[1:]
	}
	return false
}
