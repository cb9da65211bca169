package failover

import (
	"context"
	"errors"
	"io"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

var (
	// ErrStop can be returned by Stream.Open or Stream.Handle to end the stream without an error.
	ErrStop = errors.New("stop the stream")

	// ErrComplete can be returned by Stream.Handle after the last message. It ends the stream without an
	// error, and waits for the server to close it, so that the server does not see a cancellation.
	ErrComplete = errors.New("the stream is complete")

	// ErrStreamEnded reports that the server has closed a stream whose Policy is Endless. It is temporary, so
	// the stream is reopened.
	ErrStreamEnded = status.Error(codes.Unavailable, "the stream has ended")

	errNoResponse = status.Error(codes.DeadlineExceeded, "timeout waiting for the server")

	// errKeyExpired replaces an Unauthenticated error if the next attempt will get a fresh key. It counts as
	// temporary, and does not mark the server as down.
	errKeyExpired = status.Error(codes.Aborted, "the key of the stream has expired")
)

// A Stream is a server stream that resumes after errors, on another server if necessary.
type Stream[R any] struct {
	// Open starts the stream, or resumes it after the messages that Handle has received.
	Open func(context.Context, *grpc.ClientConn) (grpc.ServerStreamingClient[R], error)

	// Handle is called for each message, and may block. If it returns an error, the attempt ends.
	Handle func(*R) error

	// IdleTimeout is the maximum time between two messages, after which another server is tried.
	IdleTimeout time.Duration

	// IsReadOnly allows Run to hedge the stream until the first message arrives. Hedging calls Open from
	// another goroutine while the first stream is still open. Calls to Open and Handle never overlap.
	IsReadOnly bool

	// CannotResume stops Run from retrying once a message has arrived. Restarting such a stream from the
	// beginning could loop forever, because each message resets the timeout.
	CannotResume bool

	// IsChange marks a request that changes data and has no request ID. Run does not retry it after an attempt that may have
	// taken effect, and sets MayHaveApplied instead.
	IsChange       bool
	MayHaveApplied bool

	// OnError, if not nil, is called after each failed attempt. Its last argument reports whether the attempt
	// delivered any message.
	OnError func(s *Server, err error, received bool)
}

// Run receives messages until the stream is complete or c gives up. Each message counts as progress. Run
// returns the server that produced the result. If the stream failed, it also returns the most informative
// error.
func (st *Stream[R]) Run(ctx context.Context, c *Call) (*Server, error) {
	return c.Run(ctx, func(s *Server) (*Server, error) {
		if c.policy.Endless {
			c.restartTimeout()
		}
		s, received, err := st.attempt(ctx, c, s)
		c.pool.RecordRead(ctx, s, received)
		if err != nil && (st.MayHaveApplied || (st.CannotResume && received)) {
			c.StopAfterFailure(ctx, s, err)
			return s, err
		}

		if received {
			err = c.AfterProgress(err)
		}
		if err != nil && st.OnError != nil {
			st.OnError(s, err, received)
		}
		if received {
			c.Progressed(s)
			c.stayWith(s)
		}

		switch {
		case err != errNoResponse: //nolint:errorlint // a wrapped timeout belongs to another call
		case !received && (s.IsEdge() || st.IsReadOnly):
			// There is no need to extend the timeout. A hedged stream has already tried the other servers,
			// and an attempt on an edge uses only part of the time.
		case c.Extend(err) || c.policy.SplitTimeout:
			// The timeout was extended or is shared between attempts, so keep the current deadline.
		case received && !c.deadline.IsZero():
			// Progressed has just restarted the timeout, but the stream has already been idle for
			// IdleTimeout. Deduct that time.
			c.deadline = c.deadline.Add(-st.IdleTimeout)
		}
		return s, err
	})
}

// AfterProgress returns the error to report for an attempt that made progress and then failed with err.
//
// An Unauthenticated error at that point means that the key has stopped being valid. If Policy.RenewsKey is
// set, AfterProgress makes that error temporary, so that the call retries with a fresh key.
func (c *Call) AfterProgress(err error) error {
	if c.policy.RenewsKey && Status(err).Code() == codes.Unauthenticated {
		return errKeyExpired
	}
	return err
}

// An openStream is a stream and its latest message, which is nil if the stream has ended.
type openStream[R any] struct {
	stream  grpc.ServerStreamingClient[R]
	message *R
}

// receive waits for the next message. The regular end of the stream is not an error.
func (o *openStream[R]) receive() (err error) {
	if o.message, err = o.stream.Recv(); err == io.EOF { //nolint:errorlint // only a bare io.EOF is the regular end
		o.message = nil
		return nil
	}
	return err
}

// open starts the watchdog w, opens the stream and waits for its first message. It returns the stream and the
// server that sent the message.
func (st *Stream[R]) open(w *Watchdog, c *Call, s *Server) (openStream[R], *Server, error) {
	ctx := w.Context()
	timeout := st.IdleTimeout
	if c.policy.SplitTimeout || s.IsEdge() {
		timeout = c.AttemptTimeout(ctx, s)
	}
	w.Start(timeout)
	var opening sync.Mutex
	send := func(ctx context.Context, s *Server) (o openStream[R], err error) {
		opening.Lock()
		o.stream, err = st.Open(ctx, s.Conn)
		opening.Unlock()
		if err == nil {
			err = o.receive()
		}
		return o, err
	}
	s = c.Connect(ctx, s)
	if st.IsReadOnly {
		return Hedge(ctx, c, s, min(timeout, c.remaining(ctx)), send)
	}
	o, err := send(ctx, s)
	return o, s, err
}

// attempt opens the stream, preferably on s, and handles its messages. It returns the server that it used, and whether any message arrived.
func (st *Stream[R]) attempt(ctx context.Context, c *Call, s *Server) (_ *Server, received bool, _ error) {
	w := NewWatchdog(ctx)
	defer w.Close()
	o, s, err := st.open(w, c, s)
	for err == nil && o.message != nil {
		w.Pause()
		received = true
		err = st.Handle(o.message)
		w.Start(st.IdleTimeout)
		if err == nil {
			err = o.receive()
		}
	}
	// Open returns a stream only if it has sent the request on a connection.
	st.MayHaveApplied = st.IsChange && (received || (o.stream != nil && MayHaveApplied(err)))
	//nolint:errorlint // the callback returns these errors unwrapped
	switch {
	case err == nil && c.policy.Endless:
		return s, received, ErrStreamEnded
	case err == ErrComplete:
		// Read the end of the stream, so that the server does not see a cancellation.
		_ = o.receive()
		return s, received, nil
	case err == ErrStop:
		return s, received, nil
	}
	return s, received, w.Explain(err)
}

// A Watchdog cancels a stream whose server does not respond in time. It is not safe for concurrent use.
type Watchdog struct {
	ctx    context.Context
	cancel context.CancelCauseFunc
	timer  *time.Timer
}

// NewWatchdog returns a paused Watchdog. Close it after use.
func NewWatchdog(ctx context.Context) *Watchdog {
	w := &Watchdog{}
	w.ctx, w.cancel = context.WithCancelCause(ctx)
	// The duration does not matter, because the timer is stopped at once.
	w.timer = time.AfterFunc(time.Hour, func() { w.cancel(errNoResponse) })
	w.Pause()
	return w
}

// Context returns the context for the stream.
func (w *Watchdog) Context() context.Context { return w.ctx }

// Start arms the Watchdog to cancel the stream after timeout. Another Start or a Pause disarms that timer.
func (w *Watchdog) Start(timeout time.Duration) { w.timer.Reset(timeout) }

// Pause stops the timer until the next call to Start.
func (w *Watchdog) Pause() { w.timer.Stop() }

// Close cancels the stream.
func (w *Watchdog) Close() {
	w.Pause()
	w.cancel(nil)
}

// Explain converts err to a timeout error if the Watchdog caused it by canceling the stream. Other errors are
// returned unchanged.
func (w *Watchdog) Explain(err error) error {
	if errors.Is(context.Cause(w.ctx), errNoResponse) && Status(err) != nil {
		return errNoResponse
	}
	return err
}
