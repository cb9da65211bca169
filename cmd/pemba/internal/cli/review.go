package cli

import (
	"context"
	"time"

	"google.golang.org/grpc"

	"github.com/pemba-authz/pemba/client"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// reviewTimeout is the minimum time to wait for each message of a review or offboarding stream. When failover
// is possible, the client waits only half as long for a server's first message. The value is chosen so that
// even half of it exceeds the server's own time limits.
const reviewTimeout = 3 * time.Minute

// StreamReview calls a streaming method of the ReviewService and passes each message to handle. It does not
// retry the call once a message has arrived.
func StreamReview[Q, R any](ctx context.Context, s *Servers,
	method func(pb.ReviewServiceClient, context.Context, *Q, ...grpc.CallOption) (grpc.ServerStreamingClient[R], error), request *Q, handle func(*R),
) error {
	stream := &client.Stream[pb.ReviewServiceClient, Q, R]{
		Stub:        pb.NewReviewServiceClient,
		Method:      method,
		NextRequest: func() *Q { return request },
		Handle: func(part *R) error {
			handle(part)
			return nil
		},
		Kind: client.Unrepeatable,
	}
	return Receive(ctx, s.WithTimeout(max(s.Timeout, reviewTimeout)), stream)
}
