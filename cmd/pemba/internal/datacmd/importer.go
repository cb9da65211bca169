package datacmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"google.golang.org/grpc"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/internal/failover"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// MaxBatchesInFlight is how many batches of an import are under way at a time.
const MaxBatchesInFlight = 8

// importer is an import: it sends batches ahead of the answers, and sends those
// that are not durable again when the connection breaks.
type importer struct {
	env      *cli.Env
	servers  *cli.Servers
	options  *importOptions
	input    updateSource
	progress *cli.Progress

	source        *batchSource   // nil until a server says where to begin
	window        []*updateBatch // read and not durable, oldest first
	sent          int            // how many of window were sent on the current stream
	resets        int            // streams that were reset without progress
	acked         bool           // a batch of this run is durable
	durable       uint64
	token         string      // of the first view with everything durable
	counts        writeCounts // of the durable batches whose answers have come
	earlierCounts writeCounts // the same, of the streams before the current one
	closed        bool        // a server was told that everything had been sent
	complete      bool
}

type importStream = grpc.BidiStreamingClient[pb.ImportRequest, pb.ImportResponse]

// run returns when everything is durable, or with an error after which another attempt is useless.
func (t *importer) run(ctx context.Context) error {
	defer func() {
		if t.source != nil {
			t.source.stop()
		}
	}()
	call := t.servers.NewCall(failover.Policy{WaitForRateLimit: true})
	return t.servers.Finish(call.Run(ctx, func(s *failover.Server) (*failover.Server, error) {
		before := t.durable
		err := t.attempt(ctx, s.Conn, call.AttemptTimeout(ctx, s))
		if failover.IsTemporary(err) && t.isDurable() {
			return s, nil
		}
		switch {
		case t.durable > before:
			call.Progressed(s)
		case failover.IsReset(err):
			t.resets++
		}
		return s, err
	}))
}

// attempt sends the remaining tuples over one stream.
func (t *importer) attempt(ctx context.Context, conn *grpc.ClientConn, timeout time.Duration) error {
	w := failover.NewWatchdog(ctx)
	defer w.Close()
	w.Start(timeout)
	stream, err := pb.NewTupleServiceClient(conn).Import(w.Context())
	if err != nil {
		return w.Explain(err)
	}
	first, err := t.start(stream)
	if err != nil {
		return w.Explain(err)
	}
	w.Pause()
	t.earlierCounts = t.counts
	if err := t.resumeAt(w.Context(), conn, first.GetDurableSequence()); err != nil {
		return err
	}
	t.sent = 0
	return t.exchange(stream, w)
}

// start sends the first message and returns its answer.
func (t *importer) start(stream importStream) (*pb.ImportResponse, error) {
	// A run that starts from the beginning says so until one of its own batches is durable:
	// before that, the cluster remembers another run under this ID.
	start := &pb.ImportStart{Tenant: t.env.Tenant, ImportId: t.options.id, Resume: t.options.resume || t.acked, Restoring: t.options.restoring}
	err := stream.Send(&pb.ImportRequest{Part: &pb.ImportRequest_Start{Start: start}})
	if err != nil && !errors.Is(err, io.EOF) { // the reason follows an EOF
		return nil, err
	}
	return stream.Recv()
}

// resumeAt continues after what a server reports as durable.
func (t *importer) resumeAt(ctx context.Context, conn grpc.ClientConnInterface, durable uint64) error {
	if t.source == nil {
		t.durable = durable
		t.progress.Begin(int64(durable))
		t.source = readBatches(t.input, t.options.batch, durable)
		return nil
	}
	switch {
	case durable == t.durable || t.isInFlight(durable):
		t.acknowledge(durable)
		return nil
	case durable == 0 && t.closed && t.options.restoring:
		return nil // the end is durable; if the tenant was deleted instead, it cannot be opened
	case durable == 0 && t.closed:
		return t.checkSameTenant(ctx, conn)
	case durable == 0:
		return fmt.Errorf("the cluster does not know import %q any more; the tenant may have been deleted; start a new import", t.options.id)
	}
	return fmt.Errorf("import %q has reached tuple %d, which this command did not send; another import with the same ID is running", t.options.id, durable)
}

// checkSameTenant returns nil if the tenant is the one that the import began in. The
// import is then forgotten because its end is durable, and sending the rest again
// changes nothing.
func (t *importer) checkSameTenant(ctx context.Context, conn grpc.ClientConnInterface) error {
	at := &pb.Consistency{Level: &pb.Consistency_AtLeast{AtLeast: t.token}}
	_, err := pb.NewSchemaServiceClient(conn).ReadSchema(ctx, &pb.ReadSchemaRequest{Tenant: t.env.Tenant, Consistency: at})
	return err
}

func (t *importer) isInFlight(sequence uint64) bool {
	return slices.ContainsFunc(t.window, func(b *updateBatch) bool { return b.sequence == sequence })
}

// isDurable reports whether everything of the input is durable.
func (t *importer) isDurable() bool {
	return t.source != nil && t.source.ended && t.source.failure() == nil && len(t.window) == 0
}

// acknowledge forgets the batches up to durable.
func (t *importer) acknowledge(durable uint64) {
	n := 0
	for n < len(t.window) && t.window[n].sequence <= durable {
		n++
	}
	t.acked = t.acked || n > 0
	t.window, t.sent = slices.Delete(t.window, 0, n), max(t.sent-n, 0)
	t.durable = max(t.durable, durable)
	t.progress.Show(int64(t.durable))
}

// wrapError says how far the import got, and how to continue.
func (t *importer) wrapError(err error, resume string) error {
	var remote *cli.RemoteError
	if errors.As(err, &remote) && len(t.window) > 0 && !failover.IsTemporary(err) {
		remote.Updates = t.window[0].from
	}
	if t.durable > 0 {
		err = fmt.Errorf("%s %s written before this error: %w", cli.TuplesText(int(t.durable)), wereText(t.durable), err)
	}
	if t.durable == 0 && (len(t.window) == 0 || !failover.IsTemporary(err)) {
		return err
	}
	return &cli.HintError{Err: err, Hint: "resume with: " + resume, OnSignal: true}
}
