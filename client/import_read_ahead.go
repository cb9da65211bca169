package client

import (
	"iter"
	"sync/atomic"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/tuplepb"
	"github.com/pemba-authz/pemba/tuple"
)

// A readAhead reads the batches of an import in a separate goroutine, so that a slow input does not delay the
// handling of the server's responses. It is not safe for concurrent use.
type readAhead struct {
	// batches is closed when the input ends. The receiver sets hasEnded once it sees the closed channel.
	batches  chan *pb.ImportBatch
	hasEnded bool

	// err is the error of the input. It is set before batches is closed.
	err error

	isStopped atomic.Bool
}

// startReadAhead starts reading batches from the input. The sequence argument is the number of tuples that
// have already been imported.
func startReadAhead(input iter.Seq2[[]tuple.Tuple, error], sequence uint64) *readAhead {
	r := &readAhead{batches: make(chan *pb.ImportBatch, MaxBatchesInFlight)}
	go func() {
		defer close(r.batches)
		for tuples, err := range input {
			if err != nil {
				r.err = err
				return
			}
			if r.isStopped.Load() {
				return
			}
			sequence += uint64(len(tuples))
			r.batches <- &pb.ImportBatch{Sequence: sequence, Tuples: tuplepb.Tuples(tuples)}
		}
	}()
	return r
}

// stop tells the reading goroutine to exit when the input yields its next batch, and waits until it has
// exited.
func (r *readAhead) stop() {
	r.isStopped.Store(true)
	for range r.batches {
	}
}

// failure returns the error that ended the input, if any. It returns nil until all batches before that error
// have been received.
func (r *readAhead) failure() error {
	if !r.hasEnded {
		return nil
	}
	return r.err
}
