package goclient

import (
	"context"
	"iter"
	"sync"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pemba-authz/pemba/client"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/tuple"
)

var errConnectionLost = status.Error(codes.Unavailable, "the connection is lost")

// A faultyImport is an import stream that never tells the server about the end of the input, so the cluster
// keeps the import's progress. If fail returns an error, that error replaces the server's response.
type faultyImport struct {
	grpc.ClientStream
	fail func(*pb.ImportResponse) error
}

func (faultyImport) CloseSend() error { return nil }

func (f faultyImport) RecvMsg(m any) error {
	if err := f.ClientStream.RecvMsg(m); err != nil {
		return err
	}
	return f.fail(m.(*pb.ImportResponse))
}

// openWithLostResponse returns a client whose first import stream breaks instead of acknowledging the
// second tuple. later replaces the following import streams.
func openWithLostResponse(t *testing.T, later func(grpc.ClientStream) grpc.ClientStream) *client.Client {
	isFirst := true
	intercept := func(
		ctx context.Context, d *grpc.StreamDesc, conn *grpc.ClientConn, method string, next grpc.Streamer, o ...grpc.CallOption,
	) (grpc.ClientStream, error) {
		stream, err := next(ctx, d, conn, method, o...)
		if err != nil || method != pb.TupleService_Import_FullMethodName {
			return stream, err
		}
		if !isFirst {
			return later(stream), nil
		}
		isFirst = false
		return faultyImport{stream, func(reply *pb.ImportResponse) error {
			if reply.GetDurableSequence() == 2 {
				return errConnectionLost
			}
			return nil
		}}, nil
	}
	return open(t, client.Config{DialOptions: []grpc.DialOption{grpc.WithStreamInterceptor(intercept)}})
}

// importTwoBatches imports two batches of one tuple. It sends the second one when the first one is
// durable, so that they have different revisions.
func importTwoBatches(t *testing.T, c *client.Client) (client.ImportResult, error) {
	ann, bob := parse(t, "doc:a#viewer@user:ann"), parse(t, "doc:a#viewer@user:bob")
	firstIsDurable := make(chan struct{})
	reportDurable := sync.OnceFunc(func() { close(firstIsDurable) })
	batches := func(ctx context.Context, _ uint64) iter.Seq2[[]tuple.Tuple, error] {
		return func(yield func([]tuple.Tuple, error) bool) {
			if !yield([]tuple.Tuple{ann}, nil) {
				return
			}
			select {
			case <-firstIsDurable:
				yield([]tuple.Tuple{bob}, nil)
			case <-ctx.Done():
			}
		}
	}
	return client.InternalOf(c).Import(t.Context(), client.ImportRequest{ID: "test", Batches: batches, Progress: func(r client.ImportResult) {
		if r.Durable > 0 {
			reportDurable()
		}
	}})
}

// A startOnlyImport is an import stream that breaks after the response to its first message.
type startOnlyImport struct {
	grpc.ClientStream
	hasResponded bool
}

func (*startOnlyImport) CloseSend() error { return nil }

func (s *startOnlyImport) RecvMsg(m any) error {
	if s.hasResponded {
		return errConnectionLost
	}
	s.hasResponded = true
	return s.ClientStream.RecvMsg(m)
}

func TestImport_ReturnsATokenThatCoversABatchWhoseResponseWasLost(t *testing.T) {
	c := openWithLostResponse(t, func(s grpc.ClientStream) grpc.ClientStream { return &startOnlyImport{ClientStream: s} })
	result, err := importTwoBatches(t, c)
	if err != nil || result.Durable != 2 {
		t.Fatalf("got %+v, %v; want 2 durable tuples", result, err)
	}
	tuples := 0
	for part, err := range c.Export(t.Context(), client.ExportRequest{Consistency: client.Exactly(result.ConsistencyToken)}) {
		if err != nil {
			t.Fatal(err)
		}
		tuples += len(part.Tuples)
	}
	if tuples != 2 {
		t.Errorf("the view of the import's token has %d tuples, want 2", tuples)
	}
}

func TestImport_ReportsAnUnknownOutcomeIfItCannotResume(t *testing.T) {
	c := openWithLostResponse(t, func(s grpc.ClientStream) grpc.ClientStream {
		return faultyImport{s, func(*pb.ImportResponse) error { return status.Error(codes.Unauthenticated, "the key was revoked") }}
	})
	if result, err := importTwoBatches(t, c); client.ReasonOf(err) != client.ReasonUnknownOutcome || result.Durable != 1 {
		t.Errorf("got %+v, %v; want 1 durable tuple and an unknown outcome", result, err)
	}
}

func TestImport_ReportsARejectionWhileItsInputWaits(t *testing.T) {
	c := open(t, client.Config{})
	rejected := parse(t, "doc:a#unknown@user:ann")
	in := client.InternalOf(c)
	_, err := in.Import(t.Context(), client.ImportRequest{ID: "test", Batches: func(ctx context.Context, _ uint64) iter.Seq2[[]tuple.Tuple, error] {
		return func(yield func([]tuple.Tuple, error) bool) {
			if yield([]tuple.Tuple{rejected}, nil) {
				<-ctx.Done()
				yield(nil, ctx.Err())
			}
		}
	}})
	if got := client.ReasonOf(err); got != client.ReasonSchemaViolation {
		t.Errorf("got %v with the reason %q, want %q", err, got, client.ReasonSchemaViolation)
	}
}
