package bench

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"google.golang.org/grpc"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/tuplepb"
)

// Installed describes the import of a population.
type Installed struct {
	Tuples int `json:"tuples"`
	// Seconds is how long the import took.
	Seconds   float64 `json:"seconds"`
	PerSecond float64 `json:"per_second"`

	// MemoryBefore and MemoryAfter are the server's resident memory in bytes, or zero if unknown.
	MemoryBefore int64 `json:"memory_before_bytes,omitempty"`
	MemoryAfter  int64 `json:"memory_after_bytes,omitempty"`
}

// Install replaces the tenant's schema with the schema of p and imports the tuples. It does not protect
// existing data, so use it only on a dedicated server. Otherwise use Tenant.Load.
func (p *Population) Install(ctx context.Context, conn grpc.ClientConnInterface, tenant string) (Installed, error) {
	if err := p.writeSchema(ctx, conn, tenant); err != nil {
		return Installed{}, err
	}
	return p.importTuples(ctx, conn, tenant)
}

func (p *Population) importTuples(ctx context.Context, conn grpc.ClientConnInterface, tenant string) (Installed, error) {
	start := time.Now()
	if err := p.send(ctx, conn, tenant); err != nil {
		return Installed{}, fmt.Errorf("import the population: %w", err)
	}
	took := time.Since(start).Seconds()
	return Installed{Tuples: p.Size(), Seconds: took, PerSecond: float64(p.Size()) / took}, nil
}

func (p *Population) writeSchema(ctx context.Context, conn grpc.ClientConnInterface, tenant string) error {
	schema, err := p.Schema()
	if err != nil {
		return err
	}
	request := &pb.WriteSchemaRequest{Tenant: tenant, Schema: schema}
	if _, err := pb.NewSchemaServiceClient(conn).WriteSchema(ctx, request); err != nil {
		return fmt.Errorf("write the schema: %w", err)
	}
	return nil
}

// importBatch is the number of tuples in each atomic write. A batch takes a few hundred KiB, well below the
// server's limit.
const importBatch = 4000

// send imports the tuples and returns when all are durable.
func (p *Population) send(ctx context.Context, conn grpc.ClientConnInterface, tenant string) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := pb.NewTupleServiceClient(conn).Import(ctx)
	if err != nil {
		return err
	}
	done := make(chan error, 1)
	go func() { done <- awaitImport(stream) }()
	// If sending fails, the stream has ended and awaitImport returns the reason.
	if p.sendAll(stream, tenant) == nil {
		_ = stream.CloseSend()
	}
	return <-done
}

type importStream = grpc.BidiStreamingClient[pb.ImportRequest, pb.ImportResponse]

// sendAll sends the start message and then all tuples in batches. It does not wait for responses.
func (p *Population) sendAll(stream importStream, tenant string) error {
	start := &pb.ImportStart{Tenant: tenant}
	if err := stream.Send(&pb.ImportRequest{Part: &pb.ImportRequest_Start{Start: start}}); err != nil {
		return err
	}
	sent := 0
	batch := make([]*pb.Tuple, 0, importBatch)
	for t := range p.Tuples() {
		batch = append(batch, tuplepb.Tuple(t))
		sent++
		if len(batch) < importBatch && sent < p.Size() {
			continue
		}
		part := &pb.ImportRequest_Batch{Batch: &pb.ImportBatch{Sequence: uint64(sent), Tuples: batch}}
		if err := stream.Send(&pb.ImportRequest{Part: part}); err != nil {
			return err
		}
		batch = batch[:0]
	}
	return nil
}

// awaitImport reads progress messages until the import is complete.
func awaitImport(stream importStream) error {
	complete := false
	for {
		response, err := stream.Recv()
		switch {
		case errors.Is(err, io.EOF) && complete:
			return nil
		case errors.Is(err, io.EOF):
			return errors.New("the server ended the import before it was complete")
		case err != nil:
			return err
		}
		complete = response.GetComplete()
	}
}
