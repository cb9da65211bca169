package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"google.golang.org/grpc"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// maxUnanswered is how many batches of an import are under way at a time.
const maxUnanswered = 8

// transfer is an import: it sends batches ahead of the answers, and sends those
// that are not durable again when the connection breaks.
type transfer struct {
	app      *app
	servers  *servers
	options  *importOptions
	input    updateSource
	progress *progress

	source   *batchSource   // nil until a server says where to begin
	window   []*updateBatch // read and not durable, oldest first
	acked    bool           // a batch of this run is durable
	durable  uint64
	token    string      // of the first view with everything durable
	counts   writeCounts // of the durable batches whose answers have come
	earlier  writeCounts // the same, of the streams before the current one
	closed   bool        // a server was told that everything had been sent
	complete bool
}

type importStream = grpc.BidiStreamingClient[pb.ImportRequest, pb.ImportResponse]

// run returns when everything is durable, or with an error after which another attempt is useless.
func (t *transfer) run(ctx context.Context) error {
	defer func() {
		if t.source != nil {
			t.source.stop()
		}
	}()
	r := t.servers.retry()
	r.begun = true
	for {
		before := t.durable
		err := t.attempt(ctx, r)
		if err == nil || broken(err) && t.settled() {
			return nil
		}
		if t.durable > before {
			r.progressed()
		}
		if err := r.next(ctx, err); err != nil {
			return err
		}
	}
}

// attempt sends the remaining tuples over one stream.
func (t *transfer) attempt(ctx context.Context, r *retry) error {
	conn, err := t.servers.conn()
	if err != nil {
		return err
	}
	w := watchSilence(ctx)
	defer w.stop()
	w.begin(r.share())
	stream, err := pb.NewTupleServiceClient(conn).Import(w.ctx)
	if err != nil {
		return w.error(t.servers.remote(err))
	}
	first, err := t.start(stream)
	if err != nil {
		return w.error(t.servers.remote(err))
	}
	w.end()
	t.earlier = t.counts
	if err := t.begin(w.ctx, conn, first.GetDurableSequence()); err != nil {
		return err
	}
	return t.exchange(stream, w)
}

// start sends the first message and returns its answer.
func (t *transfer) start(stream importStream) (*pb.ImportResponse, error) {
	// A run that starts from the beginning says so until one of its own batches is durable:
	// before that, the cluster remembers another run under this ID.
	start := &pb.ImportStart{Tenant: t.app.tenant, ImportId: t.options.id, Resume: t.options.resume || t.acked, Restoring: t.options.restoring}
	err := stream.Send(&pb.ImportRequest{Part: &pb.ImportRequest_Start{Start: start}})
	if err != nil && !errors.Is(err, io.EOF) { // the reason follows an EOF
		return nil, err
	}
	return stream.Recv()
}

// begin continues after what a server reports as durable.
func (t *transfer) begin(ctx context.Context, conn grpc.ClientConnInterface, durable uint64) error {
	if t.source == nil {
		t.durable = durable
		t.progress.begin(int64(durable))
		t.source = readBatches(t.input, t.options.batch, durable)
		return nil
	}
	switch {
	case durable == t.durable || t.unanswered(durable):
		t.settle(durable)
		return nil
	case durable == 0 && t.closed && t.options.restoring:
		return nil // the end is durable; if the tenant was deleted instead, it cannot be opened
	case durable == 0 && t.closed:
		return t.sameTenant(ctx, conn)
	case durable == 0:
		return fmt.Errorf("the cluster does not know import %q any more; the tenant may have been deleted; start a new import", t.options.id)
	}
	return fmt.Errorf("import %q has reached tuple %d, which this command did not send; another import with the same ID is running", t.options.id, durable)
}

// sameTenant returns nil if the tenant is the one that the import began in. The
// import is then forgotten because its end is durable, and sending the rest again
// changes nothing.
func (t *transfer) sameTenant(ctx context.Context, conn grpc.ClientConnInterface) error {
	at := &pb.Consistency{Level: &pb.Consistency_AtLeast{AtLeast: t.token}}
	_, err := pb.NewSchemaServiceClient(conn).ReadSchema(ctx, &pb.ReadSchemaRequest{Tenant: t.app.tenant, Consistency: at})
	return t.servers.remote(err)
}

func (t *transfer) unanswered(sequence uint64) bool {
	return slices.ContainsFunc(t.window, func(b *updateBatch) bool { return b.sequence == sequence })
}

// settled reports whether everything of the input is durable.
func (t *transfer) settled() bool {
	return t.source != nil && t.source.ended && t.source.wrong() == nil && len(t.window) == 0
}

// settle forgets the batches up to durable.
func (t *transfer) settle(durable uint64) {
	n := 0
	for n < len(t.window) && t.window[n].sequence <= durable {
		n++
	}
	t.acked = t.acked || n > 0
	t.window = slices.Delete(t.window, 0, n)
	t.durable = max(t.durable, durable)
	t.progress.show(int64(t.durable))
}

// failed says how far the import got, and how to continue.
func (t *transfer) failed(err error, resume string) error {
	var remote *remoteError
	if errors.As(err, &remote) && len(t.window) > 0 && !broken(err) {
		remote.updates = t.window[0].from
	}
	if t.durable > 0 {
		err = fmt.Errorf("%s %s written before this error: %w", tuplesText(int(t.durable)), wereText(t.durable), err)
	}
	if t.durable == 0 && (len(t.window) == 0 || !broken(err)) {
		return err
	}
	return &hinted{error: err, hint: "resume with: " + resume, always: true}
}
