package client

import (
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/virtualnet"
)

func TestDeleteObject_RetriesADryRunOnlyBeforeItsFirstMessage(t *testing.T) {
	virtualnet.InVirtualTime(t, func(t *testing.T) {
		var attempts atomic.Int32
		f := &fake{remove: func(s grpc.ServerStreamingServer[pb.DeleteObjectResponse]) error {
			switch attempts.Add(1) {
			case 1:
				// This attempt fails without a message.
			case 2:
				if err := s.Send(&pb.DeleteObjectResponse{}); err != nil {
					return err
				}
			default:
				return s.Send(&pb.DeleteObjectResponse{ConsistencyToken: "t"})
			}
			return status.Error(codes.Unavailable, "the connection is lost")
		}}
		_, err := dial(t, Config{Addrs: []string{f.serve(t)}}).DeleteObject(t.Context(), DeleteObjectRequest{DryRun: true})
		if status.Code(err) != codes.Unavailable || attempts.Load() != 2 {
			t.Errorf("got %v after %d attempts, want UNAVAILABLE after 2", err, attempts.Load())
		}
	})
}
