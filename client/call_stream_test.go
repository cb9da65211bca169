package client

import (
	"errors"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

func TestStream_IsOpenedAgainAsItsKindSays(t *testing.T) {
	errEnough := errors.New("enough")
	for _, test := range []struct {
		name string
		kind StreamKind
		// firstEnd ends the first stream after one message. Later streams end without an error.
		firstEnd    error
		wantStreams int32
		wantCode    codes.Code
	}{
		{"a resumable stream breaks", Resumable, status.Error(codes.Unavailable, "lost"), 2, codes.OK},
		{"an unrepeatable stream breaks", Unrepeatable, status.Error(codes.Unavailable, "lost"), 1, codes.Unavailable},
		{"an endless stream ends", Endless, nil, 3, codes.Unknown},
	} {
		var streams atomic.Int32
		f := &fake{list: func(_ *pb.ListObjectsRequest, s grpc.ServerStreamingServer[pb.ListObjectsResponse]) error {
			isFirst := streams.Add(1) == 1
			if err := s.Send(&pb.ListObjectsResponse{}); err != nil || !isFirst {
				return err
			}
			return test.firstEnd
		}}
		messages := 0
		stream := Stream[pb.PermissionServiceClient, pb.ListObjectsRequest, pb.ListObjectsResponse]{
			Stub: pb.NewPermissionServiceClient, Method: pb.PermissionServiceClient.ListObjects, Kind: test.kind,
			NextRequest: func() *pb.ListObjectsRequest { return &pb.ListObjectsRequest{} },
			Handle: func(*pb.ListObjectsResponse) error {
				messages++
				if messages == 3 {
					return errEnough
				}
				return nil
			},
		}
		err := stream.Run(t.Context(), dial(t, Config{Addrs: []string{f.serve(t)}}))
		if streams.Load() != test.wantStreams || status.Code(err) != test.wantCode || errors.Is(err, errEnough) != (test.kind == Endless) {
			t.Errorf("%s: got %d streams and %v, want %d and %v", test.name, streams.Load(), err, test.wantStreams, test.wantCode)
		}
	}
}
