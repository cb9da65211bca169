package native

import (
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

// answerTime is how long an answer may take before another goroutine receives.
const answerTime = 2 * time.Millisecond

// checkStream is one stream of checks. A few goroutines take turns at receiving: each answers
// the question that it has received, while the next one receives. So a question is read only
// when a goroutine can answer it, and flow control limits the client.
type checkStream struct {
	server *permissionServer
	stream grpc.ServerStream
	ctx    context.Context

	receiving sync.Mutex
	sending   sync.Mutex
	begun     time.Time
	since     atomic.Int64  // when the current send began, in ns after begun; 0 = there is none
	closed    atomic.Bool   // no further send begins; checked while holding sending
	waiting   chan struct{} // one element for each question that waits or takes long
	workers   sync.WaitGroup
}

// StreamCheck answers questions as they come.
func (s *permissionServer) StreamCheck(stream grpc.BidiStreamingServer[pembav1.StreamCheckRequest, pembav1.StreamCheckResponse]) error {
	leave, err := s.streams.watches.take(stream.Context())
	if err != nil {
		return err
	}
	defer leave()
	// After this, guard.TellAge fails, because one header cannot tell the age of each answer:
	// answers from data older than usual are refused.
	if err := stream.SendHeader(nil); err != nil {
		return err
	}
	ctx, cancel := s.streams.lasting(stream.Context())
	defer cancel()
	ctx = authz.WithRights(ctx, authz.RightsOf(ctx)) // each question looks for them, and now finds them at once
	c := &checkStream{server: s, stream: stream, ctx: ctx, begun: time.Now(), waiting: make(chan struct{}, maxWaiting)}
	ended := make(chan error, 1)
	n := max(2, runtime.GOMAXPROCS(0))
	for range n {
		c.startWorker(ended)
	}
	done := make(chan struct{})
	go func() {
		c.workers.Wait()
		close(done)
	}()
	if err := c.await(done, ended); err != nil {
		c.close()
		return err
	}
	return nil
}

// await returns when all workers have ended, or with the first reason to end the stream earlier. gRPC
// releases workers that are still receiving or sending when the handler returns.
func (c *checkStream) await(done <-chan struct{}, ended <-chan error) error {
	stall := c.server.streams.stall
	look := time.NewTicker(max(stall/2, time.Millisecond))
	defer look.Stop()
	for {
		select {
		case <-done:
			select {
			case err := <-ended:
				return err
			default:
				return nil
			}
		case err := <-ended:
			return err
		case <-c.ctx.Done():
			return stopped(c.ctx, context.Cause(c.ctx))
		case <-look.C:
			if c.sendingFor() >= stall {
				return slowReader(stall)
			}
		}
	}
}

// close waits for the current send and prevents others, because none may begin after the handler has
// returned. It does not wait longer than the limit for slow clients.
func (c *checkStream) close() {
	c.closed.Store(true)
	over := make(chan struct{})
	go func() {
		defer close(over)
		c.sending.Lock()
		defer c.sending.Unlock()
	}()
	select {
	case <-over:
	case <-time.After(c.server.streams.stall - c.sendingFor()):
	}
}

// sendingFor returns how long the current send has taken so far, 0 = there is none.
func (c *checkStream) sendingFor() time.Duration {
	since := c.since.Load()
	if since == 0 {
		return 0
	}
	return time.Since(c.begun) - time.Duration(since)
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
	replaced := make(chan bool, 1)
	late := time.AfterFunc(time.Hour, func() {
		select {
		case c.waiting <- struct{}{}:
			replace() // work waits for replaced, so this is before the end of all workers
			replaced <- true
		default:
			replaced <- false
		}
	})
	late.Stop() // it runs during answers only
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
		if waits(asked) {
			if err = c.answerLater(asked); err != nil {
				return err
			}
			continue
		}
		late.Reset(answerTime)
		err = c.send(c.server.streamAnswer(c.ctx, asked))
		if !late.Stop() && <-replaced {
			<-c.waiting
			return err
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// waits reports whether an answer may have to wait for more than this node.
func waits(r *pembav1.StreamCheckRequest) bool {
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

// answerLater answers in a goroutine of its own.
func (c *checkStream) answerLater(asked *pembav1.StreamCheckRequest) error {
	select {
	case c.waiting <- struct{}{}:
	case <-c.ctx.Done():
		return stopped(c.ctx, context.Cause(c.ctx))
	}
	c.workers.Go(func() {
		defer func() { <-c.waiting }()
		_ = c.send(c.server.streamAnswer(c.ctx, asked)) // if the stream is broken, receiving fails, too
	})
	return nil
}

// send sends one message, unless the handler is about to end.
func (c *checkStream) send(reply *pembav1.StreamCheckResponse) error {
	c.sending.Lock()
	defer c.sending.Unlock()
	if c.closed.Load() {
		return nil
	}
	c.since.Store(int64(time.Since(c.begun)) | 1) // never 0
	defer c.since.Store(0)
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
	if asked.GetBatch() != nil {
		slow.Received(asked.GetBatch())
	} else {
		slow.Received(asked.GetCheck())
	}
	defer func() {
		if p := recover(); p != nil {
			reply = s.streamError(asked.GetId(), guard.Panicked(p))
		}
		slow.End(ctx, name, codes.Code(reply.GetError().GetCode()))
		endItem(begun, span, reply.GetError())
	}()
	reply, err := s.streamDecide(ctx, asked)
	if err != nil {
		reply = s.streamError(asked.GetId(), stopped(ctx, err))
		guard.RecordItem(ctx, codes.Code(reply.GetError().GetCode()), err)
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
