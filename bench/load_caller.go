package bench

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"google.golang.org/grpc"

	"github.com/pemba-authz/pemba/internal/wait"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// A request generates and sends one caller's requests for one operation. It is reused for each request in
// turn.
type request interface {
	// prepare chooses the next query. Its time is not measured.
	prepare()
	// do sends the prepared request and records the result in t. Latency is measured from the request's due
	// time.
	do(ctx context.Context, due time.Time, t *stats) error
	// String describes the request in error messages.
	String() string
}

// A singleCaller sends one request at a time and waits for its response.
type singleCaller struct {
	route  *route
	random *rand.Rand
	mix    Mix
	total  float64 // the sum of the weights in mix

	// requests and tally have one element for each operation in mix.
	requests []request
	tally    []*stats
}

// rejectionDelay is how long a caller backs off after an overload error, or before it retries a failed
// request.
const rejectionDelay = 5 * time.Millisecond

func (c *singleCaller) run(ctx context.Context, s *schedule) error {
	for {
		i := 0
		if len(c.mix) > 1 {
			i = c.mix.draw(c.random, c.total)
		}
		c.requests[i].prepare()
		due, ok := s.next(ctx)
		if !ok {
			return nil
		}
		err := c.send(ctx, c.requests[i], due, c.tally[i])
		switch {
		case err == nil:
			// The request succeeded, and its response is already recorded.
		case isRejected(err):
			c.tally[i].countError(&c.tally[i].overloaded)
			wait.Sleep(ctx, rejectionDelay)
		default:
			c.tally[i].recordUnanswered(time.Since(due))
			return fmt.Errorf("%s: %w", c.requests[i], err)
		}
	}
}

// send sends the prepared request r. With Load.Retry, it retries temporary failures on other connections.
func (c *singleCaller) send(ctx context.Context, r request, due time.Time, tally *stats) error {
	c.route.begin()
	for {
		err := r.do(ctx, due, tally)
		if err != nil && ctx.Err() == nil && !isRejected(err) {
			tally.countError(&tally.failed)
		}
		if !c.route.canRetry(ctx, err) {
			return err
		}
		if err := c.route.failOver(ctx, err); err != nil {
			return err
		}
	}
}

func (c *singleCaller) allStats() []*stats { return c.tally }

func (c *singleCaller) cleanUp(ctx context.Context) error {
	for _, r := range c.requests {
		if w, ok := r.(*foreignWrite); ok {
			return w.cleanUp(ctx)
		}
	}
	return nil
}

// request returns a request that performs op with pemba's native API.
func (l *Load) request(op Op, caller int, conn grpc.ClientConnInterface, source *Source, random *rand.Rand) request {
	batch := l.batchOf(op)
	switch op {
	case Batch, BatchEcho:
		return newBatchRequest(l, op, conn, source, batch)
	case ListObjects, ListSubjects:
		return newListRequest(l, op, conn, source, random)
	case Write:
		return &writeRequest{scratchWriter: l.Scratch.writer(caller), client: pb.NewTupleServiceClient(conn), scratch: l.Scratch, batch: batch}
	}
	return newCheckRequest(l, op, conn, source)
}
