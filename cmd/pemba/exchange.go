package main

import (
	"errors"
	"io"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

var errEndedEarly = errors.New("the server ended the import before all tuples were durable")

// exchange sends the batches of the window and then those of the source, and receives answers at the
// same time. It returns when everything is durable, or everything before a mistake in the input, or
// when the stream ends.
func (t *transfer) exchange(stream importStream, w *silence) error {
	in := receive(stream)
	w.begin(t.servers.timeout)
	for _, b := range t.window {
		sendBatch(stream, b)
	}
	closed := false
	for {
		switch {
		case t.source.wrong() != nil && len(t.window) == 0:
			return t.source.wrong()
		case t.source.ended && t.source.wrong() == nil && !closed:
			closed, t.closed = true, true
			_ = stream.CloseSend() // receive returns the error of a broken stream
		}
		if len(t.window) > 0 || closed {
			w.begin(t.servers.timeout)
		} else {
			w.end() // the input may take any time
		}
		select {
		case b, ok := <-t.wanted():
			if t.source.ended = !ok; ok {
				t.window = append(t.window, b)
				w.begin(t.servers.timeout)
				sendBatch(stream, b)
			}
		case reply, ok := <-in.replies:
			if ok {
				t.answered(reply)
			} else if t.complete {
				return nil
			} else {
				return w.error(t.servers.remote(in.wrong()))
			}
		}
	}
}

// wanted returns the channel of the next batch, nil = there is none, or too many are in flight.
func (t *transfer) wanted() <-chan *updateBatch {
	if t.source.ended || len(t.window) >= maxUnanswered {
		return nil
	}
	return t.source.batches
}

func (t *transfer) answered(reply *pb.ImportResponse) {
	if reply.GetToken() != "" {
		t.token = reply.GetToken()
	}
	t.settle(reply.GetDurableSequence())
	t.complete, t.counts = reply.GetComplete(), t.earlier.plus(reply.GetCounts())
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
	in := &importReplies{replies: make(chan *pb.ImportResponse, 2*maxUnanswered)}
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

// wrong returns why there are no more answers, once replies is closed.
func (in *importReplies) wrong() error {
	if errors.Is(in.err, io.EOF) {
		return errEndedEarly
	}
	return in.err
}
