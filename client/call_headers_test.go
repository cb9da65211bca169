package client

import (
	"context"
	"iter"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/pemba-authz/pemba/client/failover"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/virtualnet"
	"github.com/pemba-authz/pemba/tuple"
)

// serveHeaders starts a server that rejects every call. The function received returns the pemba-tenant and
// authorization headers of the calls that have arrived since it was last called.
func serveHeaders(t *testing.T) (addr string, received func() string) {
	var mu sync.Mutex
	var calls []string
	s := grpc.NewServer(grpc.UnknownServiceHandler(func(_ any, stream grpc.ServerStream) error {
		method, _ := grpc.MethodFromServerStream(stream)
		if !strings.HasPrefix(method, "/grpc.health.") {
			md, _ := metadata.FromIncomingContext(stream.Context())
			mu.Lock()
			defer mu.Unlock()
			calls = append(calls, strings.Join(append(md[failover.TenantHeader], md["authorization"]...), ", "))
		}
		return status.Error(codes.InvalidArgument, "refused")
	}))
	l := virtualnet.Listen(t)
	go func() { _ = s.Serve(l) }()
	t.Cleanup(s.Stop)
	return l.Addr().String(), func() string {
		mu.Lock()
		defer mu.Unlock()
		text := strings.Join(calls, "; ")
		calls = nil
		return text
	}
}

func drain[T any](results iter.Seq2[T, error]) {
	results(func(T, error) bool { return true })
}

// replicateOnce calls Replicate and stops it after the first failure. Otherwise Replicate would retry
// forever, because the test server's error has no reason.
func replicateOnce(ctx context.Context, c *Client, tenant string) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	drain(InternalOf(c).Replicate(ctx, ReplicateRequest{Tenant: tenant, Interrupted: func(error) { cancel() }}))
}

func TestHeaders_NameTheTenantOfEveryKindOfCall(t *testing.T) {
	addr, received := serveHeaders(t)
	c := dial(t, Config{Addrs: []string{addr}, Key: "k", Tenant: "shop"})
	// The server rejects every call, so the results do not matter.
	calls := map[string]func(ctx context.Context, tenant string){
		"Check": func(ctx context.Context, n string) { _, _ = c.Decide(ctx, Check{Tenant: n}) },
		"Explain": func(ctx context.Context, n string) {
			_, _ = c.Explain(ctx, Check{Tenant: n})
		},
		"Write": func(ctx context.Context, n string) {
			_, _ = c.Write(ctx, WriteRequest{Tenant: n, Touch: []tuple.Tuple{parse(t, "doc:a#owner@user:ann")}})
		},
		"DeleteMatching": func(ctx context.Context, n string) {
			_, _ = c.DeleteMatching(ctx, DeleteMatchingRequest{Tenant: n, AllowBroadFilter: true})
		},
		"Import": func(ctx context.Context, n string) {
			none := func(context.Context, uint64) iter.Seq2[[]tuple.Tuple, error] {
				return func(func([]tuple.Tuple, error) bool) {}
			}
			_, _ = InternalOf(c).Import(ctx, ImportRequest{Tenant: n, ID: "i", Batches: none})
		},
		"RowFilter": func(ctx context.Context, n string) {
			_, _ = c.RowFilter(ctx, RowFilterRequest{Tenant: n, Columns: Columns{"id": {Type: TextColumn}}})
		},
		"ListObjects": func(ctx context.Context, n string) { drain(c.ListObjects(ctx, ObjectQuery{Tenant: n})) },
		"Export":      func(ctx context.Context, n string) { drain(c.Export(ctx, ExportRequest{Tenant: n})) },
		"ReadChanges": func(ctx context.Context, n string) { drain(c.ReadChanges(ctx, ReadChangesRequest{Tenant: n})) },
		"Watch":       func(ctx context.Context, n string) { drain(c.Watch(ctx, WatchRequest{Tenant: n})) },
		"Replicate":   func(ctx context.Context, n string) { replicateOnce(ctx, c, n) },
	}
	plain := within(t, time.Minute)
	forwarding := metadata.AppendToOutgoingContext(plain, failover.TenantHeader, "forwarded", "authorization", "forwarded")
	for name, call := range calls {
		for tenant, want := range map[string]string{"": "shop, Bearer k", "blog": "blog, Bearer k", "default": "default, Bearer k"} {
			for _, ctx := range []context.Context{plain, forwarding} {
				call(ctx, tenant)
				if got := received(); got != want {
					t.Errorf("%s for the tenant %q: got the headers %q, want %q", name, tenant, got, want)
				}
			}
		}
	}
}

// A request without a tenant field must not get the tenant header. Conn can call SpiceDB's API, where the
// header would select the tenant.
func TestHeaders_LeaveRequestsWithoutATenantAlone(t *testing.T) {
	addr, received := serveHeaders(t)
	stub := pb.NewClusterServiceClient(dial(t, Config{Addrs: []string{addr}, Key: "k", Tenant: "shop"}).Conn())
	ctx := within(t, time.Minute)
	for want, ctx := range map[string]context.Context{
		"Bearer k":       ctx,
		"blog, Bearer k": metadata.AppendToOutgoingContext(ctx, failover.TenantHeader, "blog"),
	} {
		_, err := stub.GetStatus(ctx, &pb.GetStatusRequest{})
		if got := received(); got != want {
			t.Errorf("got the headers %q (%v), want %q", got, err, want)
		}
	}
}
