package bench

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"google.golang.org/grpc"

	"github.com/pemba-authz/pemba/internal/failover"
)

// request makes requests for one caller, one after another.
type request interface {
	// prepare chooses the next question. It is not measured.
	prepare()
	// do makes the request that was due at due, and records the result in t.
	do(ctx context.Context, due time.Time, t *stats) error
	// String describes the request for an error.
	String() string
}

// writer is a request that creates tuples. cleanUp deletes them.
type writer interface {
	cleanUp(ctx context.Context) error
}

// singleCaller has one request in flight at a time.
type singleCaller struct {
	load     *Load
	route    *route
	random   *rand.Rand
	mix      Mix
	total    float64
	requests []request // of each share of the mix
	tally    []*stats
}

// refusedPause is how long a caller waits after the server refused a request for
// lack of capacity, and before it repeats one.
const refusedPause = 5 * time.Millisecond

func (c *singleCaller) run(ctx context.Context, p *schedule) error {
	for {
		i := 0
		if len(c.mix) > 1 {
			i = c.mix.draw(c.random, c.total)
		}
		c.requests[i].prepare()
		due, ok := p.next(ctx)
		if !ok {
			return nil
		}
		err := c.requests[i].do(ctx, due, c.tally[i])
		for err != nil && c.load.Retry && ctx.Err() == nil && !refused(err) && failover.IsTemporary(err) {
			c.tally[i].failed++
			c.route.index++
			pause(ctx, refusedPause)
			err = c.requests[i].do(ctx, due, c.tally[i])
		}
		switch {
		case err == nil:
		case ctx.Err() != nil:
			return ctx.Err()
		case refused(err):
			c.tally[i].refused++
			pause(ctx, refusedPause)
		default:
			return fmt.Errorf("%s: %w", c.requests[i], err)
		}
	}
}

func pause(ctx context.Context, d time.Duration) {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
}

func (c *singleCaller) allStats() []*stats { return c.tally }

func (c *singleCaller) cleanUp(ctx context.Context) error {
	for _, r := range c.requests {
		if w, ok := r.(writer); ok {
			return w.cleanUp(ctx)
		}
	}
	return nil
}

func (l *Load) request(op Op, conn grpc.ClientConnInterface, source *Source, random *rand.Rand) request {
	batch := l.batchOf(op)
	switch op {
	case Batch, BatchEcho:
		return newBatchRequest(l, op, conn, source, batch)
	case ListObjects, ListSubjects:
		return newListRequest(l, op, conn, source, random)
	case Write:
		return newWriteRequest(l, conn, batch)
	}
	return newCheckRequest(l, op, conn, source)
}
