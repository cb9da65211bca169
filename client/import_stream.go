package client

import (
	"errors"
	"io"

	"google.golang.org/grpc"

	"github.com/pemba-authz/pemba/client/failover"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

type importStream = grpc.BidiStreamingClient[pb.ImportRequest, pb.ImportResponse]

var errImportEndedEarly = importFailure{errors.New("the server ended the import before all tuples were durable")}

// exchange sends the unacknowledged batches in im.window, followed by new batches from the input, while it
// receives the server's acknowledgments. It returns when the stream ends. If the input fails, it returns that
// error as soon as all earlier batches are durable.
func (im *importer) exchange(stream importStream, watchdog *failover.Watchdog) error {
	timeout := im.client.config.Timeout
	responses := receiveResponses(stream)
	// isClosed is true once the server has been told that there are no more batches. isComplete is true if
	// the server's latest response marks the import as complete.
	isClosed, isComplete := false, false

	for {
		// Ignore the errors of Send and CloseSend, because Recv returns the underlying error.
		for im.sent < min(len(im.window), im.maxInFlight()) {
			watchdog.Start(timeout)
			_ = stream.Send(&pb.ImportRequest{Part: &pb.ImportRequest_Batch{Batch: im.window[im.sent]}})
			im.sent++
		}

		// When the input has ended, report its error or close the stream.
		switch inputErr := im.input.failure(); {
		case inputErr != nil && len(im.window) == 0:
			return importFailure{inputErr}
		case inputErr == nil && im.input.hasEnded && im.sent == len(im.window) && !isClosed:
			isClosed = true
			im.hasSentEnd = true
			_ = stream.CloseSend()
		}

		// Time out only while a response is expected. Waiting for the input may take arbitrarily long.
		if len(im.window) > 0 || isClosed {
			watchdog.Start(timeout)
		} else {
			watchdog.Pause()
		}

		select {
		case batch, ok := <-im.nextBatch():
			im.input.hasEnded = !ok
			if ok {
				im.window = append(im.window, batch)
			}
		case reply, ok := <-responses.replies:
			switch {
			case ok:
				isComplete = reply.GetComplete()
				im.handleResponse(reply)
			case isComplete:
				return nil
			case errors.Is(responses.err, io.EOF):
				return errImportEndedEarly
			default:
				return watchdog.Explain(responses.err)
			}
		}
	}
}

// maxInFlight returns how many batches may be unacknowledged at once. The limit is halved whenever a stream
// is reset without progress.
//
// This works around proxies that limit the size of a request body. Such a proxy resets the stream and may
// drop all batches in flight. With fewer batches in flight, some get through.
func (im *importer) maxInFlight() int { return max(MaxBatchesInFlight>>im.resets, 1) }

// nextBatch returns the channel that delivers the next batch. If the input has ended or the window is full,
// it returns a nil channel, which a select statement ignores.
func (im *importer) nextBatch() <-chan *pb.ImportBatch {
	if im.input.hasEnded || len(im.window) >= im.maxInFlight() {
		return nil
	}
	return im.input.batches
}

// handleResponse updates the import's result from reply, whose counts are cumulative for the current stream.
func (im *importer) handleResponse(reply *pb.ImportResponse) {
	earlier := im.earlierStreams
	counts := reply.GetCounts()
	im.result.Created = earlier.Created + int(counts.GetCreated())
	im.result.Changed = earlier.Changed + int(counts.GetChanged())
	im.result.Deleted = earlier.Deleted + int(counts.GetDeleted())
	im.result.Unchanged = earlier.Unchanged + int(counts.GetUnchanged())
	im.acknowledge(reply)
}

// importResponses delivers the responses of one import stream over a channel.
type importResponses struct {
	replies chan *pb.ImportResponse

	// err is the error that ended the stream. It is set before replies is closed.
	err error
}

// receiveResponses starts a goroutine that receives responses until the stream or its context ends.
func receiveResponses(stream importStream) *importResponses {
	responses := &importResponses{replies: make(chan *pb.ImportResponse, 2*MaxBatchesInFlight)}
	go func() {
		defer close(responses.replies)
		for {
			reply, err := stream.Recv()
			if err != nil {
				responses.err = err
				return
			}
			select {
			case responses.replies <- reply:
			case <-stream.Context().Done():
			}
		}
	}()
	return responses
}
