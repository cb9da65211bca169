package iam

import (
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"

	core "github.com/pemba-authz/pemba/internal/iam"
	pb "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
)

// createOrganizations fills an IAM up to n organizations, and returns the new ones.
func (a *authorizeFixture) createOrganizations(b *testing.B, n int) []*core.Initialized {
	const clients = 64
	_, public := sharedKey()
	created := make([]*core.Initialized, n-1)
	var all sync.WaitGroup
	for first := range clients {
		all.Go(func() {
			for i := first; i < len(created); i += clients {
				request := core.InitializeRequest{OrganizationName: fmt.Sprint("customer-", i), PublicPEM: public}
				op, err := a.iam.CreateOrganization(b.Context(), &core.Call{Token: a.message.GetIamToken()}, request)
				if err != nil {
					b.Error(err)
					return
				}
				created[i] = op.Initialized
			}
		})
	}
	all.Wait()
	if b.Failed() {
		b.FailNow()
	}
	return created
}

// askOrganizations starts an IAM with n organizations. The function that it returns asks over gRPC about the owners of random
// ones, and returns how long that took.
func askOrganizations(b *testing.B, n int) func() time.Duration {
	const calls, clients = 4000, 16
	a := newAsked(b)
	organizations := a.createOrganizations(b, n)
	conn, err := grpc.NewClient(serveAdmin(b, a.engine, Own(Config{Service: a.iam, Log: discard})), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { _ = conn.Close() })
	ctx := metadata.AppendToOutgoingContext(b.Context(), "authorization", "Bearer "+serviceKey)
	return func() time.Duration {
		begin := time.Now()
		var all sync.WaitGroup
		for range clients {
			all.Go(func() {
				for range calls / clients {
					o := organizations[rand.IntN(len(organizations))]
					got, err := pb.NewAccessServiceClient(conn).Authorize(ctx, &pb.AuthorizeRequest{
						Identity:   &pb.AuthorizeRequest_Subject{Subject: &pb.Subject{Type: string(core.ServiceAccount), Id: o.AccountID}},
						Permission: "compute.instances.start", ResourcePath: []*pb.Resource{{Kind: core.FolderKind, Id: o.FolderID}},
					})
					if err != nil || got.GetDecision() != allowed {
						b.Error(got, err)
						return
					}
				}
			})
		}
		all.Wait()
		return time.Since(begin)
	}
}

// BenchmarkAuthorize_Organizations compares the throughput of Authorize over gRPC in a cluster of many organizations with
// that in a cluster of 100. The clusters take turns in short bursts, so that other load affects them equally.
func BenchmarkAuthorize_Organizations(b *testing.B) {
	for _, n := range []int{10_000, 100_000} {
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			askFew := askOrganizations(b, 100)
			askMany := askOrganizations(b, n)
			var few, many time.Duration
			for b.Loop() {
				few += askFew()
				many += askMany()
			}
			b.ReportMetric(few.Seconds()/many.Seconds(), "many/few")
		})
	}
}
