package native

import (
	"cmp"
	"context"
	"errors"
	"io"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"

	"github.com/pemba-authz/pemba/internal/api/guard"
	"github.com/pemba-authz/pemba/internal/authz"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// maxWaiting is how many messages of one stream may wait for another node or for a
// revision, or take long, at a time. More are not taken from the stream.
const maxWaiting = 1024

// maxInlineTime is how long an answer may take before another goroutine receives.
const maxInlineTime = 2 * time.Millisecond

// checkStream is one stream of checks. A few goroutines take turns at receiving: each answers
// the question that it has received, while the next one receives. So a question is read only
// when a goroutine can answer it, and flow control limits the client.
type checkStream struct {
	server *permissionServer
	stream grpc.ServerStream
	ctx    context.Context

	receiving sync.Mutex
	sending   sync.Mutex
	waiting   atomic.Int32 // questions that wait or take long
	workers   sync.WaitGroup
}

// StreamCheck answers questions as they come.
func (s *permissionServer) StreamCheck(stream grpc.BidiStreamingServer[pembav1.StreamCheckRequest, pembav1.StreamCheckResponse]) error {
	// After this, guard.ReportAge fails, because one header cannot tell the age of each answer:
	// answers from data older than usual are refused.
	if err := stream.SendHeader(nil); err != nil {
		return err
	}
	ctx := stream.Context()
	ctx = authz.WithRights(ctx, authz.RightsOf(ctx)) // each question looks for them, and now finds them at once
	c := &checkStream{server: s, stream: stream, ctx: ctx}
	ended := make(chan error, 1)
	n := max(2, runtime.GOMAXPROCS(0))
	for range n {
		c.startWorker(ended)
	}
	go func() {
		c.workers.Wait()
		close(ended)
	}()
	// gRPC releases workers that are still receiving or sending when the handler returns.
	select {
	case err := <-ended:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// startWorker starts a goroutine that works, and reports its error if that is the first.
func (c *checkStream) startWorker(ended chan<- error) {
	c.workers.Go(func() {
		if err := c.work(func() { c.startWorker(ended) }); err != nil {
			select {
			case ended <- err:
			default:
			}
		}
	})
}

// work receives and answers until the client has sent everything. If an answer takes
// long, it calls replace, so that the messages behind it do not wait, and ends after it.
func (c *checkStream) work(replace func()) (err error) {
	replaced := make(chan func(), 1) // what reserve has returned
	timer := time.AfterFunc(time.Hour, func() {
		release := c.reserve()
		if release != nil {
			replace() // work waits for replaced, so this is before the end of all workers
		}
		replaced <- release
	})
	timer.Stop() // it runs during answers only
	for c.ctx.Err() == nil {
		asked := new(pembav1.StreamCheckRequest)
		c.receiving.Lock()
		err := c.stream.RecvMsg(asked)
		c.receiving.Unlock()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		if mayWait(asked) && c.answerAsync(asked) {
			continue
		}
		timer.Reset(maxInlineTime)
		err = c.send(c.server.streamAnswer(c.ctx, asked))
		if !timer.Stop() {
			if release := <-replaced; release != nil {
				release()
				return err
			}
		}
		if err != nil {
			return err
		}
	}
	return c.ctx.Err()
}

// mayWait reports whether an answer may have to wait for more than this node.
func mayWait(r *pembav1.StreamCheckRequest) bool {
	var consistency *pembav1.Consistency
	switch q := r.GetQuestion().(type) {
	case *pembav1.StreamCheckRequest_Check:
		consistency = q.Check.GetConsistency()
	case *pembav1.StreamCheckRequest_Batch:
		consistency = q.Batch.GetConsistency()
	}
	switch consistency.GetLevel().(type) {
	case *pembav1.Consistency_AtLeast, *pembav1.Consistency_Exactly, *pembav1.Consistency_Latest:
		return true
	}
	return false
}

// reserve counts another goroutine for the stream and for its caller, until release is called. It
// returns nil if either has too many.
func (c *checkStream) reserve() (release func()) {
	if c.waiting.Add(1) <= maxWaiting {
		if releaseRequest := guard.AcquireRequest(c.ctx); releaseRequest != nil {
			return func() {
				releaseRequest()
				c.waiting.Add(-1)
			}
		}
	}
	c.waiting.Add(-1)
	return nil
}

// answerAsync answers in another goroutine. It reports false if there are too many.
func (c *checkStream) answerAsync(asked *pembav1.StreamCheckRequest) bool {
	release := c.reserve()
	if release == nil {
		return false
	}
	c.workers.Go(func() {
		defer release()
		_ = c.send(c.server.streamAnswer(c.ctx, asked)) // if the stream is broken, receiving fails, too
	})
	return true
}

// send sends one message.
func (c *checkStream) send(reply *pembav1.StreamCheckResponse) error {
	c.sending.Lock()
	defer c.sending.Unlock()
	return c.stream.SendMsg(reply)
}

// streamAnswer answers one message. A panic is that message's error only.
func (s *permissionServer) streamAnswer(ctx context.Context, asked *pembav1.StreamCheckRequest) (reply *pembav1.StreamCheckResponse) {
	measured, name := s.checks, "StreamCheck/Check"
	if asked.GetBatch() != nil {
		measured, name = s.batches, "StreamCheck/BatchCheck"
	}
	begun := measured.Begin()
	ctx, span := s.tracer.Sample(ctx, pembav1.PermissionService_ServiceDesc.ServiceName, name)
	ctx, slow := s.slow.Begin(ctx)
	if slow != nil {
		slow.SetTenant(cmp.Or(asked.GetBatch().GetTenant(), asked.GetCheck().GetTenant(), authz.DefaultTenant))
	}
	defer func() {
		if p := recover(); p != nil {
			reply = s.streamError(asked.GetId(), guard.PanicError(p))
		}
		slow.End(ctx, name, codes.Code(reply.GetError().GetCode()))
		endItem(begun, span, reply.GetError())
	}()
	reply, err := s.streamDecide(ctx, asked)
	if err != nil {
		guard.RecordItem(ctx, err)
		reply = s.streamError(asked.GetId(), cmp.Or(context.Cause(ctx), err))
	}
	return reply
}

func (s *permissionServer) streamDecide(ctx context.Context, asked *pembav1.StreamCheckRequest) (*pembav1.StreamCheckResponse, error) {
	if err := authz.RightsOf(ctx).Admit(); err != nil {
		return nil, err
	}
	reply := &pembav1.StreamCheckResponse{Id: asked.GetId()}
	switch q := asked.GetQuestion().(type) {
	case *pembav1.StreamCheckRequest_Check:
		answer, err := s.Check(ctx, q.Check)
		reply.Answer = &pembav1.StreamCheckResponse_Check{Check: answer}
		return reply, err
	case *pembav1.StreamCheckRequest_Batch:
		answer, err := s.BatchCheck(ctx, q.Batch)
		reply.Answer = &pembav1.StreamCheckResponse_Batch{Batch: answer}
		return reply, err
	}
	return nil, missing("question", "send a check or a batch")
}

func (s *permissionServer) streamError(id uint64, err error) *pembav1.StreamCheckResponse {
	return &pembav1.StreamCheckResponse{Id: id, Answer: &pembav1.StreamCheckResponse_Error{Error: s.itemError("", err)}}
}
