package client

import (
	"context"
	"sync"
	"time"

	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/failover"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// maxHedges limits the hedges in flight. Otherwise they would double the load on servers
// that are slow because they are overloaded.
const maxHedges = 16

// A hedge sends a read to a second server if the first attempt takes longer than
// Config.HedgeAfter. Hedges are reused.
type hedge struct {
	client *Client
	timer  *time.Timer // runs run

	mu            sync.Mutex
	call          hedgedRead
	firstEnded    bool          // the first attempt has ended; guarded by mu
	secondStarted bool          // the second attempt has started; guarded by mu
	done          chan struct{} // closed when the second attempt has ended
	cancel        func()        // cancels the second attempt
	reply         proto.Message // of the second attempt; set before done is closed
	err           error         // likewise
}

// hedgedRead is the read that a hedge belongs to.
type hedgedRead struct {
	ctx       context.Context  // of the call; each attempt derives its own
	server    *failover.Server // of the first attempt
	other     *failover.Server // for the second attempt, nil = none
	method    string
	in        proto.Message
	out       proto.Message            // reply of the first attempt
	replyType protoreflect.MessageType // of out, to create the second attempt's reply
	cancel    func()                   // cancels the first attempt
}

// newHedge returns an unused hedge.
func (c *Client) newHedge() *hedge {
	if h, _ := c.hedges.Get().(*hedge); h != nil {
		return h
	}
	h := &hedge{client: c}
	h.timer = time.AfterFunc(time.Hour, h.run)
	h.timer.Stop()
	return h
}

// start starts the timer for the second attempt.
func (h *hedge) start(call hedgedRead) {
	h.mu.Lock()
	h.call, h.firstEnded, h.secondStarted = call, false, false
	h.mu.Unlock()
	if call.other != nil {
		h.timer.Reset(h.client.config.HedgeAfter)
	}
}

// end ends the wait after the first attempt. It returns true if there was no second
// attempt; then h can be reused. Otherwise, call settle.
func (h *hedge) end() bool {
	stopped := h.call.other == nil || h.timer.Stop()
	h.mu.Lock()
	defer h.mu.Unlock()
	if !stopped && !h.secondStarted {
		// run has been started but not locked mu yet; it will see over.
		h.firstEnded = true
		return false
	}
	h.firstEnded = true
	if !h.secondStarted {
		h.call = hedgedRead{}
	}
	return !h.secondStarted
}

// run makes the second attempt. If too many are in flight, it waits again, unless the first
// server is known to be down.
func (h *hedge) run() {
	c := h.client
	h.mu.Lock()
	if h.firstEnded {
		h.mu.Unlock()
		return
	}
	if c.hedgesInFlight.Add(1) > maxHedges && !h.call.server.IsDown() {
		c.hedgesInFlight.Add(-1)
		h.timer.Reset(c.config.HedgeAfter)
		h.mu.Unlock()
		return
	}
	ctx, cancel := context.WithCancel(h.call.ctx)
	h.secondStarted, h.done, h.cancel = true, make(chan struct{}), cancel
	call := h.call
	h.mu.Unlock()
	defer c.hedgesInFlight.Add(-1)
	defer cancel()
	var reply proto.Message
	err := c.secondAttempt(ctx, call.server, func(ctx context.Context) error {
		reply = call.replyType.New().Interface()
		if err := call.other.Conn.Invoke(c.withKey(ctx), call.method, call.in, reply, staticMethod...); err != nil {
			return err
		}
		if isCheapOnly(call.ctx) {
			return nil
		}
		return expensiveItem(reply)
	})
	h.mu.Lock()
	h.reply, h.err = reply, err
	close(h.done)
	first := h.firstEnded
	h.mu.Unlock()
	if !first && err == nil {
		call.cancel()
	}
}

// cheapOnlyHeader is the header of reads that the server should answer only if they are cheap.
// Otherwise it returns the reason EXPENSIVE.
const cheapOnlyHeader = "pemba-cheap-only"

// secondAttempt makes a second attempt at a read while s is slow. If the read is expensive, only s
// works on it, unless s hangs.
func (c *Client) secondAttempt(ctx context.Context, s *failover.Server, ask func(context.Context) error) error {
	err := ask(metadata.AppendToOutgoingContext(ctx, cheapOnlyHeader, "1"))
	if !isExpensive(err) || s.CheckHealth(ctx) || ctx.Err() != nil {
		return err
	}
	c.pool.MarkDown(s)
	return ask(ctx)
}

// isCheapOnly reports whether the call itself has the header cheapOnlyHeader.
func isCheapOnly(ctx context.Context) bool {
	md, _ := metadata.FromOutgoingContext(ctx)
	return len(md.Get(cheapOnlyHeader)) > 0
}

func isExpensive(err error) bool {
	return failover.Reason(err) == apierr.Expensive || reasonOf(err) == ReasonExpensive
}

// expensiveItem returns the error of the first item of a batch that was too expensive, or
// nil.
func expensiveItem(reply proto.Message) error {
	batch, _ := reply.(*pb.BatchCheckResponse)
	for _, r := range batch.GetResults() {
		if Reason(r.GetError().GetReason()) == ReasonExpensive {
			return itemError(r.GetError())
		}
	}
	return nil
}

// result returns the result of the better attempt after the first one has ended with err.
func (h *hedge) result(err error, attempts *failover.Call) (proto.Message, *failover.Server, error) {
	h.mu.Lock()
	started, call := h.secondStarted, h.call
	h.mu.Unlock()
	if !started {
		return call.out, call.server, err
	}
	if err == nil || !failover.IsTemporary(err) {
		h.cancel()
		<-h.done // the caller may reuse the request now
		return call.out, call.server, err
	}
	<-h.done
	if isExpensive(h.err) {
		return call.out, call.server, err // the other server can still answer it in full
	}
	attempts.MarkTried(call.other)
	if h.err != nil {
		if failover.IsServerFailure(err) && call.ctx.Err() == nil {
			h.client.pool.MarkDown(call.server)
		}
		h.client.pool.RecordRead(call.ctx, call.server, false)
		return h.reply, call.other, h.err
	}
	h.client.pool.RecordSlow(call.server) // the second server was faster although it started later
	return h.reply, call.other, nil
}
