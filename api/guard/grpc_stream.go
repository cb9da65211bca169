package guard

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// A serverStream wraps the gRPC stream that a handler receives, and charges its messages to the caller's
// memory budget. A request message is charged until the handler receives the next one, unless the handler
// calls Inbox.Keep.
type serverStream struct {
	grpc.ServerStream
	ctx  context.Context
	call *call
}

func (s *serverStream) Context() context.Context { return s.ctx }

func (s *serverStream) RecvMsg(m any) error {
	c := s.call
	if !c.method.ClientStreams {
		return c.receiveSingle(m)
	}
	c.releaseRequest(c.latestBytes)
	var err error
	c.latestBytes, err = c.receive(m)
	if err == nil && c.method.isBare {
		return c.caller.Privileges.Admit()
	}
	return err
}

func (s *serverStream) SendMsg(m any) error {
	c := s.call
	if err := c.checkSendAllowed(); err != nil {
		return err
	}
	response, err := c.encode(m)
	if err != nil {
		return err
	}
	return c.send(func() error { return s.ServerStream.SendMsg(response) })
}

// checkSendAllowed returns an error if the call has been aborted. As an exception, a call that was aborted by
// shutdown may still send, so that the health service can report NOT_SERVING.
func (c *call) checkSendAllowed() error {
	if err := c.aborted.Load(); err != nil && err != errShuttingDown {
		return err
	}
	return nil
}

// send runs the given function, which passes a response to gRPC. It marks the send as in progress, so that
// the watchdog and the scheduler can tell when it blocks.
func (c *call) send(write func() error) error {
	c.sends.Add(1)
	defer c.sends.Add(1)
	if c.method.Kind == KindLongStream {
		// A long-lived stream has no running task, so there is nothing to suspend.
		return write()
	}
	return c.task.Send(c, write)
}

var errShuttingDown = &authz.Error{Reason: apierr.NodeShuttingDown, Message: "this node is shutting down", Fix: "try another node"}

// startWatchdog monitors a stream until stop is called. It aborts the stream if the client stops reading or
// the client's credentials change. It also aborts a long-lived or interruptible stream when shutdown begins.
// The watchdog runs on a timer, so it needs no goroutine between checks.
func (c *call) startWatchdog() (stop func()) {
	server := c.server
	method := c.method
	interval := method.maxStall / 4
	needsKey := method.Auth == AuthKey && server.Authenticator != nil
	if needsKey {
		interval = min(interval, server.Recheck)
	}

	var (
		mu       sync.Mutex  // guards the variables below
		timer    *time.Timer // nil after stop
		lastSend uint64
		stalled  time.Duration
	)
	mu.Lock()
	defer mu.Unlock()
	timer = time.AfterFunc(interval, func() {
		if needsKey {
			if err := c.reauthorize(); err != nil {
				c.abort(DomainError(err))
			}
		}

		mu.Lock()
		defer mu.Unlock()
		// The client is stalled if the same send was already in progress at the previous check.
		send := c.sends.Load()
		if send%2 == 1 && send == lastSend {
			stalled += interval
		} else {
			lastSend = send
			stalled = 0
		}
		if stalled >= method.maxStall {
			c.abort(&authz.Error{
				Reason:  apierr.SlowReader,
				Message: fmt.Sprintf("the client received nothing for %v", method.maxStall),
				Fix:     "read faster or request less",
			})
		}

		if timer != nil {
			timer.Reset(interval)
		}
	})

	ignoreShutdown := func() bool { return false }
	if method.Kind == KindLongStream || method.Interruptible {
		ignoreShutdown = context.AfterFunc(server.stopping, func() { c.abort(errShuttingDown) })
	}
	server.addReader(c)

	return func() {
		server.readers.Delete(c)
		ignoreShutdown()
		mu.Lock()
		defer mu.Unlock()
		timer.Stop()
		timer = nil
	}
}

// abortGrace is how long the handler of an aborted call has to return on its own. After that, abort
// interrupts any send or receive that the handler is blocked in.
const abortGrace = 50 * time.Millisecond

// abort ends a call with err, regardless of what its handler returns.
func (c *call) abort(err *authz.Error) { c.abortAfter(abortGrace, err) }

// abortAfter is like abort, but gives the handler the specified grace period to return on its own.
func (c *call) abortAfter(grace time.Duration, err *authz.Error) {
	// UNAVAILABLE promises the client that nothing was written. An upload or a deletion may already be partly
	// applied, so report an unknown outcome instead.
	mayHaveWritten := c.method.isUpload || (c.method.IsStream && c.method.Kind == KindWrite)
	if mayHaveWritten && err.Code() == apierr.CodeUnavailable {
		err = &authz.Error{Reason: apierr.UnknownOutcome, Message: "the outcome of the write is unknown, because " + err.Message}
	}
	if !c.aborted.CompareAndSwap(nil, err) {
		return
	}
	if c.method.IsStream {
		c.cancel(err)
	}
	// If the handler is still running after the grace period, write the stream's status. Nothing else wakes a
	// handler that is blocked in Send or Recv.
	time.AfterFunc(grace, func() {
		c.mu.Lock()
		hasEnded := c.hasEnded
		// An odd count means that a send is in progress. Interrupt it by expiring the write deadline.
		if !hasEnded && c.protocol != protocolGRPC && c.sends.Load()%2 == 1 {
			_ = http.NewResponseController(c.http).SetWriteDeadline(time.Now()) // fails only if the client is gone
		}
		c.mu.Unlock()
		if !hasEnded && c.protocol.hasTransport() {
			_ = c.transport.WriteStatus(status.Convert(c.statusOf(err))) // fails only if the client is gone
		}
	})
}

// SetResumeToken records how far the stream in ctx has progressed. If the stream later fails with a retryable
// error, the error's metadata includes the token, so that the client can resume from there.
func SetResumeToken(ctx context.Context, token string) { callOf(ctx).resumeToken.Store(&token) }

// withResumeToken adds the stream's resume token, if any, to a copy of err. Only RESOURCE_EXHAUSTED and
// UNAVAILABLE errors get the token. Other errors are returned unchanged.
func (c *call) withResumeToken(err *authz.Error) *authz.Error {
	token := c.resumeToken.Load()
	if token == nil || (err.Code() != apierr.CodeResourceExhausted && err.Code() != apierr.CodeUnavailable) {
		return err
	}
	e := *err
	e.Fix = "watch again from the token in the metadata"
	e.Metadata = map[string]string{}
	maps.Copy(e.Metadata, err.Metadata)
	e.Metadata[apierr.ConsistencyTokenKey] = *token
	return &e
}
