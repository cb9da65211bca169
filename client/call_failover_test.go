package client

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/health"

	"github.com/pemba-authz/pemba/client/failover"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/virtualnet"
)

// awaitReady waits until all connections are up.
func awaitReady(t *testing.T, c *Client) {
	t.Helper()
	eventually(t, "all servers are healthy", func() bool {
		for _, s := range c.pool.Servers {
			if !s.IsHealthy() {
				return false
			}
		}
		return true
	})
}

func TestCheck_FailsOverWhenAServerHangs(t *testing.T) {
	virtualnet.InVirtualTime(t, func(t *testing.T) {
		var received atomic.Int64
		hang := &fake{check: func(ctx context.Context, _ *pb.CheckRequest) (*pb.CheckResponse, error) {
			received.Add(1)
			<-ctx.Done()
			return nil, ctx.Err()
		}}
		good := &fake{check: allow}
		c := dial(t, Config{Addrs: []string{hang.serve(t), good.serve(t)}, HedgeDelay: 20 * time.Millisecond}).startAt(0)
		awaitReady(t, c)
		const calls = 100
		for range calls {
			if a, err := c.Decide(within(t, 10*time.Second), checkOf(t, "doc:a#view@user:ann")); err != nil || !a.Allowed() {
				t.Fatalf("got %+v, %v", a, err)
			}
		}
		if n := received.Load(); n < failover.MaxSlowReads || n >= calls/2 {
			t.Errorf("the server that hangs was asked %d times of %d", n, calls)
		}
	})
}

func TestCheck_ManyCallsLeaveAServerThatHangs(t *testing.T) {
	virtualnet.InVirtualTime(t, func(t *testing.T) {
		hang := &fake{check: func(ctx context.Context, _ *pb.CheckRequest) (*pb.CheckResponse, error) {
			<-ctx.Done()
			return nil, ctx.Err()
		}}
		good := &fake{check: allow}
		c := dial(t, Config{Addrs: []string{hang.serve(t), good.serve(t)}, HedgeDelay: 20 * time.Millisecond}).startAt(0)
		awaitReady(t, c)
		var workers sync.WaitGroup
		for range 10 * maxHedges {
			workers.Go(func() {
				if _, err := c.Decide(within(t, 10*time.Second), checkOf(t, "doc:a#view@user:ann")); err != nil {
					t.Error(err)
				}
			})
		}
		workers.Wait()
	})
}

func TestCheck_LeavesAServerThatIsNotReady(t *testing.T) {
	virtualnet.InVirtualTime(t, func(t *testing.T) {
		var received atomic.Int64
		stale := &fake{check: func(context.Context, *pb.CheckRequest) (*pb.CheckResponse, error) {
			received.Add(1)
			return nil, reject(codes.Unavailable, "NODE_STALE", "try another node")
		}}
		c := dial(t, Config{Addrs: []string{stale.serve(t), (&fake{check: allow}).serve(t)}}).startAt(0)
		awaitReady(t, c)
		for range 50 {
			if a, err := c.Decide(t.Context(), checkOf(t, "doc:a#view@user:ann")); err != nil || !a.Allowed() {
				t.Fatalf("got %+v, %v", a, err)
			}
		}
		if n := received.Load(); n == 0 || n > 20 { // it may be called again once its probe succeeds
			t.Errorf("it was asked %d times of 50", n)
		}
	})
}

// A node that cannot reach the leader takes seconds to report that. If another node does reach the
// leader, only the first call suffers this delay.
func TestClient_LeavesAServerThatCannotReachTheLeader(t *testing.T) {
	virtualnet.InVirtualTime(t, func(t *testing.T) {
		var w writes
		lost := w.fake(func(context.Context, int) error { return reject(codes.Unavailable, "NO_LEADER", "try again later") })
		lost.health = unhealthy{}
		good := w.fake(func(context.Context, int) error { return nil })
		c := dial(t, Config{Addrs: []string{lost.serve(t), good.serve(t)}}).startAt(0)
		awaitReady(t, c)
		const calls = 5
		for range calls {
			if _, err := c.Write(within(t, time.Minute), one); err != nil {
				t.Error(err)
			}
		}
		if n := len(w.ids) - calls; n != 1 {
			t.Errorf("the server without a leader was asked %d times", n)
		}
	})
}

func TestCheck_LeavesAServerThatAcceptsConnectionsOnly(t *testing.T) {
	virtualnet.InVirtualTime(t, func(t *testing.T) {
		c := dial(t, Config{Addrs: []string{virtualnet.Listen(t).Addr().String(), (&fake{check: allow}).serve(t)}, HedgeDelay: 20 * time.Millisecond}).startAt(0)
		if a, err := c.Decide(within(t, 10*time.Second), checkOf(t, "doc:a#view@user:ann")); err != nil || !a.Allowed() {
			t.Errorf("got %+v, %v", a, err)
		}
	})
}

func TestClient_SpreadReadsUsesAllServers(t *testing.T) {
	var received [3]atomic.Int64
	var addrs []string
	for i := range received {
		f := &fake{check: func(ctx context.Context, r *pb.CheckRequest) (*pb.CheckResponse, error) {
			received[i].Add(1)
			return allow(ctx, r)
		}}
		addrs = append(addrs, f.serve(t))
	}
	c := dial(t, Config{Addrs: addrs, SpreadReads: true, HedgeDelay: -1}) // disable hedges, which would distort the counts
	awaitReady(t, c)
	for range 30 {
		if _, err := c.Decide(t.Context(), checkOf(t, "doc:a#view@user:ann")); err != nil {
			t.Fatal(err)
		}
	}
	for i := range received {
		if n := received[i].Load(); n != 10 {
			t.Errorf("server %d was asked %d times of 30", i, n)
		}
	}
}

// The deadline cuts off the last attempt with an uninformative error. The caller gets the reason from
// the previous attempt.
func TestCheck_KeepsTheReasonAtTheDeadline(t *testing.T) {
	virtualnet.InVirtualTime(t, func(t *testing.T) {
		rejected := false
		f := &fake{check: func(ctx context.Context, _ *pb.CheckRequest) (*pb.CheckResponse, error) {
			if !rejected {
				rejected = true
				return nil, reject(codes.Unavailable, "NO_LEADER", "try again later")
			}
			<-ctx.Done()
			return nil, ctx.Err()
		}}
		c := dial(t, Config{Addrs: []string{f.serve(t)}})
		awaitReady(t, c)
		_, err := c.Decide(within(t, 200*time.Millisecond), checkOf(t, "doc:a#view@user:ann"))
		if e := errorOf("", err); e.Reason != "NO_LEADER" || !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v, reason %q", err, e.Reason)
		}
	})
}

// Hanging servers delay only a few reads, even if no hedged attempt succeeds.
func TestClient_LeavesServersThatHangPastTheDeadline(t *testing.T) {
	check := func(c *Client, ctx context.Context) error {
		_, err := c.Decide(ctx, checkOf(t, "doc:a#view@user:ann"))
		return err
	}
	list := func(c *Client, ctx context.Context) (err error) {
		for _, err = range c.ListObjects(ctx, ObjectQuery{Type: "doc", Permission: "view", Subject: ann}) {
		}
		return err
	}

	for name, c := range map[string]struct {
		hanging   int
		deadline  time.Duration
		config    Config
		call      func(*Client, context.Context) error
		maxFailed int
	}{
		"short deadline":      {1, 100 * time.Millisecond, Config{}, check, 0},
		"without hedges":      {1, time.Second, Config{HedgeDelay: -1}, check, failover.MaxSlowReads},
		"with the hedge":      {2, time.Second, Config{}, check, failover.MaxSlowReads},
		"list":                {1, 100 * time.Millisecond, Config{}, list, 0},
		"list with the hedge": {2, 100 * time.Millisecond, Config{}, list, failover.MaxSlowReads},
	} {
		t.Run(name, func(t *testing.T) {
			virtualnet.InVirtualTime(t, func(t *testing.T) {
				hang := &fake{health: unhealthy{}, check: func(ctx context.Context, _ *pb.CheckRequest) (*pb.CheckResponse, error) {
					<-ctx.Done()
					return nil, ctx.Err()
				}, list: func(_ *pb.ListObjectsRequest, s grpc.ServerStreamingServer[pb.ListObjectsResponse]) error {
					<-s.Context().Done()
					return s.Context().Err()
				}}
				good := &fake{check: allow, list: func(_ *pb.ListObjectsRequest, s grpc.ServerStreamingServer[pb.ListObjectsResponse]) error {
					return s.Send(&pb.ListObjectsResponse{ConsistencyToken: "t"})
				}}

				for range c.hanging {
					c.config.Addrs = append(c.config.Addrs, hang.serve(t))
				}
				c.config.Addrs = append(c.config.Addrs, good.serve(t))
				client := dial(t, c.config).startAt(0)
				awaitReady(t, client)

				failed := 0
				for range 50 {
					if c.call(client, within(t, c.deadline)) != nil {
						failed++
					}
				}
				if failed > c.maxFailed {
					t.Errorf("%d of 50 checks failed, want at most %d", failed, c.maxFailed)
				}
			})
		})
	}
}

func TestCheck_ExpiredDeadlineMarksNoServerDown(t *testing.T) {
	c := dial(t, Config{Addrs: []string{(&fake{check: allow}).serve(t), (&fake{check: allow}).serve(t)}}).startAt(0)
	awaitReady(t, c)
	for range 2 * failover.MaxSlowReads {
		if _, err := c.Decide(within(t, -time.Second), checkOf(t, "doc:a#view@user:ann")); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v", err)
		}
		for _, err := range c.ListObjects(within(t, -time.Second), ObjectQuery{Type: "doc", Permission: "view", Subject: ann}) {
			if !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("a list: %v", err)
			}
		}
	}
	if c.pool.Servers[0].SlowReads() != 0 {
		t.Error("the server counts as slow")
	}
}

func TestClient_ReturnsToAServerThatIsHealthyAgain(t *testing.T) {
	state := health.NewServer()
	c := dial(t, Config{Addrs: []string{(&fake{health: state}).serve(t), (&fake{}).serve(t)}}).startAt(0)
	awaitReady(t, c)
	state.Shutdown()
	c.pool.MarkDown(c.pool.Servers[0])
	if s := c.pool.Pick(0); s != c.pool.Servers[1] {
		t.Errorf("%s is picked", s.Addr)
	}
	state.Resume()
	eventually(t, "the first server is picked again", func() bool { return c.pool.Pick(0) == c.pool.Servers[0] })
}
