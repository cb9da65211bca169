package native

import (
	"testing"

	"google.golang.org/grpc"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/authz"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/test/harness"
)

// withSlotTaken returns a server whose only slot for reads is held by the returned stream, until that is drained.
func withSlotTaken(t *testing.T) (*fixture, *guard.Server, grpc.ServerStreamingClient[pembav1.ReadResponse]) {
	f, s := serverWith(t, t.TempDir(), guard.Config{}, func(*Config) {}, authz.Options{})
	harness.Must(f.schemas.WriteSchema(deadline(t), &pembav1.WriteSchemaRequest{Schema: testSchema}))
	f.widen(t)
	return f, s, f.startRead(t)
}

// firstError returns the error of a stream's first message.
func firstError[R any](stream grpc.ServerStreamingClient[R], err error) error {
	if err == nil {
		_, err = stream.Recv()
	}
	return err
}

func TestDeletions_NeedNoSlotForReads(t *testing.T) {
	f, s, _ := withSlotTaken(t)
	ctx, reviews := deadline(t), pembav1.NewReviewServiceClient(f.conn)
	eve := &pembav1.Subject{Type: "user", Id: "eve"}
	for name, err := range map[string]error{
		"by filter":   firstError(f.tuples.DeleteMatching(ctx, &pembav1.DeleteMatchingRequest{Filter: &pembav1.TupleFilter{Type: "doc", Id: "0-0"}})),
		"object":      firstError(f.tuples.DeleteObject(ctx, &pembav1.DeleteObjectRequest{Object: &pembav1.Object{Type: "doc", Id: "0-1"}})),
		"preview":     firstError(reviews.PreviewOffboarding(ctx, &pembav1.PreviewOffboardingRequest{Subject: eve})),
		"offboarding": firstError(reviews.Offboard(ctx, &pembav1.OffboardRequest{Subject: eve, SkipPreview: true})),
	} {
		if err != nil {
			t.Errorf("%s: got %v, want success", name, err)
		}
	}
	if got := used(s, guard.LimitReads); got != 1 {
		t.Errorf("got %d open reads, want the stalled one", got)
	}
}
