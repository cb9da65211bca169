package client

import (
	"context"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/pemba-authz/pemba/client/failover"
	"github.com/pemba-authz/pemba/proto/apierr"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// maxHedges limits the hedges in flight. Otherwise they would double the load on servers
// that are slow because they are overloaded.
const maxHedges = 16

// A hedge sends a read to a second server if the first attempt takes longer than Config.HedgeDelay.
// The first attempt runs in the caller's goroutine, between start and end. The second attempt runs in
// the timer's goroutine. A hedge whose timer never fired is reused for another read.
type hedge struct {
	client *Client
	timer  *time.Timer // calls run

	// mu guards the fields below.
	mu            sync.Mutex
	call          hedgedRead
	firstEnded    bool
	secondStarted bool
	// cancel cancels the second attempt.
	cancel func()
	// done is closed when the second attempt has ended. The fields responder, reply and err then hold its
	// result.
	done      chan struct{}
	responder *failover.Server
	reply     proto.Message
	err       error
}

// A hedgedRead describes a read that a hedge may send to a second server.
type hedgedRead struct {
	// ctx is the context of the whole call. Each attempt derives its own from it.
	ctx context.Context
	// These servers receive the first and the second attempt. The second is nil if no server is left to try.
	server *failover.Server
	other  *failover.Server
	method string
	in     proto.Message
	// The first attempt decodes its reply into the out message. The second attempt allocates a new message of
	// type replyType.
	out       proto.Message
	replyType protoreflect.MessageType
	// cancel cancels the first attempt.
	cancel func()
}

// newHedge returns an unused hedge.
func (c *Client) newHedge() *hedge {
	if h, _ := c.hedges.Get().(*hedge); h != nil {
		return h
	}
	h := &hedge{client: c}
	// Create the timer stopped. start sets its real duration.
	h.timer = time.AfterFunc(time.Hour, h.run)
	h.timer.Stop()
	return h
}

// start starts the timer for the second attempt.
func (h *hedge) start(call hedgedRead) {
	h.mu.Lock()
	h.call = call
	h.firstEnded = false
	h.secondStarted = false
	h.mu.Unlock()
	if call.other != nil {
		deadline, _ := call.ctx.Deadline() // Every read has a deadline.
		h.timer.Reset(min(h.client.config.HedgeDelay, time.Until(deadline)/2))
	}
}

// end records that the first attempt has ended, and stops the timer. It returns true if no second attempt was
// started, in which case h can be reused. Otherwise the caller must call h.result.
func (h *hedge) end() bool {
	stopped := h.call.other == nil || h.timer.Stop()
	h.mu.Lock()
	defer h.mu.Unlock()
	if !stopped && !h.secondStarted {
		// The timer has fired, but run has not locked mu yet. It will see firstEnded and do nothing.
		h.firstEnded = true
		return false
	}
	h.firstEnded = true
	if !h.secondStarted {
		h.call = hedgedRead{}
	}
	return !h.secondStarted
}

// run makes the second attempt. If that attempt succeeds, run cancels the first one.
//
// If too many hedges are in flight, run restarts the timer and tries again later. That limit is ignored when
// the first server is known to be down.
func (h *hedge) run() {
	client := h.client
	h.mu.Lock()
	if h.firstEnded {
		h.mu.Unlock()
		return
	}
	if client.hedgesInFlight.Add(1) > maxHedges && !h.call.server.IsDown() {
		client.hedgesInFlight.Add(-1)
		h.timer.Reset(client.config.HedgeDelay)
		h.mu.Unlock()
		return
	}

	ctx, cancel := context.WithCancel(h.call.ctx)
	h.secondStarted = true
	h.done = make(chan struct{})
	h.cancel = cancel
	call := h.call
	h.mu.Unlock()
	defer client.hedgesInFlight.Add(-1)
	defer cancel()

	var reply proto.Message
	other := call.other
	send := func(ctx context.Context) error {
		reply = call.replyType.New().Interface()
		if err := other.Conn.Invoke(client.headers.forRequest(ctx, call.in), call.method, call.in, reply, staticMethod...); err != nil {
			return err
		}
		// The hedge sets cheapOnlyHeader, so the server may have skipped an expensive check. Report that as a
		// failure, unless the caller asked for cheap checks only.
		if isCheapOnly(call.ctx) {
			return nil
		}
		return expensiveItem(reply)
	}

	err := client.secondAttempt(ctx, call.server, send)
	// If the second server is unavailable, try the remaining servers now. The caller's retry loop cannot do
	// it, because the first attempt may hang until the deadline.
	for _, s := range client.pool.Servers {
		if failover.IsServerFailure(err) && failover.Status(err).Code() == codes.Unavailable && s != call.server && s != call.other {
			other = s
			err = client.secondAttempt(ctx, call.server, send)
		}
	}

	h.mu.Lock()
	h.responder = other
	h.reply = reply
	h.err = err
	close(h.done)
	firstEnded := h.firstEnded
	h.mu.Unlock()

	if !firstEnded && err == nil {
		call.cancel()
	}
}

// cheapOnlyHeader tells the server to evaluate a read only if it is cheap. The server rejects an expensive
// read with the reason EXPENSIVE_QUERY_SKIPPED.
const cheapOnlyHeader = "pemba-cheap-only"

// secondAttempt hedges a read that is taking too long on s. The send function sends the read to another
// server.
//
// The hedge carries cheapOnlyHeader, so that two servers do not both work on an expensive read. If the read
// is rejected as expensive, secondAttempt checks the health of s. If s is unhealthy, it marks s as down and
// resends the read without the header.
func (c *Client) secondAttempt(ctx context.Context, s *failover.Server, send func(context.Context) error) error {
	err := send(metadata.AppendToOutgoingContext(ctx, cheapOnlyHeader, "1"))
	if !isExpensive(err) || s.CheckHealth(ctx) || ctx.Err() != nil {
		return err
	}
	c.pool.MarkDown(s)
	return send(ctx)
}

// isCheapOnly reports whether the outgoing metadata of ctx contains cheapOnlyHeader.
func isCheapOnly(ctx context.Context) bool {
	md, _ := metadata.FromOutgoingContext(ctx)
	return len(md.Get(cheapOnlyHeader)) > 0
}

func isExpensive(err error) bool {
	return failover.Reason(err) == apierr.ExpensiveQuerySkipped || ReasonOf(err) == ReasonExpensiveQuerySkipped
}

// expensiveItem looks in a BatchCheck response for a check that the server skipped as too expensive, and
// returns that check's error. It returns nil if there is none, or if reply is another type of message.
func expensiveItem(reply proto.Message) error {
	batch, _ := reply.(*pb.BatchCheckResponse)
	for _, r := range batch.GetResults() {
		if Reason(r.GetError().GetReason()) == ReasonExpensiveQuerySkipped {
			return itemError(r.GetError())
		}
	}
	return nil
}

// result returns the outcome of a hedged read whose first attempt has ended with err. If the first attempt
// succeeded or failed permanently, its outcome is used. Otherwise result waits for the second attempt.
func (h *hedge) result(err error, attempts *failover.Call) (proto.Message, *failover.Server, error) {
	h.mu.Lock()
	started := h.secondStarted
	call := h.call
	h.mu.Unlock()
	if !started {
		return call.out, call.server, err
	}

	if err == nil || !failover.IsTemporary(err) {
		h.cancel()
		// Wait for the second attempt to stop, because the caller may reuse the request message.
		<-h.done
		return call.out, call.server, err
	}

	<-h.done
	if isExpensive(h.err) {
		// Do not mark the other server as tried, because it can still serve the read without cheapOnlyHeader.
		return call.out, call.server, err
	}

	attempts.MarkTried(call.other)
	attempts.MarkTried(h.responder)
	if h.err != nil {
		if failover.IsServerFailure(err) && call.ctx.Err() == nil {
			h.client.pool.MarkDown(call.server)
		}
		h.client.pool.RecordRead(call.ctx, call.server, false)
		return h.reply, h.responder, h.err
	}

	// The second server responded first, although its attempt started later.
	h.client.pool.RecordSlow(call.server)
	return h.reply, h.responder, nil
}
