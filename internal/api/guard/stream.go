package guard

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/authz"
)

// A serverStream counts the messages of a stream. A request counts until a response has been sent
// for it, so requests do not pile up even if a client does not wait for responses or does not read them.
type serverStream struct {
	grpc.ServerStream
	ctx      context.Context
	call     *call
	received atomic.Int64
	answered atomic.Int64 // never more than received
	uploaded int64        // bytes of the last message of an upload

	hasLarge atomic.Bool // large is not empty
	mu       sync.Mutex
	large    []largeRequest // guarded by mu; received and not answered, in order
}

type largeRequest struct {
	number int64 // from 1
	bytes  int64
}

func (s *serverStream) Context() context.Context { return s.ctx }

func (s *serverStream) RecvMsg(m any) error {
	c := s.call
	if !c.method.ClientStreams {
		return c.receiveSingle(m)
	}
	if c.method.isUpload { // the handler has used the previous message
		c.releaseRequest(s.uploaded)
		var err error
		s.uploaded, err = c.receive(m)
		return err
	}
	held, err := c.receive(m)
	if err != nil {
		return err
	}
	// The first message of an import or a replica describes the stream, and its handler keeps it.
	if number := s.received.Add(1); held > 0 && (number > 1 || c.method.isQuestion()) {
		s.mu.Lock()
		s.large = append(s.large, largeRequest{number, held})
		s.hasLarge.Store(true)
		s.mu.Unlock()
	}
	if c.method.isBare {
		return c.caller.Rights.Admit()
	}
	return nil
}

func (s *serverStream) SendMsg(m any) error {
	c := s.call
	if err := c.aborted.Load(); err != nil && err != errShuttingDown { // health says NOT_SERVING first
		return err
	}
	response, err := c.encode(m)
	if err != nil {
		return err
	}
	c.sends.Add(1)
	err = s.ServerStream.SendMsg(response)
	c.sends.Add(1)
	if n := s.answered.Load(); n < s.received.Load() {
		s.answered.Store(n + 1)
	}
	if s.hasLarge.Load() {
		s.releaseAnswered()
	}
	return err
}

func (s *serverStream) releaseAnswered() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for len(s.large) > 0 && s.large[0].number <= s.answered.Load() {
		s.call.releaseRequest(s.large[0].bytes)
		s.large = s.large[1:]
	}
	s.hasLarge.Store(len(s.large) > 0)
}

var errShuttingDown = &authz.Error{Reason: apierr.ShuttingDown, Message: "this node is shutting down", Fix: "try another node"}

// startWatchdog aborts a stream when its client stops reading, its credentials change, or the server
// shuts down. It uses no goroutine between two looks.
func (c *call) startWatchdog() (stop func()) {
	s, m := c.server, c.method
	interval := m.maxStall / 4
	needsKey := m.Auth == AuthKey && s.Authenticator != nil
	if needsKey {
		interval = min(interval, s.Recheck)
	}
	var (
		mu       sync.Mutex  // guards the following
		timer    *time.Timer // nil = stopped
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
		if send := c.sends.Load(); send%2 == 0 || send != lastSend {
			lastSend, stalled = send, 0
		} else if stalled += interval; stalled >= m.maxStall {
			c.abort(&authz.Error{Reason: apierr.SlowReader,
				Message: fmt.Sprintf("the client received nothing for %v", m.maxStall), Fix: "read faster or request less"})
		}
		if timer != nil {
			timer.Reset(interval)
		}
	})
	ignoreShutdown := func() bool { return false }
	if m.Kind == KindLongStream || m.Interruptible {
		ignoreShutdown = context.AfterFunc(s.stopping, func() { c.abort(errShuttingDown) })
	}
	return func() {
		ignoreShutdown()
		mu.Lock()
		defer mu.Unlock()
		timer.Stop()
		timer = nil
	}
}

// abortGrace is the time for a handler to return after its context has ended.
const abortGrace = 50 * time.Millisecond

// abort ends a call with err, regardless of what its handler returns.
func (c *call) abort(err *authz.Error) {
	if c.method.isUpload && err.Code() == apierr.CodeUnavailable { // which would say that nothing was written
		err = &authz.Error{Reason: apierr.UnknownOutcome, Message: "the outcome of the write is unknown, because " + err.Message}
	}
	if !c.aborted.CompareAndSwap(nil, err) {
		return
	}
	if c.method.IsStream {
		c.cancel(err)
	}
	// gRPC releases a handler that is blocked in Send or Recv only when the stream has a status.
	time.AfterFunc(abortGrace, func() {
		c.mu.Lock()
		hasEnded := c.hasEnded
		if !hasEnded && c.protocol != protocolGRPC && c.sends.Load()%2 == 1 {
			_ = http.NewResponseController(c.http).SetWriteDeadline(time.Now()) // fails only if the client is gone
		}
		c.mu.Unlock()
		if !hasEnded && c.protocol.hasTransport() {
			_ = c.transport.WriteStatus(status.Convert(c.method.status(c.withResumeToken(err)))) // the same
		}
	})
}

// SetResumeToken notes the token up to which the stream of ctx has sent everything. Errors after which
// the client should resume have it in their metadata.
func SetResumeToken(ctx context.Context, token string) { callOf(ctx).resumeToken.Store(&token) }

func (c *call) withResumeToken(err *authz.Error) *authz.Error {
	token := c.resumeToken.Load()
	if token == nil || err.Code() != apierr.CodeResourceExhausted && err.Code() != apierr.CodeUnavailable {
		return err
	}
	e := *err
	e.Metadata, e.Fix = map[string]string{}, "watch again from the token in the metadata"
	maps.Copy(e.Metadata, err.Metadata)
	e.Metadata["token"] = *token
	return &e
}

// SendReleasingSlot sends a response of an expensive question. If the client is slow, it calls
// release, which gives the question's processor slot to others.
func SendReleasingSlot(stream grpc.ServerStream, response any, release func()) error {
	released := make(chan struct{})
	timer := time.AfterFunc(time.Millisecond, func() {
		defer close(released)
		release()
	})
	defer func() {
		if !timer.Stop() {
			<-released
		}
	}()
	return stream.SendMsg(response)
}
