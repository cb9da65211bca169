package cli

import (
	"context"
	"time"

	"google.golang.org/grpc"

	"github.com/pemba-authz/pemba/client"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// reviewTimeout is how long a server may need for a message about a review or an offboarding. If there are other
// servers to try, it has half of that for the first message, which still exceeds its own time limits.
const reviewTimeout = 3 * time.Minute

// StreamReview calls a method of the ReviewService and passes its messages to handle. It does not repeat the call
// once a message has arrived.
func StreamReview[Q, R any](ctx context.Context, s *Servers,
	method func(pb.ReviewServiceClient, context.Context, *Q, ...grpc.CallOption) (grpc.ServerStreamingClient[R], error), request *Q, handle func(*R),
) error {
	stream := &client.Stream[pb.ReviewServiceClient, Q, R]{
		Stub: pb.NewReviewServiceClient, Method: method, NextRequest: func() *Q { return request },
		Handle: func(part *R) error {
			handle(part)
			return nil
		},
		Kind: client.Unrepeatable,
	}
	return Receive(ctx, s.WithTimeout(max(s.Timeout, reviewTimeout)), stream)
}
