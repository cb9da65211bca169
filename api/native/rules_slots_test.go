package native

import (
	"context"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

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

func TestReads_WaitForASlot(t *testing.T) {
	const burst = 100
	f, s, stalled := withSlotTaken(t)
	results := make(chan error, 2*burst)
	abandoned, abandon := context.WithCancel(t.Context())
	defer abandon()
	for _, ctx := range []context.Context{abandoned, deadline(t)} {
		for range burst {
			go func() {
				results <- firstError(f.tuples.Read(ctx, &pembav1.ReadRequest{Filter: &pembav1.TupleFilter{Type: "doc", Id: "0-0"}}))
			}()
		}
	}
	wantResults := func(want codes.Code) {
		for range burst {
			if err := <-results; status.Code(err) != want {
				t.Fatalf("got %v, want %v", err, want)
			}
		}
	}
	harness.Eventually(t, "all reads wait", func() bool { return used(s, "requests") > 2*burst })
	abandon()
	wantResults(codes.Canceled)
	harness.NoError(t, drain(stalled))
	wantResults(codes.OK)
	harness.Eventually(t, "the slot is free", func() bool { return used(s, guard.LimitReads) == 0 })
}
