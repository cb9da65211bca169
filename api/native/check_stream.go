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

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/proto/apierr"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// maxWorkers limits the regular workers of a stream, so that its memory does not grow with the host's CPUs. Each
// worker has a stack, and may hold a response that no budget counts.
const maxWorkers = 8

// maxWaiting limits how many extra goroutines a stream may start. A request gets an extra goroutine if it is
// slow or may have to wait for newer data. At the limit, such requests occupy the stream's regular workers,
// which then stop receiving.
const maxWaiting = 1024

// maxInlineTime is how long a worker may spend on one request before a new worker is started in its place.
const maxInlineTime = 2 * time.Millisecond

// A batch's response stays in memory until the client reads it, and takes about 700 bytes for each failed
// item. To account for this, a batch with more than maxFreeItems items is charged bytesPerItem for each item
// (see guard.Inbox).
const (
	bytesPerItem = 64
	maxFreeItems = 16
)

// A checkStream serves one StreamCheck call. A few worker goroutines take turns receiving: while one worker
// serves the request that it received, the next worker receives. A request is therefore read only when a
// worker is free, so gRPC's flow control applies backpressure to the client.
type checkStream struct {
	server *permissionServer
	stream grpc.ServerStream
	ctx    context.Context
	inbox  guard.Inbox

	// These mutexes serialize calls to RecvMsg and to SendMsg, respectively, as gRPC requires.
	receiving sync.Mutex
	sending   sync.Mutex
	// waiting counts the stream's extra goroutines, up to maxWaiting.
	waiting atomic.Int32
	workers sync.WaitGroup
}

// StreamCheck serves a stream of checks and batches. The responses may be sent in any order.
func (s *permissionServer) StreamCheck(stream grpc.BidiStreamingServer[pembav1.StreamCheckRequest, pembav1.StreamCheckResponse]) error {
	// Unary calls warn about unusually stale data in a header, but a stream has only one header for all its
	// responses. Send the header now. guard.ReportAge can then no longer add the warning, so checks against
	// such data fail instead.
	if err := stream.SendHeader(nil); err != nil {
		return err
	}
	ctx := stream.Context()
	// Every check looks up the caller's privileges, so store them in the outermost context, where the lookup
	// is fastest.
	ctx = authz.WithPrivileges(ctx, authz.PrivilegesOf(ctx))
	c := &checkStream{server: s, stream: stream, ctx: ctx, inbox: guard.InboxOf(ctx)}
	ended := make(chan error, 1)
	n := min(max(2, runtime.GOMAXPROCS(0)), maxWorkers)
	for range n {
		c.startWorker(ended)
	}
	go func() {
		c.workers.Wait()
		close(ended)
	}()
	// Workers that are still blocked receiving or sending are unblocked by gRPC when this handler returns.
	select {
	case err := <-ended:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// startWorker runs c.work in a new goroutine. If the worker fails, it sends its error on the channel, unless
// the channel already holds an error.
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

// work receives and serves requests until the client closes its side of the stream. If a request takes longer
// than maxInlineTime, this worker calls replace to start a successor, so that later requests do not have to
// wait. It then finishes the slow request and exits.
func (c *checkStream) work(replace func()) (err error) {
	// When the timer fires, it reports on this channel whether it started a replacement worker. It sends the
	// release function from c.reserve if it did, and nil otherwise.
	replaced := make(chan func(), 1)
	timer := time.AfterFunc(time.Hour, func() {
		release := c.reserve()
		if release != nil {
			// This cannot race with c.workers.Wait, because the slow worker does not exit until the send
			// below.
			replace()
		}
		replaced <- release
	})
	// The timer runs only while a request is being served.
	timer.Stop()

	ctx, task := work.Fork(c.ctx)
	for c.ctx.Err() == nil {
		request, held, err := c.receive()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}

		if mayWait(request) && c.serveAsync(request, held) {
			continue
		}

		timer.Reset(maxInlineTime)
		err = c.send(c.server.streamResponse(ctx, task, request), held)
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

// receive returns the next request and the number of bytes reserved for it. The caller must pass that number
// to c.send, which releases the bytes. receive is safe for concurrent use.
func (c *checkStream) receive() (request *pembav1.StreamCheckRequest, held int64, err error) {
	request = new(pembav1.StreamCheckRequest)
	c.receiving.Lock()
	defer c.receiving.Unlock()
	if err := c.stream.RecvMsg(request); err != nil {
		return nil, 0, err
	}
	// Reserve memory for a large batch's response. A batch over the item limit needs none, because its
	// response is a single error.
	if items := len(request.GetBatch().GetItems()); items > maxFreeItems && items <= maxItems {
		held, err = c.inbox.KeepWithResponse(items * bytesPerItem)
		return request, held, err
	}
	return request, c.inbox.Keep(), nil
}

// mayWait reports whether the consistency mode of r may require waiting for another node, or for a revision
// that this node has not applied yet.
func mayWait(r *pembav1.StreamCheckRequest) bool {
	var consistency *pembav1.Consistency
	switch q := r.GetRequest().(type) {
	case *pembav1.StreamCheckRequest_Check:
		consistency = q.Check.GetConsistency()
	case *pembav1.StreamCheckRequest_Batch:
		consistency = q.Batch.GetConsistency()
	}
	switch consistency.GetMode().(type) {
	case *pembav1.Consistency_AtLeast, *pembav1.Consistency_Exactly, *pembav1.Consistency_Latest:
		return true
	}
	return false
}

// reserve asks for permission to start one extra goroutine, and returns a function to call when the goroutine
// is done. It returns nil if the stream or its caller has reached its limit.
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

// serveAsync serves a request in a new goroutine. If the limit on extra goroutines has been reached, it does
// nothing and returns false.
func (c *checkStream) serveAsync(request *pembav1.StreamCheckRequest, held int64) bool {
	release := c.reserve()
	if release == nil {
		return false
	}
	c.workers.Go(func() {
		defer release()
		ctx, task := work.Fork(c.ctx)
		// Sending fails only if the stream is broken, which the workers notice when they receive.
		_ = c.send(c.server.streamResponse(ctx, task, request), held)
	})
	return true
}

// send sends one response, and then releases the held bytes that were reserved for its request. It is safe
// for concurrent use.
func (c *checkStream) send(reply *pembav1.StreamCheckResponse, held int64) error {
	defer c.inbox.Release(held)
	c.sending.Lock()
	defer c.sending.Unlock()
	return c.stream.SendMsg(reply)
}

// streamResponse evaluates one request from a stream, records its metrics and trace, and returns its
// response. An error or a panic becomes an error response and does not end the stream. The task must be the
// one stored in ctx, and must not have begun yet.
func (s *permissionServer) streamResponse(ctx context.Context, task *work.Task, request *pembav1.StreamCheckRequest) (reply *pembav1.StreamCheckResponse) {
	const method = "pemba.v1.PermissionService/StreamCheck"
	meter, name := s.checks, "StreamCheck/Check"
	if request.GetBatch() != nil {
		meter, name = s.batches, "StreamCheck/BatchCheck"
	}
	measurement := meter.Begin()
	tenant := cmp.Or(request.GetBatch().GetTenant(), request.GetCheck().GetTenant(), authz.DefaultTenant)
	ctx, observation := s.guard.ObserveItem(ctx, method, tenant)
	task.Begin(ctx)
	defer task.End()
	if check := request.GetCheck(); check == nil || check.GetContextJson() != "" || len(check.GetContextualTuples()) > 0 {
		guard.ChargeTenant(ctx, tenant)
	}
	defer func() {
		if p := recover(); p != nil {
			reply = s.streamError(request.GetId(), guard.PanicError(p))
		}
		code := codes.Code(reply.GetError().GetCode())
		observation.EndItem(name, code, apierr.Reason(reply.GetError().GetReason()))
		measurement.End(uint32(code))
	}()
	reply, err := s.streamDecide(ctx, request)
	if err != nil {
		guard.RecordItem(ctx, err)
		reply = s.streamError(request.GetId(), cmp.Or(context.Cause(ctx), err))
	}
	return reply
}

// streamDecide checks one request of a stream against the caller's rate limit, and then runs its check or
// batch.
func (s *permissionServer) streamDecide(ctx context.Context, request *pembav1.StreamCheckRequest) (*pembav1.StreamCheckResponse, error) {
	if err := authz.PrivilegesOf(ctx).Admit(); err != nil {
		return nil, err
	}
	reply := &pembav1.StreamCheckResponse{Id: request.GetId()}
	switch q := request.GetRequest().(type) {
	case *pembav1.StreamCheckRequest_Check:
		if err := guard.CheckTenantHeader(ctx, "tenant", q.Check.GetTenant()); err != nil {
			return nil, err
		}
		response, err := s.Check(ctx, q.Check)
		reply.Response = &pembav1.StreamCheckResponse_Check{Check: response}
		return reply, err
	case *pembav1.StreamCheckRequest_Batch:
		if err := guard.CheckTenantHeader(ctx, "tenant", q.Batch.GetTenant()); err != nil {
			return nil, err
		}
		response, err := s.BatchCheck(ctx, q.Batch)
		reply.Response = &pembav1.StreamCheckResponse_Batch{Batch: response}
		return reply, err
	}
	return nil, missing("request", "send a check or a batch")
}

func (s *permissionServer) streamError(id uint64, err error) *pembav1.StreamCheckResponse {
	return &pembav1.StreamCheckResponse{Id: id, Response: &pembav1.StreamCheckResponse_Error{Error: s.itemError("", err)}}
}
