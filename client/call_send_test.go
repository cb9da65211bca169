package client

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"

	internalpb "github.com/pemba-authz/pemba/proto/pemba/internalapi/v1"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/virtualnet"
	"github.com/pemba-authz/pemba/tuple"
)

func TestFailFast_TriesEachServerOnceInOrder(t *testing.T) {
	var tried []int
	var mu sync.Mutex
	var addrs []string
	for i := range 3 {
		f := &fake{write: func(context.Context, *pb.WriteRequest) (*pb.WriteResponse, error) {
			mu.Lock()
			defer mu.Unlock()
			tried = append(tried, i)
			return nil, reject(codes.Unavailable, "NO_LEADER", "wait")
		}}
		addrs = append(addrs, f.serve(t))
	}
	write := WriteRequest{Touch: []tuple.Tuple{parse(t, "doc:a#viewer@user:ann")}}
	_, err := dial(t, Config{Addrs: addrs, InOrder: true, FailFast: true}).Write(t.Context(), write)
	mu.Lock()
	defer mu.Unlock()
	if want := []int{0, 1, 2}; !slices.Equal(tried, want) || !IsTemporary(err) {
		t.Errorf("tried the servers %v and got %v; want %v and a temporary error", tried, err, want)
	}
}

func TestRetryingConn_SaysWhetherAnEarlierAttemptMayHaveApplied(t *testing.T) {
	rejecting := func(err error) string {
		return (&fake{write: func(context.Context, *pb.WriteRequest) (*pb.WriteResponse, error) { return nil, err }}).serve(t)
	}
	last := rejecting(status.Error(codes.PermissionDenied, "no"))
	for first, want := range map[string]bool{
		rejecting(status.Error(codes.Unavailable, "the connection is lost")): true,
		rejecting(reject(codes.Unavailable, ReasonNoLeader, "wait")):         false,
	} {
		c := dial(t, Config{Addrs: []string{first, last}, InOrder: true})
		_, err := pb.NewTupleServiceClient(InternalOf(c).WithFailFast(true).RetryingConn()).Write(t.Context(), &pb.WriteRequest{RequestId: "id"})
		if e := errorOf("", err); e.Code != codes.PermissionDenied || e.MayHaveApplied != want {
			t.Errorf("got %v with MayHaveApplied %t, want a refusal with %t", err, e.MayHaveApplied, want)
		}
		if got := InternalOf(c).PreferredAddr(); got != last {
			t.Errorf("the original client prefers %s, want %s, which has answered the derived one", got, last)
		}
	}
}

// failOnce starts two servers. The first request to reach either of them fails with err, and all later
// requests are denied.
func failOnce(t *testing.T, err error) (addrs []string, requests *atomic.Int32) {
	requests = new(atomic.Int32)
	s := grpc.NewServer(grpc.UnknownServiceHandler(func(any, grpc.ServerStream) error {
		if requests.Add(1) == 1 {
			return err
		}
		return status.Error(codes.PermissionDenied, "this is a retry")
	}))
	t.Cleanup(s.Stop)
	for range 2 {
		l := virtualnet.Listen(t)
		addrs = append(addrs, l.Addr().String())
		go func() { _ = s.Serve(l) }()
	}
	return addrs, requests
}

func errorOnly[T any](_ T, err error) error { return err }

// invoke calls a method through RetryingConn.
func invoke(method string, request any, header ...string) func(context.Context, *Client) error {
	return func(ctx context.Context, c *Client) error {
		return c.RetryingConn().Invoke(metadata.AppendToOutgoingContext(ctx, header...), method, request, new(emptypb.Empty))
	}
}

func TestChange_IsRetriedOnlyIfItHasHadNoEffect(t *testing.T) {
	offboarding := Stream[pb.ReviewServiceClient, pb.OffboardRequest, pb.OffboardResponse]{
		Stub: pb.NewReviewServiceClient, Method: pb.ReviewServiceClient.Offboard, NextRequest: func() *pb.OffboardRequest { return &pb.OffboardRequest{} },
	}
	for name, change := range map[string]func(context.Context, *Client) error{
		"DeleteMatching": func(ctx context.Context, c *Client) error {
			return errorOnly(c.DeleteMatching(ctx, DeleteMatchingRequest{}))
		},
		"DeleteObject": func(ctx context.Context, c *Client) error {
			return errorOnly(c.DeleteObject(ctx, DeleteObjectRequest{}))
		},
		"WriteSchema":  func(ctx context.Context, c *Client) error { return errorOnly(c.WriteSchema(ctx, WriteSchemaRequest{})) },
		"CreateTenant": func(ctx context.Context, c *Client) error { return errorOnly(c.CreateTenant(ctx, "shop")) },
		"DeleteTenant": func(ctx context.Context, c *Client) error { return c.DeleteTenant(ctx, "shop") },
		"ReleaseSync":  changeSync(pb.SyncService_ReleaseSync_FullMethodName, &pb.ReleaseSyncRequest{}),
		"ResumeSync":   changeSync(pb.SyncService_ResumeSync_FullMethodName, &pb.ResumeSyncRequest{}),
		"RemoveSync":   changeSync(pb.SyncService_RemoveSync_FullMethodName, &pb.RemoveSyncRequest{}),
		"Stream":       offboarding.Run,
		"Write":        invoke(pb.TupleService_Write_FullMethodName, &pb.WriteRequest{}),
		"ImportStore":  invoke(internalpb.MigrationService_ImportStore_FullMethodName, &internalpb.ImportStoreRequest{}),
		"RemoveNode":   invoke(pb.ClusterService_RemoveNode_FullMethodName, &pb.RemoveNodeRequest{}),
		"IAM":          invoke("/pemba.iam.v1.AdminService/DeleteRole", &emptypb.Empty{}),
	} {
		t.Run(name, func(t *testing.T) {
			for _, first := range []error{status.Error(codes.Unavailable, "the connection is lost"), reject(codes.Unknown, ReasonUnknownOutcome, "")} {
				addrs, requests := failOnce(t, first)
				if err := change(t.Context(), dial(t, Config{Addrs: addrs, InOrder: true})); ReasonOf(err) != ReasonUnknownOutcome || requests.Load() != 1 {
					t.Errorf("after %v: got %v after %d requests, want an unknown outcome after 1", first, err, requests.Load())
				}
			}
			addrs, _ := failOnce(t, reject(codes.Unavailable, ReasonNoLeader, "wait"))
			if err := change(t.Context(), dial(t, Config{Addrs: addrs, InOrder: true})); status.Code(err) != codes.PermissionDenied {
				t.Errorf("after NO_LEADER: got %v, want the answer to a retry", err)
			}
		})
	}
}

// changeSync returns a call like those of package syncclient.
func changeSync(method string, request any) func(context.Context, *Client) error {
	return func(ctx context.Context, c *Client) error {
		return InternalOf(c).Change(ctx, method, request, &emptypb.Empty{})
	}
}

func TestChange_IsRetriedIfADelayedAttemptIsHarmless(t *testing.T) {
	for name, change := range map[string]func(context.Context, *Client) error{
		"RegisterSync":   changeSync(pb.SyncService_RegisterSync_FullMethodName, &pb.RegisterSyncRequest{}),
		"WriteMigration": invoke(internalpb.MigrationService_WriteMigration_FullMethodName, &internalpb.WriteMigrationRequest{}),
		"ImportStore":    invoke(internalpb.MigrationService_ImportStore_FullMethodName, &internalpb.ImportStoreRequest{Restoring: true}),
		"IAM":            invoke("/pemba.iam.v1.AdminService/DeleteRole", &emptypb.Empty{}, "idempotency-key", "key"),
	} {
		addrs, requests := failOnce(t, status.Error(codes.Unavailable, "the connection is lost"))
		if err := change(t.Context(), dial(t, Config{Addrs: addrs, InOrder: true})); !errorOf("", err).MayHaveApplied || requests.Load() != 2 {
			t.Errorf("%s: got %v after %d requests, want an error that may have applied after 2", name, err, requests.Load())
		}
	}
}
