package failover

import (
	"context"
	"errors"
	"io"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

var (
	// ErrStop, from Stream.Open or Stream.Handle, ends the stream without an error.
	ErrStop = errors.New("stop the stream")

	// ErrComplete, from Stream.Handle, is like ErrStop, and says that this was the last message.
	ErrComplete = errors.New("the stream is complete")

	// ErrStreamEnded is the error of an attempt in which the server ended an endless stream.
	ErrStreamEnded = status.Error(codes.Unavailable, "the stream has ended")

	errNoResponse = status.Error(codes.DeadlineExceeded, "timeout waiting for the server")
)

// A Stream is a server stream that resumes after errors, on another server if necessary.
type Stream[R any] struct {
	// Open starts the stream, or resumes it after the messages that Handle has received.
	Open func(context.Context, *grpc.ClientConn) (grpc.ServerStreamingClient[R], error)

	// Handle receives each message. It may take any time. Its error ends the attempt.
	Handle func(*R) error

	// IdleTimeout is the maximum time between two messages, after which another server is tried.
	IdleTimeout time.Duration

	// OnError is told why an attempt failed, and whether it had received a message. It may be nil.
	OnError func(s *Server, err error, received bool)
}

// Run receives messages until the stream is complete or c ends. Each message is progress. The results
// are those of Call.Run.
func (st *Stream[R]) Run(ctx context.Context, c *Call) (*Server, error) {
	extended := false // since the last message
	return c.Run(ctx, func(s *Server) (*Server, error) {
		received, err := st.attempt(ctx, c, s)
		c.pool.RecordRead(ctx, s, received)
		if err != nil && st.OnError != nil {
			st.OnError(s, err, received)
		}
		switch {
		case received:
			c.Progressed(s)
			extended = false
		case err == errNoResponse && !c.policy.SplitTimeout && !extended && c.Next() != nil: //nolint:errorlint // a wrapped timeout belongs to another call
			c.restartTimeout() // the first server that hangs has used all of it; the others get as much
			extended = true
		}
		return s, err
	})
}

// attempt receives messages from s, and reports whether there was one.
func (st *Stream[R]) attempt(ctx context.Context, c *Call, s *Server) (received bool, err error) {
	w := NewWatchdog(ctx)
	defer w.Close()
	if c.policy.SplitTimeout {
		w.Start(c.AttemptTimeout(ctx, s))
	} else {
		w.Start(st.IdleTimeout)
	}
	stream, err := st.Open(w.Context(), s.Conn)
	for err == nil {
		var message *R
		message, err = stream.Recv()
		switch {
		case err == io.EOF && c.policy.Endless: //nolint:errorlint // only a bare io.EOF is the regular end
			return received, ErrStreamEnded
		case err == io.EOF: //nolint:errorlint // only a bare io.EOF is the regular end
			return received, nil
		case err != nil:
			return received, w.Explain(err)
		}
		w.Pause()
		received, err = true, st.Handle(message)
		w.Start(st.IdleTimeout)
	}
	switch err { //nolint:errorlint // the callback returns these errors unwrapped
	case ErrComplete:
		_, _ = stream.Recv() // the end of the stream, so that the server does not see it canceled
		return received, nil
	case ErrStop:
		return received, nil
	}
	return received, w.Explain(err)
}

// A Watchdog cancels a stream whose server does not respond. One goroutine uses it.
type Watchdog struct {
	ctx    context.Context
	cancel context.CancelCauseFunc
	timer  *time.Timer
}

// NewWatchdog returns a paused Watchdog. Close it after use.
func NewWatchdog(ctx context.Context) *Watchdog {
	w := &Watchdog{}
	w.ctx, w.cancel = context.WithCancelCause(ctx)
	w.timer = time.AfterFunc(time.Hour, func() { w.cancel(errNoResponse) })
	w.Pause()
	return w
}

// Context returns the context for the stream.
func (w *Watchdog) Context() context.Context { return w.ctx }

// Start cancels the stream after timeout, unless Start or Pause is called before.
func (w *Watchdog) Start(timeout time.Duration) { w.timer.Reset(timeout) }

// Pause stops waiting for a response.
func (w *Watchdog) Pause() { w.timer.Stop() }

// Close cancels the stream.
func (w *Watchdog) Close() {
	w.Pause()
	w.cancel(nil)
}

// Explain returns the error of the stream: a timeout if the Watchdog has canceled it, otherwise err.
func (w *Watchdog) Explain(err error) error {
	if errors.Is(context.Cause(w.ctx), errNoResponse) && Status(err) != nil {
		return errNoResponse
	}
	return err
}
