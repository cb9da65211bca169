package cli

import (
	"context"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/client/failover"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// Receive runs a streaming call against the servers, and converts any error with WrapError.
func Receive[C, Q, R any](ctx context.Context, s *Servers, stream *client.Stream[C, Q, R]) error {
	return s.WrapError(stream.Run(ctx, s.Client))
}

// WatchIdleTimeout is how long to wait for the next message of a watch. A healthy server never stays silent
// that long, because it sends a consistency token periodically even if nothing changes.
const WatchIdleTimeout = 30 * time.Second

// ResumeFrom adds the hint "resume with FLAG POSITION" to the error from a broken stream. It adds no hint if
// the position is empty or if resuming would fail in the same way.
func ResumeFrom(flag, position string, err error) error {
	code := CodeOf(err)
	isRejected := code != codes.OK && code != codes.Unauthenticated && !failover.IsTemporary(err)
	if position == "" || isRejected {
		return err
	}
	return &HintError{Err: err, Hint: "resume with " + flag + " " + position, OnSignal: true}
}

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
