package goclient

import (
	"context"
	"net"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/pemba-authz/pemba/client"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/server/pembatest"
)

// An application is a gRPC server whose methods report that they were called.
type application struct {
	pb.UnimplementedPermissionServiceServer
}

func (application) Check(context.Context, *pb.CheckRequest) (*pb.CheckResponse, error) {
	return nil, status.Error(codes.AlreadyExists, "called")
}

func (application) ListObjects(*pb.ListObjectsRequest, grpc.ServerStreamingServer[pb.ListObjectsResponse]) error {
	return status.Error(codes.AlreadyExists, "called")
}

func (application) StreamCheck(grpc.BidiStreamingServer[pb.StreamCheckRequest, pb.StreamCheckResponse]) error {
	return status.Error(codes.AlreadyExists, "called")
}

// serveApplication starts an application that rules protect.
func serveApplication(t *testing.T, c *client.Client, rules client.Rules) pb.PermissionServiceClient {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := grpc.NewServer(grpc.UnaryInterceptor(client.UnaryInterceptor(c, rules)), grpc.StreamInterceptor(client.StreamInterceptor(c, rules)))
	pb.RegisterPermissionServiceServer(s, application{})
	go func() { _ = s.Serve(listener) }()
	t.Cleanup(s.Stop)
	conn, err := grpc.NewClient(listener.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return pb.NewPermissionServiceClient(conn)
}

func TestInterceptors_CallTheMethodOnlyIfAllowed(t *testing.T) {
	c := pembatest.Client(t, "testdata/policy.yaml")
	// To keep the test short, the request's tenant field names the user, except in a stream of requests.
	one := func(_ context.Context, request any) (client.Check, error) {
		return query(request.(interface{ GetTenant() string }).GetTenant(), "view")
	}
	stream := func(user string) client.Rule {
		return client.Rule{Check: func(_ context.Context, request any) (client.Check, error) {
			if request != nil {
				t.Errorf("a stream of requests has the request %v", request)
			}
			return query(user, "view")
		}}
	}

	const check, list, duplex = pb.PermissionService_Check_FullMethodName,
		pb.PermissionService_ListObjects_FullMethodName, pb.PermissionService_StreamCheck_FullMethodName
	for _, tc := range []struct {
		name, user string
		rules      client.Rules
		want       codes.Code
	}{
		{"allowed", "ann", client.Rules{check: {Check: one}, list: {Check: one}, duplex: stream("ann")}, codes.AlreadyExists},
		{"denied", "ben", client.Rules{check: {Check: one}, list: {Check: one}, duplex: stream("ben")}, codes.PermissionDenied},
		{"conditional", "kim", client.Rules{check: {Check: one}, list: {Check: one}, duplex: stream("kim")}, codes.PermissionDenied},
		{"unknown caller", "", client.Rules{check: {Check: one}, list: {Check: one}, duplex: stream("")}, codes.Unauthenticated},
		{"error", "broken", client.Rules{check: {Check: one}, list: {Check: one}, duplex: stream("broken")}, codes.Unavailable},
		{"invalid ID", "a b", client.Rules{check: {Check: one}, list: {Check: one}, duplex: stream("a b")}, codes.InvalidArgument},
		{"no rule", "ann", nil, codes.PermissionDenied},
		{"empty rule", "ann", client.Rules{check: {}, list: {}, duplex: {}}, codes.PermissionDenied},
		{"public", "ben", client.Rules{check: {Public: true}, list: {Public: true}, duplex: {Public: true}}, codes.AlreadyExists},
		{"public with a check", "ben", client.Rules{check: {Check: one, Public: true}, list: {Check: one, Public: true}, duplex: stream("ben")},
			codes.PermissionDenied},
		{"hidden", "ben", client.Rules{check: {Check: one, NotFound: true}, list: {Check: one, NotFound: true},
			duplex: {Check: stream("ben").Check, NotFound: true}}, codes.NotFound},
	} {
		t.Run(tc.name, func(t *testing.T) {
			app := serveApplication(t, c, tc.rules)
			_, err := app.Check(t.Context(), &pb.CheckRequest{Tenant: tc.user})
			if status.Code(err) != tc.want {
				t.Errorf("unary: %v, want %v", err, tc.want)
			}

			objects, err := app.ListObjects(t.Context(), &pb.ListObjectsRequest{Tenant: tc.user})
			if err == nil {
				_, err = objects.Recv()
			}
			if status.Code(err) != tc.want {
				t.Errorf("streamed response: %v, want %v", err, tc.want)
			}

			responses, err := app.StreamCheck(t.Context())
			if err == nil {
				_, err = responses.Recv()
			}
			if status.Code(err) != tc.want {
				t.Errorf("streamed requests: %v, want %v", err, tc.want)
			}
		})
	}
}
