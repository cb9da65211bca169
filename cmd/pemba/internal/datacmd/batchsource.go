package datacmd

import (
	"errors"
)

// batchSource reads batches ahead, in a goroutine of its own. One goroutine
// uses it.
type batchSource struct {
	batches chan *updateBatch // closed when the input ends
	ended   bool              // the caller has seen that batches is closed
	quit    chan struct{}     // closed by stop
	err     error             // set before batches is closed
}

var errStopped = errors.New("the import has ended")

// readBatches reads src in batches of at most size, without the first skip tuples.
func readBatches(src updateSource, size int, skip uint64) *batchSource {
	s := &batchSource{batches: make(chan *updateBatch, MaxBatchesInFlight), quit: make(chan struct{})}
	go func() {
		defer close(s.batches)
		s.err = batching{size: size, skip: skip, splitRepeated: true}.each(src, func(b *updateBatch) error {
			select {
			case s.batches <- b:
				return nil
			case <-s.quit:
				return errStopped
			}
		})
	}()
	return s
}

// stop ends the goroutine that reads, at its next batch.
func (s *batchSource) stop() { close(s.quit) }

// failure returns the error in the input, once the input has ended.
func (s *batchSource) failure() error {
	if !s.ended {
		return nil
	}
	return s.err
}
