package datacmd

import (
	"errors"
	"io"

	"github.com/pemba-authz/pemba/internal/failover"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

var errEndedEarly = errors.New("the server ended the import before all tuples were durable")

// exchange sends the batches of the window and then those of the source, and receives answers at the
// same time. It returns when everything is durable, or everything before a mistake in the input, or
// when the stream ends.
func (t *importer) exchange(stream importStream, w *failover.Watchdog) error {
	in := receive(stream)
	closed := false
	for {
		for ; t.sent < min(len(t.window), t.maxInFlight()); t.sent++ {
			w.Start(t.servers.Timeout)
			sendBatch(stream, t.window[t.sent])
		}
		switch {
		case t.source.failure() != nil && len(t.window) == 0:
			return t.source.failure()
		case t.source.ended && t.source.failure() == nil && t.sent == len(t.window) && !closed:
			closed, t.closed = true, true
			_ = stream.CloseSend() // receive returns the error of a broken stream
		}
		if len(t.window) > 0 || closed {
			w.Start(t.servers.Timeout)
		} else {
			w.Pause() // the input may take any time
		}
		select {
		case b, ok := <-t.nextBatch():
			if t.source.ended = !ok; ok {
				t.window = append(t.window, b)
			}
		case reply, ok := <-in.replies:
			if ok {
				t.handleResponse(reply)
			} else if t.complete {
				return nil
			} else {
				return w.Explain(in.failure())
			}
		}
	}
}

// maxInFlight returns how many batches may be unanswered. A proxy resets a stream that exceeds its limit on request
// bodies, and the batches in flight may be lost. So after a reset without progress, there are half as many.
func (t *importer) maxInFlight() int { return max(MaxBatchesInFlight>>t.resets, 1) }

// nextBatch returns the channel of the next batch, nil = there is none, or too many are in flight.
func (t *importer) nextBatch() <-chan *updateBatch {
	if t.source.ended || len(t.window) >= t.maxInFlight() {
		return nil
	}
	return t.source.batches
}

func (t *importer) handleResponse(reply *pb.ImportResponse) {
	if reply.GetToken() != "" {
		t.token = reply.GetToken()
	}
	t.acknowledge(reply.GetDurableSequence())
	t.complete, t.counts = reply.GetComplete(), t.earlierCounts.plus(reply.GetCounts())
}

// sendBatch sends a batch. receive returns the error of a broken stream.
func sendBatch(stream importStream, b *updateBatch) {
	batch := &pb.ImportBatch{Sequence: b.sequence, Tuples: make([]*pb.Tuple, len(b.updates))}
	for i, u := range b.updates {
		batch.Tuples[i] = u.GetTuple()
	}
	_ = stream.Send(&pb.ImportRequest{Part: &pb.ImportRequest_Batch{Batch: batch}})
}

// importReplies are the answers of a server. err is set before replies is closed.
type importReplies struct {
	replies chan *pb.ImportResponse
	err     error
}

// receive starts a goroutine that receives answers until the stream or its context ends.
func receive(stream importStream) *importReplies {
	in := &importReplies{replies: make(chan *pb.ImportResponse, 2*MaxBatchesInFlight)}
	go func() {
		defer close(in.replies)
		for {
			reply, err := stream.Recv()
			if err != nil {
				in.err = err
				return
			}
			select {
			case in.replies <- reply:
			case <-stream.Context().Done():
			}
		}
	}()
	return in
}

// failure returns why there are no more answers, once replies is closed.
func (in *importReplies) failure() error {
	if errors.Is(in.err, io.EOF) {
		return errEndedEarly
	}
	return in.err
}
