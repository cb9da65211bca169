//go:build unix

package main

import (
	"context"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/resolver/manual"
	"google.golang.org/grpc/status"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/virtualnet"
	"github.com/pemba-authz/pemba/test/harness"
)

// A decidingServer is a node that answers checks with err.
type decidingServer struct {
	pb.UnimplementedPermissionServiceServer
	err error
}

func (d decidingServer) Check(context.Context, *pb.CheckRequest) (*pb.CheckResponse, error) {
	return &pb.CheckResponse{}, d.err
}

// With the gRPC service config from the documentation, a client in any language sends its requests to the
// nodes that have a leader.
func TestClientsPage_ServiceConfigUsesTheNodesThatHaveALeader(t *testing.T) {
	page := harness.ReadFile(t, "../../docs/guides/clients.md")
	_, config, _ := strings.Cut(page, "```json\n")
	config, _, _ = strings.Cut(config, "```")
	names := manual.NewBuilderWithScheme("names")
	state := resolver.State{}
	for _, err := range []error{status.Error(codes.Unavailable, "no leader"), nil} {
		l := virtualnet.Listen(t)
		s := grpc.NewServer()
		pb.RegisterPermissionServiceServer(s, decidingServer{err: err})
		go func() { _ = s.Serve(l) }()
		t.Cleanup(s.Stop)
		state.Addresses = append(state.Addresses, resolver.Address{Addr: l.Addr().String()})
	}
	names.InitialState(state)
	conn, err := grpc.NewClient("names:///pemba", grpc.WithResolvers(names), grpc.WithDefaultServiceConfig(config),
		grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	check := func() error {
		_, err := pb.NewPermissionServiceClient(conn).Check(ctx, &pb.CheckRequest{}, grpc.WaitForReady(true))
		return err
	}
	// At first, the client may be connected only to the node without a leader.
	for check() != nil && ctx.Err() == nil {
	}
	for range 20 {
		if err := check(); err != nil {
			t.Fatal(err)
		}
	}
}
