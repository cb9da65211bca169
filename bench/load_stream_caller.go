package bench

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"

	internalpb "github.com/pemba-authz/pemba/proto/pemba/internalapi/v1"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// A streamCaller keeps many requests in flight on one stream. Its run method sends the requests, and starts a
// second goroutine to receive the responses. That goroutine exits before the method returns.
type streamCaller struct {
	load   *Load
	route  *route
	open   func(context.Context, ...grpc.CallOption) (checkStream, error)
	source *Source
	tally  *stats
	// free holds the indexes of idle slots. Receiving an index from it gives a goroutine ownership of that
	// slot's queries.
	free chan int

	mu     sync.Mutex // guards closed, and the busy and due fields of each slot
	slots  []slot
	closed bool // whether the sender has closed its side of the stream
}

type checkStream = grpc.BidiStreamingClient[pb.StreamCheckRequest, pb.StreamCheckResponse]

// A slot holds a request while it is in flight. The slot's index serves as the request's ID.
type slot struct {
	busy    bool
	due     time.Time
	queries []Query
}

func newStreamCaller(l *Load, conn *route, source *Source, tally *stats) *streamCaller {
	c := &streamCaller{load: l, route: conn, open: pb.NewPermissionServiceClient(conn).StreamCheck, source: source, tally: tally}
	if l.Op == StreamEcho {
		c.open = internalpb.NewEchoServiceClient(conn).StreamEcho
	}
	c.slots = make([]slot, l.inFlight())
	for i := range c.slots {
		c.slots[i].queries = make([]Query, l.batch())
	}
	return c
}

func (c *streamCaller) run(ctx context.Context, sched *schedule) error {
	defer func() {
		for _, s := range c.slots {
			if s.busy {
				c.tally.recordUnanswered(time.Since(s.due))
			}
		}
	}()
	c.route.begin()
	for {
		answered := c.tally.requests
		err := c.runStream(ctx, sched)
		if err != nil && ctx.Err() == nil {
			c.tally.countError(&c.tally.failed)
		}
		if !c.route.canRetry(ctx, err) {
			return err
		}
		if c.tally.requests > answered {
			// The stream has worked, so the time limit for retries starts again.
			c.route.firstFailure = time.Time{}
		}
		if err := c.route.failOver(ctx, err); err != nil {
			return err
		}
	}
}

// runStream opens a stream and uses it until the run ends or the stream fails. It first resends the requests
// that an earlier stream left unanswered, which keep their due times.
func (c *streamCaller) runStream(ctx context.Context, s *schedule) error {
	var unanswered []*pb.StreamCheckRequest
	c.closed = false
	c.free = make(chan int, len(c.slots))
	for i := range c.slots {
		if c.slots[i].busy {
			unanswered = append(unanswered, c.message(uint64(i), &c.slots[i]))
		} else {
			c.free <- i
		}
	}

	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stream, err := c.open(ctx)
	if err != nil {
		return err
	}

	var receiver sync.WaitGroup
	var failed error
	receiver.Go(func() {
		failed = c.receive(stream)
		if failed != nil {
			cancel(failed) // the sender may be waiting for a slot
		}
	})

	for _, message := range unanswered {
		_ = stream.Send(message) // c.receive reports the stream's error
	}
	c.send(ctx, stream, s)
	receiver.Wait()
	return failed
}

// send sends requests until the run ends or the stream fails. Stream errors are reported by c.receive.
func (c *streamCaller) send(ctx context.Context, stream checkStream, sched *schedule) {
	for {
		var i int
		select {
		case i = <-c.free:
		case <-ctx.Done():
			return
		}
		s := &c.slots[i]
		for k := range s.queries {
			s.queries[k] = c.source.Next()
		}
		message := c.message(uint64(i), s)
		due, ok := sched.next(ctx)
		c.mu.Lock()
		s.due = due
		s.busy = ok
		c.closed = !ok
		c.mu.Unlock()
		if !ok {
			_ = stream.CloseSend()
			return
		}
		if stream.Send(message) != nil {
			return
		}
	}
}

func (c *streamCaller) message(id uint64, s *slot) *pb.StreamCheckRequest {
	m := &pb.StreamCheckRequest{Id: id}
	if len(s.queries) == 1 {
		m.Request = &pb.StreamCheckRequest_Check{Check: c.load.checkMessage(&s.queries[0])}
	} else {
		m.Request = &pb.StreamCheckRequest_Batch{Batch: c.load.batchMessage(s.queries)}
	}
	return m
}

// receive records responses until the server closes the stream.
func (c *streamCaller) receive(stream checkStream) error {
	for {
		response, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return c.ended()
		}
		if err != nil {
			return err
		}
		due, ok := c.complete(response.GetId())
		if !ok {
			return fmt.Errorf("an answer to request %d, which is not in flight", response.GetId())
		}
		if err := c.count(response, due); isRejected(err) {
			c.tally.countError(&c.tally.overloaded)
		} else if err != nil {
			// The request still needs an answer, so the next stream must send it again.
			c.mu.Lock()
			c.slots[response.GetId()].busy = true
			c.mu.Unlock()
			return err
		}
		c.free <- int(response.GetId())
	}
}

// ended is called when the server has closed the stream with status OK. It returns an error if the
// server did so too early.
func (c *streamCaller) ended() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	outstanding := 0
	for i := range c.slots {
		if c.slots[i].busy {
			outstanding++
		}
	}
	if outstanding > 0 || !c.closed {
		return fmt.Errorf("the server ended the stream with %d requests unanswered", outstanding)
	}
	return nil
}

// complete marks a request as no longer in flight and returns its due time. ok is false if no request
// with this ID was in flight.
func (c *streamCaller) complete(id uint64) (due time.Time, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if id >= uint64(len(c.slots)) || !c.slots[id].busy {
		return time.Time{}, false
	}
	c.slots[id].busy = false
	return c.slots[id].due, true
}

// count records a response in the statistics, or returns the error that the response contains.
func (c *streamCaller) count(response *pb.StreamCheckResponse, due time.Time) error {
	queries := c.slots[response.GetId()].queries
	if e := response.GetError(); e != nil {
		if len(queries) > 1 || !c.tally.tolerates(codes.Code(e.GetCode())) {
			return statusOf(e, queries[0])
		}
		c.tally.recordResponse(due, 1)
		c.tally.recordRejection(&queries[0], e.GetMessage())
		return nil
	}
	if batch := response.GetBatch(); batch != nil {
		return c.tally.recordBatch(queries, due, batch.GetResults())
	}
	c.tally.recordResponse(due, 1)
	c.tally.recordCheck(&queries[0], response.GetCheck().GetDecision(), response.GetCheck().GetCost())
	c.tally.sample.keep(Observation{queries[0], c.tally.op, response.GetCheck().GetDecision()})
	return nil
}

func (c *streamCaller) allStats() []*stats { return []*stats{c.tally} }

func (c *streamCaller) cleanUp(context.Context) error { return nil }
