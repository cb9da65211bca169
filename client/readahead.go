package client

import (
	"iter"
	"sync/atomic"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/tuplepb"
	"github.com/pemba-authz/pemba/tuple"
)

// A readAhead reads the batches of an import in a goroutine of its own, so that a slow input does
// not delay the server's answers. It is not safe for concurrent use.
type readAhead struct {
	// batches is closed when the input ends. Its receiver then sets hasEnded.
	batches  chan *pb.ImportBatch
	hasEnded bool

	// err is the error of the input. It is set before batches is closed.
	err error

	isStopped atomic.Bool
}

// startReadAhead starts to read input. sequence is the number of tuples before its first batch.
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

// stop ends the goroutine at its next batch, and waits for that.
func (r *readAhead) stop() {
	r.isStopped.Store(true)
	for range r.batches {
	}
}

// failure returns the error of the input, or nil until the batches before it have been received.
func (r *readAhead) failure() error {
	if !r.hasEnded {
		return nil
	}
	return r.err
}
