package client

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"slices"
	"time"

	"google.golang.org/grpc"

	"github.com/pemba-authz/pemba/client/failover"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/tuple"
)

// MaxBatchesInFlight is the maximum number of unacknowledged batches in an import.
const MaxBatchesInFlight = 8

// An ImportRequest describes the tuples for [Internal.Import], which writes them in the order given.
// Applications should use package bulk instead.
type ImportRequest struct {
	Tenant string

	// ID names the import, so that the cluster can store its progress. It is required, and has 1 to 128
	// letters, digits, "-", "_", "." and ":". Starting an import ends any earlier import with the same ID.
	ID string

	// Resume continues after the last durable batch of an earlier import with the same ID, which
	// must have had the same tuples in the same order. Otherwise the import starts at the beginning.
	Resume bool

	// Restoring must be set if the tenant is being restored. See MigrationService.BeginRestore.
	Restoring bool

	// AllowOlderModels has the same meaning as in WriteRequest.
	AllowOlderModels bool

	// AllowEpochExpiry has the same meaning as in WriteRequest.
	AllowEpochExpiry bool

	// Batches returns the tuples to import. Its skip argument is the number of leading tuples to omit,
	// because they are already durable. Each batch is one atomic write of 1 to 10,000 tuples with distinct
	// keys.
	//
	// Import calls Batches at most once. It iterates over the sequence in another goroutine, and waits for
	// that goroutine before it returns. Import cancels ctx when it fails, so a sequence that blocks on input
	// must stop when ctx ends.
	Batches func(ctx context.Context, skip uint64) iter.Seq2[[]tuple.Tuple, error]

	// Progress, if set, is called whenever the server reports the number of durable tuples.
	Progress func(ImportResult)
}

// An ImportResult describes what an import has written.
type ImportResult struct {
	// Durable is the total number of durable tuples. Resumed is how many of them were written by an earlier
	// import.
	Durable, Resumed uint64

	// WriteResult holds the write counts, and a consistency token that covers the durable tuples. The counts
	// omit resumed tuples and any batch whose acknowledgment was lost.
	WriteResult
}

// Import writes tuples in a series of atomic batches, replacing the caveat and expiry of tuples that already
// exist. If a server fails, Import continues on another one, as long as some batch becomes durable within
// Config.Timeout.
//
// Checks see each batch as soon as it is written. So if a grant is imported before the ban that overrides it,
// the subject has access in between. Applications should use package bulk, which finds a safe order and calls
// Import.
//
// After an error, the result counts the tuples that are certainly durable. The error comes from r.Batches, is
// an *Error, or reports that the progress stored in the cluster does not match this import. If more batches
// may have been written, the error has ReasonUnknownOutcome.
func (in Internal) Import(ctx context.Context, r ImportRequest) (ImportResult, error) {
	c := in.client
	if r.ID == "" {
		return ImportResult{}, invalidField("import_id", errors.New("an import needs an ID, so that it can continue after a failure"))
	}
	r.Tenant = c.tenant(r.Tenant)
	inputCtx, stopInput := context.WithCancel(ctx)
	im := &importer{client: c, request: r, inputCtx: inputCtx}
	err := im.run(ctx)
	stopInput()
	if im.input != nil {
		im.input.stop()
	}
	// If a stream broke, its unacknowledged batches may have been written. That is still true if resuming
	// then failed with a permanent error.
	isUncertain := IsTemporary(err) || (im.hasLostResponses && errors.As(err, new(*Error)))
	if len(im.window) > 0 && isUncertain {
		err = unknownOutcome(err, "import", "resume it with the ID "+r.ID)
	}
	return im.result, err
}

// An importer holds the state of Import across the streams that it opens.
type importer struct {
	client  *Client
	request ImportRequest
	result  ImportResult

	// input reads the batches to import. It is nil until a server has reported how many tuples to skip.
	input *readAhead

	// inputCtx is the context passed to ImportRequest.Batches. It stays valid across reconnects.
	inputCtx context.Context

	// window holds the batches that have been read but are not durable yet, oldest first. The batches in
	// window[:sent] have been sent on the current stream.
	window []*pb.ImportBatch
	sent   int

	// resets counts the streams that were reset without progress.
	resets int

	// earlierStreams holds the total write counts of the streams before the current one.
	earlierStreams WriteResult

	// hasWritten is true once at least one batch that this call sent is durable.
	hasWritten bool

	// hasSentEnd is true once some server has been told that there are no more batches.
	hasSentEnd bool

	// hasLostResponses is true if a stream broke with unacknowledged batches. It is cleared when a server
	// reports how many of them are durable.
	hasLostResponses bool
}

// An importFailure wraps an error that retrying cannot fix, such as a failure to read the input. It
// deliberately has no Unwrap method, so that package failover never mistakes the wrapped error for a
// temporary one.
type importFailure struct{ err error }

func (f importFailure) Error() string { return f.err.Error() }

// run opens import streams, one after another, until all tuples are durable or a retry cannot help.
func (im *importer) run(ctx context.Context) error {
	c := im.client
	policy := c.policy(failover.Policy{Timeout: c.config.Timeout, SplitTimeout: true})
	call := c.pool.NewCall(int(c.start.Load()), policy)
	s, err := call.Run(ctx, func(s *failover.Server) (*failover.Server, error) {
		durableBefore := im.result.Durable
		s = call.Connect(ctx, s)
		err := im.attempt(c.headers.forTenant(ctx, im.request.Tenant), s.Conn, call.AttemptTimeout(ctx, s))
		if failover.IsTemporary(err) && im.isAllDurable() {
			return s, nil
		}
		switch {
		case im.result.Durable > durableBefore:
			call.Progressed(s)
			err = call.AfterProgress(err)
		case failover.IsReset(err):
			im.resets++
		default:
			call.Extend(err)
		}
		return s, err
	})
	var failure importFailure
	if errors.As(err, &failure) {
		return failure.err
	}
	return c.callError(ctx, s, err)
}

// attempt sends the remaining tuples over one stream. The server must respond to the stream's first message
// within timeout.
func (im *importer) attempt(ctx context.Context, conn *grpc.ClientConn, timeout time.Duration) error {
	watchdog := failover.NewWatchdog(ctx)
	defer watchdog.Close()
	watchdog.Start(timeout)
	stream, err := pb.NewTupleServiceClient(conn).Import(watchdog.Context())
	if err != nil {
		return watchdog.Explain(err)
	}
	first, err := im.start(stream)
	if err != nil {
		return watchdog.Explain(err)
	}
	if err := im.resumeAt(watchdog.Context(), conn, first); err != nil {
		return watchdog.Explain(err)
	}
	watchdog.Pause()
	im.earlierStreams = im.result.WriteResult
	im.sent = 0
	err = im.exchange(stream, watchdog)
	im.hasLostResponses = im.sent > 0 && (failover.IsTemporary(err) || failover.MayHaveApplied(err))
	return err
}

// start sends the first message of a stream and returns the server's response.
func (im *importer) start(stream importStream) (*pb.ImportResponse, error) {
	// The progress stored under this ID may belong to an older import. So resume only if the caller asked for
	// it, or if this call has already made a batch durable.
	r := im.request
	start := &pb.ImportStart{
		Tenant:           r.Tenant,
		ImportId:         r.ID,
		Resume:           r.Resume || im.hasWritten,
		Restoring:        r.Restoring,
		AllowOlderModels: r.AllowOlderModels,
		AllowEpochExpiry: r.AllowEpochExpiry,
	}
	err := stream.Send(&pb.ImportRequest{Part: &pb.ImportRequest_Start{Start: start}})
	// If Send returns io.EOF, Recv returns the actual error.
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	return stream.Recv()
}

// resumeAt handles the first response on a new stream, which reports how many tuples are already durable. The
// import continues after those tuples. It is an error if the count does not match what this import has sent.
func (im *importer) resumeAt(ctx context.Context, conn grpc.ClientConnInterface, first *pb.ImportResponse) error {
	durable := first.GetDurableSequence()
	id := im.request.ID
	isInWindow := slices.ContainsFunc(im.window, func(b *pb.ImportBatch) bool { return b.GetSequence() == durable })
	switch {
	case im.input == nil:
		// This is the first stream, so the input begins where the server says.
		im.result.Resumed = durable
		im.input = startReadAhead(im.request.Batches(im.inputCtx, durable), durable)
		im.acknowledge(first)
		return nil
	case durable == im.result.Durable || isInWindow:
		im.acknowledge(first)
		return nil
	case durable == 0 && im.hasSentEnd && im.request.Restoring:
		// The cluster has no record of the import. Normally that means the import is complete. It could also
		// mean that the tenant was deleted, but finishing the restore will detect that.
		return nil
	case durable == 0 && im.hasSentEnd:
		return im.requireSameTenant(ctx, conn)
	case durable == 0:
		return importFailure{fmt.Errorf("the cluster does not know import %q any more; the tenant may have been deleted; start a new import", id)}
	}
	return importFailure{fmt.Errorf("import %q has reached tuple %d, which this import did not send; another import with the same ID is running", id, durable)}
}

// requireSameTenant returns an error if the tenant was deleted since the import began.
//
// The cluster forgets an import when it completes or when its tenant is deleted. This check tells the two
// cases apart. After a completed import, resending the last batches is harmless.
func (im *importer) requireSameTenant(ctx context.Context, conn grpc.ClientConnInterface) error {
	request := &pb.ReadSchemaRequest{Tenant: im.request.Tenant, Consistency: AtLeast(im.result.ConsistencyToken).message()}
	_, err := pb.NewSchemaServiceClient(conn).ReadSchema(ctx, request)
	return err
}

// isAllDurable reports whether the input has ended without an error and all its tuples are durable.
func (im *importer) isAllDurable() bool {
	return im.input != nil && im.input.hasEnded && im.input.failure() == nil && len(im.window) == 0
}

// acknowledge removes the acknowledged batches from im.window and reports the progress.
func (im *importer) acknowledge(reply *pb.ImportResponse) {
	n := 0
	for n < len(im.window) && im.window[n].GetSequence() <= reply.GetDurableSequence() {
		n++
	}
	im.hasWritten = im.hasWritten || n > 0
	im.window = slices.Delete(im.window, 0, n)
	im.sent = max(im.sent-n, 0)
	im.result.Durable = max(im.result.Durable, reply.GetDurableSequence())
	if reply.GetConsistencyToken() != "" {
		im.result.ConsistencyToken = reply.GetConsistencyToken()
		im.client.recordWrite(im.request.Tenant, reply.GetConsistencyToken())
	}
	if im.request.Progress != nil {
		im.request.Progress(im.result)
	}
}
