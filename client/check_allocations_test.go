package client

import (
	"context"
	"math"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/pemba-authz/pemba/proto/codec"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

func plainStub(b testing.TB) pb.PermissionServiceClient {
	conn, err := grpc.NewClient((&fake{check: allow}).serve(b),
		grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithPerRPCCredentials(bearer{}),
		grpc.WithDefaultCallOptions(grpc.ForceCodecV2(codec.Codec{})))
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { conn.Close() })
	return pb.NewPermissionServiceClient(conn)
}

type bearer struct{}

func (bearer) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	return map[string]string{"authorization": "Bearer pk1_x", "pemba-tenant": "default"}, nil
}

func (bearer) RequireTransportSecurity() bool { return false }

func plain(stub pb.PermissionServiceClient) error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	_, err := stub.Check(ctx, &pb.CheckRequest{
		Object: &pb.Object{Type: "doc", Id: "a"}, Permission: "view", Subject: &pb.Subject{Type: "user", Id: "ann"},
	})
	return err
}

func clientOfThreeServers(b testing.TB) *Client {
	f := &fake{check: allow}
	return dial(b, Config{Addrs: []string{f.serve(b), f.serve(b), f.serve(b)}, Key: "pk1_x"})
}

func own(c *Client, request Check) error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	_, err := c.Decide(ctx, request)
	return err
}

func TestCheck_AllocatesLittleMoreThanAPlainStub(t *testing.T) {
	stub, c, request := plainStub(t), clientOfThreeServers(t), checkOf(t, "doc:a#view@user:ann")
	const capacity = 2.5
	calls := 2000
	if testing.Short() {
		calls = 400
	}
	// The counts include allocations by other goroutines, so use the minimum of several measurements.
	before, after := math.Inf(1), math.Inf(1)
	for i := 0; i < 3 || (i < 10 && after > before+capacity); i++ {
		before = min(before, testing.AllocsPerRun(calls, func() { _ = plain(stub) }))
		after = min(after, testing.AllocsPerRun(calls, func() { _ = own(c, request) }))
	}
	if after > before+capacity {
		t.Errorf("a check allocates %v times, with a plain stub %v", after, before)
	}
}
