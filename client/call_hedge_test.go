package client

import (
	"context"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"

	"github.com/pemba-authz/pemba/client/failover"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/virtualnet"
)

// An expensiveRead simulates an expensive read on two fake servers. The first server responds only after the
// second has rejected the read as expensive.
type expensiveRead struct {
	// rejected receives a value each time the second server rejects the read.
	rejected chan struct{}
	// first is the error that the first server returns. If it is nil, that server allows access.
	first error
	// whole is true if the test expects the second server to also get the read without the cheap-only header.
	whole bool
}

func (e *expensiveRead) slowly(ctx context.Context) error {
	select {
	case <-e.rejected:
		return e.first
	case <-ctx.Done():
		return ctx.Err()
	}
}

// elsewhere handles the read on the second server, and returns that server's error.
func (e *expensiveRead) elsewhere(t *testing.T, ctx context.Context) error {
	if len(metadata.ValueFromIncomingContext(ctx, cheapOnlyHeader)) > 0 {
		e.rejected <- struct{}{}
		return reject(codes.FailedPrecondition, "EXPENSIVE_QUERY_SKIPPED", "")
	}
	if !e.whole {
		t.Error("a second server does the same work")
	}
	return nil
}

// servers starts the two servers.
func (e *expensiveRead) servers(t *testing.T) []string {
	e.rejected = make(chan struct{}, 1)
	batch := &pb.BatchCheckResponse{Results: []*pb.BatchCheckResult{{Decision: pb.Decision_DECISION_ALLOWED}}}
	first := &fake{
		check: func(ctx context.Context, r *pb.CheckRequest) (*pb.CheckResponse, error) {
			if err := e.slowly(ctx); err != nil {
				return nil, err
			}
			return allow(ctx, r)
		},
		batch: func(ctx context.Context, _ *pb.BatchCheckRequest) (*pb.BatchCheckResponse, error) {
			return batch, e.slowly(ctx)
		},
	}
	second := &fake{
		check: func(ctx context.Context, r *pb.CheckRequest) (*pb.CheckResponse, error) {
			if err := e.elsewhere(t, ctx); err != nil {
				return nil, err
			}
			return allow(ctx, r)
		},
		batch: func(ctx context.Context, _ *pb.BatchCheckRequest) (*pb.BatchCheckResponse, error) {
			if e.elsewhere(t, ctx) != nil {
				return &pb.BatchCheckResponse{Results: []*pb.BatchCheckResult{{Error: &pb.Error{Code: int32(codes.FailedPrecondition),
					Reason: "EXPENSIVE_QUERY_SKIPPED"}}}}, nil
			}
			return batch, nil
		},
	}
	return []string{first.serve(t), second.serve(t)}
}

// expensively makes an expensive read through each kind of call that this package has.
func expensively(t *testing.T, e expensiveRead, calls int) {
	for name, merge := range map[string]Merging{"alone": MergeNever, "merged": MergeAlways, "batch": MergeNever} {
		t.Run(name, func(t *testing.T) {
			virtualnet.InVirtualTime(t, func(t *testing.T) {
				e := e
				c := dial(t, Config{Addrs: e.servers(t), HedgeDelay: 10 * time.Millisecond, Merge: merge}).startAt(0)
				awaitReady(t, c)
				q := checkOf(t, "doc:a#view@user:ann")
				for range calls {
					allowed, err := false, error(nil)
					if name == "batch" {
						var a BatchCheckResponse
						a, err = c.BatchCheck(within(t, 10*time.Second), []Check{{Object: q.Object, Permission: q.Permission, Subject: q.Subject}})
						allowed = err == nil && a.Results[0].Allowed()
					} else {
						var a CheckResult
						a, err = c.Decide(within(t, 10*time.Second), q)
						allowed = a.Allowed()
					}
					if err != nil || !allowed {
						t.Fatalf("got %v, %v", allowed, err)
					}
				}
				if e.first == nil && (c.pool.Servers[0].IsDown() || c.pool.Servers[0].SlowReads() != 0) {
					t.Error("the first server counts as slow")
				}
			})
		})
	}
}

// While one server works on an expensive read, no other server does, and the first server is not
// marked as slow.
func TestHedge_DoesNotRepeatExpensiveWork(t *testing.T) {
	expensively(t, expensiveRead{}, 2*failover.MaxSlowReads)
}

func TestHedge_DropsCheapOnlyWhenTheFirstServerFails(t *testing.T) {
	expensively(t, expensiveRead{first: reject(codes.Unavailable, "NODE_SHUTTING_DOWN", ""), whole: true}, 1)
}

// unhealthy is a server that hangs on every call, including its health check.
type unhealthy struct {
	healthpb.UnimplementedHealthServer
}

func (unhealthy) Check(ctx context.Context, _ *healthpb.HealthCheckRequest) (*healthpb.HealthCheckResponse, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

func TestHedge_DropsCheapOnlyWhenTheFirstServerHangs(t *testing.T) {
	virtualnet.InVirtualTime(t, func(t *testing.T) {
		e := expensiveRead{rejected: make(chan struct{}, 1), whole: true}
		hang := &fake{health: unhealthy{}, check: func(ctx context.Context, _ *pb.CheckRequest) (*pb.CheckResponse, error) {
			<-ctx.Done()
			return nil, ctx.Err()
		}}
		healthy := &fake{check: func(ctx context.Context, r *pb.CheckRequest) (*pb.CheckResponse, error) {
			if err := e.elsewhere(t, ctx); err != nil {
				return nil, err
			}
			return allow(ctx, r)
		}}
		c := dial(t, Config{Addrs: []string{hang.serve(t), healthy.serve(t)}, HedgeDelay: 10 * time.Millisecond}).startAt(0)
		awaitReady(t, c)
		if a, err := c.Decide(within(t, 10*time.Second), checkOf(t, "doc:a#view@user:ann")); err != nil || !a.Allowed() {
			t.Errorf("got %+v, %v", a, err)
		}
	})
}
