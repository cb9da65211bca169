package native

import (
	"context"
	"errors"
	"fmt"
	"io"
	"runtime/debug"

	"google.golang.org/grpc"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/internal/work"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/tuple"
)

type importStream = grpc.BidiStreamingServer[pembav1.ImportRequest, pembav1.ImportResponse]

// Import writes a stream of batches of tuples. A separate goroutine receives the batches, while the
// handler tells the client which batches have become durable.
func (s *tupleServer) Import(stream importStream) error {
	ctx := stream.Context()
	start, err := receiveStart(ctx, stream)
	if err != nil {
		return err
	}

	run, err := s.service.Import(ctx, guard.CallerOf(ctx), start.GetTenant(), authz.ImportRequest{
		ID:               start.GetImportId(),
		Resume:           start.GetResume(),
		Restoring:        start.GetRestoring(),
		AllowOlderModels: start.GetAllowOlderModels(),
	})
	if err != nil {
		return withFieldPrefix("start", err)
	}
	if err := s.sendProgress(stream, run, false); err != nil {
		run.Abandon(ctx)
		return err
	}

	// A batch stays charged to the caller's memory budget until it is durable. This channel queues the charge
	// for each pending batch, oldest first. It needs room for a full import window and two more batches: the
	// one being added and the one being waited for.
	kept := make(chan int64, authz.ImportWindow+2)
	received := make(chan error, 1)
	go func() { received <- receiveBatches(ctx, stream, start, run, kept) }()

	err = s.reportImport(ctx, stream, run, kept)
	if err == nil {
		err = <-received
	}
	if err == nil {
		err = run.Finish(ctx)
	}
	if err != nil {
		run.Abandon(ctx)
		return err
	}
	return s.sendProgress(stream, run, true)
}

// receiveStart receives the first message of the stream, which starts or resumes an import.
func receiveStart(ctx context.Context, stream importStream) (*pembav1.ImportStart, error) {
	first, err := stream.Recv()
	if errors.Is(err, io.EOF) {
		return nil, missing("start", "the first message of an import must be a start")
	}
	if err != nil {
		return nil, err
	}
	guard.InboxOf(ctx).Keep()
	start := first.GetStart()
	if start == nil {
		return nil, missing("start", "the first message of an import must be a start")
	}
	return start, nil
}

// reportImport sends a progress message whenever a batch has become durable. It returns after the
// last batch.
func (s *tupleServer) reportImport(ctx context.Context, stream importStream, run *authz.Import, kept <-chan int64) error {
	for {
		more, err := run.Next(ctx)
		if err != nil || !more {
			return err
		}
		guard.InboxOf(ctx).Release(<-kept)
		if err := s.sendProgress(stream, run, false); err != nil {
			return err
		}
	}
}

func (s *tupleServer) sendProgress(stream importStream, run *authz.Import, complete bool) error {
	sequence, token := run.Progress()
	reply := &pembav1.ImportResponse{DurableSequence: sequence, ConsistencyToken: token, Complete: complete, Counts: protoCounts(run.Counts())}
	return stream.Send(reply)
}

// receiveBatches adds the client's batches to the import until the stream ends or an error occurs. It always
// closes the import, so that the batches already received are committed and reported.
func receiveBatches(ctx context.Context, stream importStream, start *pembav1.ImportStart, run *authz.Import, kept chan<- int64) (err error) {
	defer run.Close()
	// Recover here, because the guard catches panics only in the handler's own goroutine.
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("receive batches: panic: %v\n%s", p, debug.Stack())
		}
	}()
	for {
		request, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		tuples, err := batchOf(ctx, request, start.GetAllowEpochExpiry())
		if err != nil {
			return err
		}
		kept <- guard.InboxOf(ctx).Keep()
		if err := run.Add(ctx, request.GetBatch().GetSequence(), tuples); err != nil {
			return err
		}
	}
}

// batchOf converts the tuples of one import batch. It runs in its own scheduler task, so that the CPU time is
// charged to the caller.
func batchOf(ctx context.Context, r *pembav1.ImportRequest, allowEpochExpiry bool) ([]tuple.Tuple, error) {
	ctx, task := work.BeginStep(ctx)
	defer task.End()
	switch n := len(r.GetBatch().GetTuples()); {
	case r.GetBatch() == nil:
		return nil, missing("batch", "after the start, send batches")
	case n == 0:
		return nil, missing("batch.tuples", "a batch needs at least one tuple")
	case n > authz.MaxUpdates:
		return nil, tooMany("batch.tuples", n, authz.MaxUpdates)
	}
	tuples, err := tuplesOf(ctx, "batch.tuples", r.GetBatch().GetTuples())
	if err != nil {
		return nil, err
	}
	for i := range tuples {
		if isEpochExpiry(tuples[i].ExpireTime) && !allowEpochExpiry {
			return nil, epochExpiryError(elementPath("batch.tuples", i), tuples[i])
		}
	}
	return tuples, nil
}
