package native

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	"github.com/pemba-authz/pemba/internal/api/guard"
	"github.com/pemba-authz/pemba/internal/authz"
)

// streams is what the streaming methods of a server share.
type streams struct {
	reads    *places // of reads, lists and deletions
	watches  *places // of what lasts as long as its client wants: watches, imports and streams of checks
	stall    time.Duration
	beat     time.Duration   // between two heartbeats of a watch
	stopping context.Context // ends when Shutdown begins
}

// sendWithin sends reply, and returns an error if the client does not take it within stall: the stream
// may keep a view in memory. The handler must then return, which ends the send.
func sendWithin[T any](stream grpc.ServerStreamingServer[T], reply *T, stall time.Duration) error {
	return sendResting(stream, reply, stall, func() {})
}

// readerTime is how long a client may take for a message before sendResting calls rest.
const readerTime = time.Millisecond

// sendResting is sendWithin, and calls rest before it waits for a slow client.
func sendResting[T any](stream grpc.ServerStreamingServer[T], reply *T, stall time.Duration, rest func()) error {
	done := make(chan error, 1)
	go func() { done <- stream.Send(reply) }()
	timer := time.NewTimer(readerTime)
	defer timer.Stop()
	select {
	case err := <-done:
		return err
	case <-timer.C:
	}
	rest()
	timer.Reset(stall)
	select {
	case err := <-done:
		return err
	case <-timer.C:
		return slowReader(stall)
	}
}

// sendSteadily is sendWithin for all messages that run sends, without a goroutine and a timer for
// each. After an error, run may still be sending until the handler returns.
func sendSteadily(stream grpc.ServerStream, stall time.Duration, run func(send func(any) error) error) error {
	var since atomic.Int64 // when the current send began, in ns after begun; 0 = there is none
	begun := time.Now()
	done := make(chan error, 1)
	go func() {
		defer func() {
			if p := recover(); p != nil {
				done <- guard.Panicked(p)
			}
		}()
		done <- run(func(m any) error {
			since.Store(int64(time.Since(begun)) | 1)
			defer since.Store(0)
			return stream.SendMsg(m)
		})
	}()
	look := time.NewTicker(max(stall/4, time.Millisecond))
	defer look.Stop()
	for {
		select {
		case err := <-done:
			return err
		case <-look.C:
			if at := since.Load(); at != 0 && time.Since(begun)-time.Duration(at) >= stall {
				return slowReader(stall)
			}
		}
	}
}

func slowReader(stall time.Duration) *authz.Error {
	return &authz.Error{Code: authz.ResourceExhausted, Reason: "SLOW_READER",
		Message: fmt.Sprintf("the client received nothing for %v", stall), Fix: "read faster or request less"}
}

// lasting returns the stream's context, which also ends when the server stops.
func (s *streams) lasting(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	forget := context.AfterFunc(s.stopping, func() { cancel(errStopping) })
	return ctx, func() {
		forget()
		cancel(nil)
	}
}

var errStopping = &authz.Error{Code: authz.Unavailable, Reason: "SHUTTING_DOWN", Message: "this node is shutting down", Fix: "try another node"}

// stopped returns err, or errStopping if the server has ended ctx, which is from lasting.
func stopped(ctx context.Context, err error) error {
	if context.Cause(ctx) == errStopping {
		return errStopping
	}
	return err
}
