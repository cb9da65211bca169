package bench

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/internal/system/proc"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// A Load describes the requests to send to a server. It can be copied, modified and run again, but
// its runs must not overlap.
type Load struct {
	// Conns are the connections to pemba. The callers are spread across them. At least one is required unless
	// Clients is set.
	Conns []*grpc.ClientConn
	// Merging holds the clients to use if Op is Merged. Merging[i] must use the same node as Conns[i].
	Merging []*client.Client
	// Clients replace Conns when the load measures another system.
	Clients []Client
	// AllowDuplicates accepts duplicate IDs in lists returned by Clients. SpiceDB's API can return
	// duplicates.
	AllowDuplicates bool

	// Op is the operation to measure.
	Op Op
	// Mix sets the shares of the operations if Op is Mixed. The default is DefaultMix.
	Mix Mix
	// Callers is the number of concurrent callers.
	Callers int
	// Duration limits the length of a run. If it is zero, only Requests ends the run.
	Duration time.Duration
	// Requests limits the number of requests in a run. Zero means no limit.
	Requests int64
	// Rate is the target number of requests per second, across all callers. Requests are then sent on a fixed
	// schedule. If Rate is zero, each caller sends its next request as soon as it receives a response.
	Rate float64
	// Batch is the number of checks or tuples per request. The default is 100 for batch operations
	// and 1 for all others.
	Batch int
	// InFlight is the number of concurrent requests on each stream. The default is 64.
	InFlight int
	// Queries supplies the queries. Each run continues where the previous one ended.
	Queries *Queries
	// Tenant is the tenant to query. If it is empty, the server uses its default tenant.
	Tenant string
	// Scratch supplies the tuples to write. It is required for writes, unless Clients is set.
	Scratch *Scratch
	// Verify is the number of results that are sampled for comparison with the reference evaluator.
	Verify int

	// Consistency is the consistency level of checks and lists. The default is "any". Clients ignore it.
	Consistency *pb.Consistency
	// Timeout is how long a run waits for outstanding responses after Duration has passed, and how long a
	// request is retried. If it expires, the run fails. Zero means no limit.
	Timeout time.Duration

	// Retry makes a caller retry a request on another of Conns after a temporary failure, as a real client
	// would. The latency includes all attempts. A broken stream of checks counts as one failed attempt.
	Retry bool

	// Fault, if not nil, injects a fault such as killing the leader. It is called once per run, after the
	// delay FaultAfter. If it returns an error, the run ends. Warm-up runs do not call it.
	Fault      func(context.Context) error
	FaultAfter time.Duration

	// OnProgress is called once per ProgressInterval. OnResult receives the result of each complete run. Both
	// are optional, and they are never called concurrently.
	OnProgress       func(Progress)
	ProgressInterval time.Duration
	OnResult         func(*Result)

	// A request counts as late if the schedule releases it more than lateAfter past its due time.
	lateAfter time.Duration
}

func (l *Load) validate() error {
	switch {
	case len(l.Conns)+len(l.Clients) == 0 || l.Callers < 1 || (l.Duration <= 0 && l.Requests <= 0):
		return errors.New("a load needs a connection, a caller, and a duration or a number of requests")
	case !l.Op.Valid():
		return fmt.Errorf("%q is not an operation", l.Op)
	case l.Op == Merged && len(l.Merging) != len(l.Conns):
		return errors.New("a load of merged checks needs a merging client for each connection")
	case len(l.Clients) > 0 && !slices.Contains(clientOps, l.Op):
		return fmt.Errorf("%s is an operation of pemba's native API only", l.Op)
	case l.mix().Has(Write) && len(l.Clients) == 0 && l.Scratch == nil:
		return errors.New("a load that writes needs scratch tuples")
	case l.Rate > 0 && l.arrivals() < 1:
		return fmt.Errorf("%g requests/s: not one is due in %s", l.Rate, l.Duration)
	}
	return nil
}

// mix returns the shares of the operations that l sends.
func (l *Load) mix() Mix {
	switch {
	case l.Op != Mixed:
		return Mix{{Op: l.Op, Weight: 1}}
	case l.Mix == nil:
		return DefaultMix()
	}
	return l.Mix
}

func (l *Load) batch() int { return l.batchOf(l.Op) }

// ChecksPerRequest returns the number of queries in each request of l.Op.
func (l *Load) ChecksPerRequest() int {
	if l.Op == Batch || l.Op == Stream {
		return l.batch()
	}
	return 1
}

func (l *Load) batchOf(op Op) int {
	if l.Batch > 0 {
		return l.Batch
	}
	return op.defaultBatch()
}

func (l *Load) inFlight() int {
	if l.InFlight > 0 {
		return l.InFlight
	}
	return 64
}

// Run sends the requests and returns their statistics. It stops at the first error, or when ctx is done. A
// request that the server rejects because of overload is not an error, and is counted in Result.Overloaded.
//
// If the run stops early, Run returns the error together with a partial Result.
func (l *Load) Run(ctx context.Context) (Result, error) {
	if err := l.validate(); err != nil {
		return Result{}, err
	}

	// Create the callers, which share one timeline and one table of costs.
	callers := make([]runner, l.Callers)
	responseTimes := new(timeline)
	costs := newCosts(l.Queries.traffic)
	for i := range callers {
		callers[i] = l.caller(i)
		for _, t := range callers[i].allStats() {
			t.timeline = responseTimes
			t.costs = costs
		}
	}
	defer cleanUp(ctx, callers)
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	// Start the clock and run all callers. The first failure cancels the others.
	cpu := usedCPU()
	allBefore, busyBefore := proc.MachineTimes()
	sched := l.begin(ctx)
	responseTimes.begin(sched.start, l.Duration)
	stop := l.supervise(ctx, responseTimes, cancel)

	var wg sync.WaitGroup
	for _, c := range callers {
		wg.Go(func() {
			if err := c.run(ctx, sched); err != nil {
				cancel(err)
			}
		})
	}
	wg.Wait()
	stop()
	cpu = usedCPU() - cpu
	allAfter, busyAfter := proc.MachineTimes()
	failure := context.Cause(ctx)

	// Merge the statistics of the callers.
	allStats := make([][]*stats, len(callers))
	for i, c := range callers {
		allStats[i] = c.allStats()
	}
	r := l.summarize(sched, allStats, responseTimes, failure != nil)
	r.costs = costs
	r.GeneratorCores = cpu.Seconds() / max(r.Seconds, 1e-6)
	if allAfter > allBefore {
		r.MachineBusy = float64(busyAfter-busyBefore) / float64(allAfter-allBefore)
	}

	l.Queries.resumeAfter(&r)
	if failure != nil {
		return r, fmt.Errorf("run %s load: %w", l.Op, failure)
	}
	if l.OnResult != nil {
		l.OnResult(&r)
	}
	return r, nil
}

// supervise reports progress, injects the fault and enforces the timeout, until stop is called.
func (l *Load) supervise(ctx context.Context, responseTimes *timeline, fail func(error)) (stop func()) {
	var progress, fault, timeout <-chan time.Time
	if l.OnProgress != nil {
		progress = time.Tick(l.ProgressInterval)
	}
	if l.Fault != nil {
		fault = time.After(l.FaultAfter)
	}

	gracePeriod := l.Timeout
	if l.Retry && len(l.Conns) > 1 {
		// Requests to a frozen node fail over only when their connection fails.
		gracePeriod += silenceLimit
	}
	if l.Timeout > 0 && l.Duration > 0 {
		timeout = time.After(l.Duration + gracePeriod)
	}

	done := make(chan struct{})
	var wg sync.WaitGroup
	wg.Go(func() {
		lastProgress := time.Now()
		for {
			select {
			case <-progress:
				elapsed := time.Since(lastProgress)
				lastProgress = time.Now()
				l.OnProgress(responseTimes.progress.take(elapsed))
			case <-fault:
				if err := l.Fault(ctx); err != nil {
					fail(err)
				}
			case <-timeout:
				fail(fmt.Errorf("requests still have no response %s after the end of the run", gracePeriod))
			case <-done:
				return
			}
		}
	})

	return func() {
		close(done)
		wg.Wait()
	}
}

// A runner is one of the concurrent callers of a Load.
type runner interface {
	// run sends requests until the schedule ends or a request fails, and returns that failure.
	run(ctx context.Context, p *schedule) error
	// allStats returns the statistics for each operation. It must not be called during run.
	allStats() []*stats
	// cleanUp deletes the tuples that the caller has written through a Client.
	cleanUp(ctx context.Context) error
}

// cleanUp deletes the tuples that the callers have written through a Client. Errors are ignored.
func cleanUp(ctx context.Context, callers []runner) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 30*time.Second)
	defer cancel()
	var wg sync.WaitGroup
	for _, c := range callers {
		wg.Go(func() { _ = c.cleanUp(ctx) }) // a failure here does not invalidate the run
	}
	wg.Wait()
}

// caller returns the i-th caller. All callers are created in order before the clock
// starts, so that equal seeds give equal runs.
func (l *Load) caller(i int) runner {
	random := newRandom(l.Queries.seed + uint64(i))
	source := l.Queries.Source()
	share := (l.Verify + l.Callers - 1) / l.Callers
	if l.Queries.traffic != nil {
		// A user's own data cannot be verified, so take no sample.
		share = 0
	}
	if l.Op.streams() {
		return newStreamCaller(l, newRoute(l, i), source, newStats(l.Op, newSample(l.Op, share, random)))
	}
	c := &singleCaller{route: newRoute(l, i), random: random, mix: l.mix()}
	c.total = c.mix.total()
	for _, s := range c.mix {
		// Divide the caller's sample size among the operations by weight, rounding up.
		kept := int(float64(share)*s.Weight/c.total + 0.999)
		c.tally = append(c.tally, newStats(s.Op, newSample(s.Op, kept, random)))
		if len(l.Clients) > 0 {
			c.requests = append(c.requests, l.clientRequest(s.Op, l.Clients[i%len(l.Clients)], source, random))
		} else if s.Op == Merged {
			c.requests = append(c.requests, &mergedRequest{route: c.route, load: l, source: source})
		} else {
			c.requests = append(c.requests, l.request(s.Op, i, c.route, source, random))
		}
	}
	return c
}

func newRandom(seed uint64) *rand.Rand { return rand.New(rand.NewPCG(seed, 0)) }

// isRejected reports whether err means that the server rejected a request because of overload or a rate
// limit.
func isRejected(err error) bool { return status.Code(err) == codes.ResourceExhausted }
