package client

import (
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/virtualnet"
)

// counted returns a client that merges checks, and a counter of its BatchCheck calls.
func counted(t *testing.T, config Config) (*Client, *atomic.Int64) {
	t.Helper()
	n := new(atomic.Int64)
	config.Merge = MergeAlways
	config.DialOptions = append(config.DialOptions, grpc.WithUnaryInterceptor(
		func(ctx context.Context, method string, in, out any, conn *grpc.ClientConn, call grpc.UnaryInvoker, options ...grpc.CallOption) error {
			if method == pb.PermissionService_BatchCheck_FullMethodName {
				n.Add(1)
			}
			return call(ctx, method, in, out, conn, options...)
		}))
	c := dial(t, config)
	awaitReady(t, c)
	return c, n
}

func TestMerge_ConcurrentChecksShareCalls(t *testing.T) {
	// Use virtual time, because on a busy machine batches would time out and be sent half empty.
	virtualnet.InVirtualTime(t, func(t *testing.T) {
		c, batches := counted(t, Config{Addrs: []string{(&fake{check: allow, batch: allowAll}).serve(t)}})
		const callers, calls = 64, 50
		var workers sync.WaitGroup
		for range callers {
			workers.Go(func() {
				for range calls {
					if _, err := c.Decide(within(t, time.Minute), checkOf(t, "doc:a#view@user:ann")); err != nil {
						t.Error(err)
					}
				}
			})
		}
		workers.Wait()
		if n := batches.Load(); n == 0 || n > callers*calls/4 {
			t.Errorf("%d batches for %d checks", n, callers*calls)
		}
	})
}

// A slowFirst is a server whose first check does not end before release is closed, so
// that all later ones are merged.
type slowFirst struct {
	release, begun chan struct{}
	once           sync.Once
	alone          atomic.Int64 // other checks that came by themselves
}

func newSlowFirst() *slowFirst {
	return &slowFirst{release: make(chan struct{}), begun: make(chan struct{})}
}

// check handles unbatched checks. It denies them, so that tests can tell them from batched checks, which
// allowAll allows.
func (s *slowFirst) check(ctx context.Context, r *pb.CheckRequest) (*pb.CheckResponse, error) {
	first := false
	s.once.Do(func() { first = true })
	if !first {
		s.alone.Add(1)
		return deny(ctx, r)
	}
	close(s.begun)
	select {
	case <-s.release:
		return deny(ctx, r)
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// occupy sends the first check and waits until the server has received it.
func (s *slowFirst) occupy(t *testing.T, c *Client) {
	t.Helper()
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		_, _ = c.Decide(context.Background(), checkOf(t, "doc:a#view@user:ann"))
	}()
	t.Cleanup(func() {
		close(s.release)
		<-ended
	})
	<-s.begun
}

func deny(context.Context, *pb.CheckRequest) (*pb.CheckResponse, error) {
	return &pb.CheckResponse{Decision: pb.Decision_DECISION_DENIED, ConsistencyToken: "t"}, nil
}

func allowAll(_ context.Context, r *pb.BatchCheckRequest) (*pb.BatchCheckResponse, error) {
	p := &pb.BatchCheckResponse{ConsistencyToken: "t"}
	for range r.GetItems() {
		p.Results = append(p.Results, &pb.BatchCheckResult{Decision: pb.Decision_DECISION_ALLOWED})
	}
	return p, nil
}

// A check in a batch does not wait for an earlier call that takes long.
func TestMerge_DoesNotWaitForASlowCall(t *testing.T) {
	s := newSlowFirst()
	c, _ := counted(t, Config{Addrs: []string{(&fake{check: s.check, batch: allowAll}).serve(t)}})
	s.occupy(t, c)
	if a, err := c.Decide(within(t, time.Minute), checkOf(t, "doc:a#view@user:ann")); err != nil || !a.Allowed() {
		t.Errorf("got %+v, %v", a, err)
	}
	eventually(t, "no queue is left", func() bool {
		c.batcher.mu.Lock()
		defer c.batcher.mu.Unlock()
		return len(c.batcher.queues) == 0
	})
	// The next check does not wait for the slow call either, so it is sent by itself.
	if a, err := c.Decide(within(t, time.Minute), checkOf(t, "doc:a#view@user:ann")); err != nil || a.Allowed() {
		t.Errorf("then %+v, %v", a, err)
	}
}

// A check that gets no decision in its batch is sent again by itself. This fake denies such checks.
func TestMerge_SendsChecksWithoutADecisionAgain(t *testing.T) {
	corrupt := func(change func(*pb.BatchCheckResponse)) func(context.Context, *pb.BatchCheckRequest) (*pb.BatchCheckResponse, error) {
		return func(ctx context.Context, r *pb.BatchCheckRequest) (*pb.BatchCheckResponse, error) {
			p, err := allowAll(ctx, r)
			change(p)
			return p, err
		}
	}
	for name, batch := range map[string]func(context.Context, *pb.BatchCheckRequest) (*pb.BatchCheckResponse, error){
		"unimplemented": nil,
		"refused": func(context.Context, *pb.BatchCheckRequest) (*pb.BatchCheckResponse, error) {
			return nil, reject(codes.InvalidArgument, "REQUEST_TOO_LARGE", "")
		},
		"expensive": func(ctx context.Context, r *pb.BatchCheckRequest) (*pb.BatchCheckResponse, error) {
			p, err := allowAll(ctx, r)
			if len(metadata.ValueFromIncomingContext(ctx, cheapOnlyHeader)) != 1 {
				t.Error("the batch asks for expensive answers")
			}
			p.Results[0] = &pb.BatchCheckResult{Error: &pb.Error{Code: int32(codes.FailedPrecondition), Reason: "EXPENSIVE_QUERY_SKIPPED"}}
			return p, err
		},
		"no results":       corrupt(func(p *pb.BatchCheckResponse) { p.Results = nil }),
		"too many results": corrupt(func(p *pb.BatchCheckResponse) { p.Results = append(p.Results, p.Results[0]) }),
		"no decision":      corrupt(func(p *pb.BatchCheckResponse) { p.Results[0].Decision = 0 }),
		"unknown decision": corrupt(func(p *pb.BatchCheckResponse) { p.Results[0].Decision = 77 }),
	} {
		t.Run(name, func(t *testing.T) {
			s := newSlowFirst()
			c, batches := counted(t, Config{Addrs: []string{(&fake{check: s.check, batch: batch}).serve(t)}})
			s.occupy(t, c)
			a, err := c.Decide(within(t, time.Minute), checkOf(t, "doc:a#view@user:ann"))
			if err != nil || a.Decision != Denied || batches.Load() != 1 || s.alone.Load() != 1 {
				t.Errorf("got %+v, %v, %d batches, %d by themselves", a, err, batches.Load(), s.alone.Load())
			}
		})
	}
}

// A slow batch is hedged to a second server, even if it contains an expensive check.
func TestMerge_HedgesBatches(t *testing.T) {
	virtualnet.InVirtualTime(t, func(t *testing.T) {
		s := newSlowFirst()
		hang := &fake{check: s.check, batch: func(ctx context.Context, _ *pb.BatchCheckRequest) (*pb.BatchCheckResponse, error) {
			<-ctx.Done()
			return nil, ctx.Err()
		}}
		good := &fake{check: deny, batch: func(ctx context.Context, r *pb.BatchCheckRequest) (*pb.BatchCheckResponse, error) {
			p, err := allowAll(ctx, r)
			p.Results[0] = &pb.BatchCheckResult{Error: &pb.Error{Code: int32(codes.FailedPrecondition), Reason: "EXPENSIVE_QUERY_SKIPPED"}}
			return p, err
		}}
		c, _ := counted(t, Config{Addrs: []string{hang.serve(t), good.serve(t)}, HedgeDelay: 20 * time.Millisecond})
		c.startAt(0)
		s.occupy(t, c)
		if a, err := c.Decide(within(t, time.Minute), checkOf(t, "doc:a#view@user:ann")); err != nil || a.Decision != Denied {
			t.Errorf("got %+v, %v", a, err)
		}
	})
}

func TestMerge_EachCallerLeavesAtItsDeadline(t *testing.T) {
	virtualnet.InVirtualTime(t, func(t *testing.T) {
		s, release, sent := newSlowFirst(), make(chan struct{}), make(chan int, 10)
		f := &fake{check: s.check, batch: func(ctx context.Context, r *pb.BatchCheckRequest) (*pb.BatchCheckResponse, error) {
			sent <- len(r.GetItems())
			select {
			case <-release:
			case <-ctx.Done():
			}
			return allowAll(ctx, r)
		}}
		c, _ := counted(t, Config{Addrs: []string{f.serve(t)}})
		s.occupy(t, c)
		type outcome struct {
			a   CheckResult
			err error
		}
		check := func(ctx context.Context) chan outcome {
			ended := make(chan outcome, 1)
			go func() {
				a, err := c.Decide(ctx, checkOf(t, "doc:a#view@user:ann"))
				ended <- outcome{a, err}
			}()
			return ended
		}
		ctx, cancel := context.WithCancel(t.Context())
		stays, leaves, short := check(t.Context()), check(ctx), check(within(t, 50*time.Millisecond))
		for n := 0; n < 3; {
			n += <-sent
		}
		cancel()
		if o := <-leaves; !errors.Is(o.err, context.Canceled) {
			t.Errorf("a canceled call returns %v", o.err)
		}
		if o := <-short; !errors.Is(o.err, context.DeadlineExceeded) {
			t.Errorf("a call with a short deadline returns %v", o.err)
		}
		close(release)
		if o := <-stays; o.err != nil || !o.a.Allowed() {
			t.Errorf("the other call returns %+v, %v", o.a, o.err)
		}
	})
}

func TestMerge_TimeoutBoundsACallWithoutDeadline(t *testing.T) {
	virtualnet.InVirtualTime(t, func(t *testing.T) {
		s := newSlowFirst()
		hang := func(ctx context.Context, _ *pb.BatchCheckRequest) (*pb.BatchCheckResponse, error) {
			<-ctx.Done()
			return nil, ctx.Err()
		}
		c, _ := counted(t, Config{Addrs: []string{(&fake{check: s.check, batch: hang}).serve(t)}, Timeout: 50 * time.Millisecond})
		s.occupy(t, c)
		if _, err := c.Decide(context.Background(), checkOf(t, "doc:a#view@user:ann")); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v", err)
		}
	})
}

func TestMerge_ChecksWithMetadataAreSentByThemselves(t *testing.T) {
	s := newSlowFirst()
	c, batches := counted(t, Config{Addrs: []string{(&fake{check: s.check, batch: allowAll}).serve(t)}})
	s.occupy(t, c)
	ctx := metadata.AppendToOutgoingContext(t.Context(), "x-mine", "1")
	if _, err := c.Decide(ctx, checkOf(t, "doc:a#view@user:ann")); err != nil || s.alone.Load() != 1 || batches.Load() != 0 {
		t.Errorf("got %v, %d by themselves, %d batches", err, s.alone.Load(), batches.Load())
	}
}

func TestConfig_MergesUnlessThereAreDialOptions(t *testing.T) {
	options := []grpc.DialOption{grpc.WithUserAgent("x")}
	for _, c := range []struct {
		config Config
		want   bool
	}{
		{Config{}, true},
		{Config{DialOptions: options}, false},
		{Config{DialOptions: options, Merge: MergeAlways}, true},
		{Config{Merge: MergeNever}, false},
	} {
		if got := c.config.merges(); got != c.want {
			t.Errorf("%+v: %v", c.config, got)
		}
	}
}

func TestMerge_CloseEndsBatches(t *testing.T) {
	s, sent := newSlowFirst(), make(chan struct{}, 1)
	hang := func(ctx context.Context, _ *pb.BatchCheckRequest) (*pb.BatchCheckResponse, error) {
		sent <- struct{}{}
		<-ctx.Done()
		return nil, ctx.Err()
	}
	c, _ := counted(t, Config{Addrs: []string{(&fake{check: s.check, batch: hang}).serve(t)}})
	s.occupy(t, c)
	ended := make(chan error, 1)
	go func() {
		_, err := c.Decide(within(t, time.Minute), checkOf(t, "doc:a#view@user:ann"))
		ended <- err
	}()
	<-sent
	_ = c.Close()
	if err := <-ended; !errors.Is(err, context.Canceled) || !strings.Contains(err.Error(), "closed") {
		t.Errorf("got %v", err)
	}
}
