package client

import (
	"context"
	"crypto/tls"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/pemba-authz/pemba/client/failover"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/virtualnet"
)

// The suite test/suites/clients runs all clients against real edges. These tests cover what needs virtual time or a rare error.

// frozenHealth is a health service that never responds.
type frozenHealth struct {
	healthpb.UnimplementedHealthServer
}

func (frozenHealth) Check(ctx context.Context, _ *healthpb.HealthCheckRequest) (*healthpb.HealthCheckResponse, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

// frozenEdge returns the address of a server that accepts calls but never responds.
func frozenEdge(t *testing.T) string {
	return (&fake{
		health: frozenHealth{},
		check: func(ctx context.Context, _ *pb.CheckRequest) (*pb.CheckResponse, error) {
			<-ctx.Done()
			return nil, ctx.Err()
		},
		batch: func(ctx context.Context, _ *pb.BatchCheckRequest) (*pb.BatchCheckResponse, error) {
			<-ctx.Done()
			return nil, ctx.Err()
		},
	}).serve(t)
}

func TestEdge_FallsBackOnlyAfterSomeErrors(t *testing.T) {
	for _, c := range []struct {
		code      codes.Code
		reason    Reason
		isAllowed bool
	}{
		{codes.FailedPrecondition, ReasonNotServedByEdge, true},
		{codes.Unavailable, ReasonNodeShuttingDown, true},
		{codes.Unavailable, ReasonNoLeader, true},
		{codes.InvalidArgument, ReasonClusterRestored, true},
		{codes.ResourceExhausted, ReasonOverloaded, false},
		{codes.FailedPrecondition, ReasonSyncStale, false},
	} {
		virtualnet.InVirtualTime(t, func(t *testing.T) {
			edge := &fake{check: func(context.Context, *pb.CheckRequest) (*pb.CheckResponse, error) {
				return nil, reject(c.code, c.reason, "")
			}}
			client := dial(t, Config{Addrs: []string{(&fake{check: allow}).serve(t)}, Edge: edge.serve(t)})
			result, err := client.Decide(t.Context(), checkOf(t, "doc:a#view@user:ann"))
			if result.Allowed() != c.isAllowed || (!c.isAllowed && ReasonOf(err) != c.reason) {
				t.Errorf("after %s: got %v and the error %v, want the cluster's answer: %t", c.reason, result.Decision, err, c.isAllowed)
			}
		})
	}
}

func TestEdge_FrozenEdgeLeavesTimeForTheCluster(t *testing.T) {
	for _, timeout := range []time.Duration{20 * time.Millisecond, time.Second, 2*failover.MaxEdgeDelay + time.Millisecond, time.Hour} {
		virtualnet.InVirtualTime(t, func(t *testing.T) {
			c, _ := counted(t, Config{Addrs: []string{(&fake{check: allow, batch: allowAll}).serve(t)}, Edge: frozenEdge(t)})
			start := time.Now()
			var callers sync.WaitGroup
			for range 10 {
				callers.Go(func() {
					if _, err := c.Decide(within(t, timeout), checkOf(t, "doc:a#view@user:ann")); err != nil {
						t.Errorf("with the timeout %v: got %v, want the cluster's answer", timeout, err)
					}
				})
			}
			callers.Wait()
			if took := time.Since(start); took > failover.MaxEdgeDelay+2*maxBatchWait {
				t.Errorf("with the timeout %v: got the answers after %v, want at most %v", timeout, took, failover.MaxEdgeDelay)
			}
		})
	}
}

func TestEdge_FrozenEdgeDelaysFewCalls(t *testing.T) {
	virtualnet.InVirtualTime(t, func(t *testing.T) {
		c := dial(t, Config{Addrs: []string{(&fake{check: allow}).serve(t)}, Edge: frozenEdge(t)})
		var waited time.Duration
		const calls, interval = 600, 100 * time.Millisecond
		for range calls {
			start := time.Now()
			if _, err := c.Decide(t.Context(), checkOf(t, "doc:a#view@user:ann")); err != nil {
				t.Fatal(err)
			}
			waited += time.Since(start)
			<-time.After(interval)
		}
		if limit := failover.MaxEdgeDelay + calls*interval/10; waited > limit {
			t.Errorf("got calls that waited for %v, want at most %v", waited, limit)
		}
	})
}

func TestEdge_ServesAnExpensiveQueryWhileTheClusterIsDown(t *testing.T) {
	virtualnet.InVirtualTime(t, func(t *testing.T) {
		edge := &fake{check: func(ctx context.Context, r *pb.CheckRequest) (*pb.CheckResponse, error) {
			<-time.After(3 * time.Second)
			return allow(ctx, r)
		}}
		node, server := (&fake{}).server(t)
		server.Stop()
		if _, err := dial(t, Config{Addrs: []string{node}, Edge: edge.serve(t)}).Decide(t.Context(), checkOf(t, "doc:a#view@user:ann")); err != nil {
			t.Errorf("got %v, want the edge's answer", err)
		}
		<-time.After(time.Minute) // Let the handler of the first attempt finish.
	})
}

func TestEdge_NeedsNoTLSBesideAClusterWithTLS(t *testing.T) {
	var checks atomic.Int32
	edge := &fake{check: func(ctx context.Context, r *pb.CheckRequest) (*pb.CheckResponse, error) {
		checks.Add(1)
		return allow(ctx, r)
	}}
	c := dial(t, Config{Addrs: []string{"127.0.0.1:1"}, Key: "secret", TLS: &tls.Config{}, Edge: edge.serve(t)})
	if _, err := c.Decide(t.Context(), checkOf(t, "doc:a#view@user:ann")); err != nil || checks.Load() == 0 {
		t.Errorf("got %d checks at the edge and the error %v, want the edge's answer", checks.Load(), err)
	}
	if _, err := Dial(Config{Addrs: []string{"192.0.2.1:1"}, EdgeKey: "secret", TLS: &tls.Config{}, Edge: "192.0.2.2:1"}); err == nil {
		t.Error("got a client that sends its key to another machine without TLS, want an error")
	}
}
