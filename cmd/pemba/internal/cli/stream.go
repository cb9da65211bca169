package cli

import (
	"cmp"
	"context"
	"errors"
	"io"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
)

// Stream reads the messages of a streaming method. If the stream breaks, it opens another one, which
// continues.
type Stream[C, Q, R any] struct {
	Client func(grpc.ClientConnInterface) C
	Method func(C, context.Context, *Q, ...grpc.CallOption) (grpc.ServerStreamingClient[R], error)

	NextRequest func() *Q      // returns the request of the next stream, nil = everything was received
	Handle      func(*R) error // processes each message; its error ends the flow

	IdleTimeout  time.Duration // longest silence between two messages, 0 = --timeout
	OnDisconnect func(error)   // called when a stream has broken; may be nil
}

// Run returns when a stream ends, or with an error after which another attempt is useless.
func (f *Stream[C, Q, R]) Run(ctx context.Context, r *Retry) error {
	for {
		question := f.NextRequest()
		if question == nil {
			return nil
		}
		came, err := f.Attempt(ctx, r, question)
		if came {
			r.Progressed()
		}
		if err == nil {
			return nil
		}
		if err := r.Next(ctx, err); err != nil {
			return err
		}
		if came && f.OnDisconnect != nil {
			f.OnDisconnect(err)
		}
	}
}

// Attempt reads one stream of one server, and reports whether a message came.
func (f *Stream[C, Q, R]) Attempt(ctx context.Context, r *Retry, question *Q) (came bool, err error) {
	s := r.servers
	conn, err := s.Conn()
	if err != nil {
		return false, err
	}
	w := NewWatchdog(ctx)
	defer w.Stop()
	w.Start(r.AttemptTimeout())
	var to peer.Peer
	defer func() { r.sent = r.sent || to.Addr != nil }()
	stream, err := f.Method(f.Client(conn), w.Ctx, question, grpc.Peer(&to))
	for err == nil {
		var reply *R
		if reply, err = stream.Recv(); err != nil {
			break
		}
		w.Pause()
		came = true
		if err := f.Handle(reply); err != nil {
			return came, err
		}
		w.Start(cmp.Or(f.IdleTimeout, s.Timeout))
	}
	if errors.Is(err, io.EOF) {
		return came, nil
	}
	return came, w.WrapError(s.WrapError(err))
}

// Watchdog cancels a context when a server does not respond for too long. One goroutine uses it.
type Watchdog struct {
	Ctx    context.Context
	cancel context.CancelCauseFunc
	timer  *time.Timer
}

var errNoResponse = errors.New("the server does not respond")

func NewWatchdog(ctx context.Context) *Watchdog {
	w := &Watchdog{}
	w.Ctx, w.cancel = context.WithCancelCause(ctx)
	w.timer = time.AfterFunc(time.Hour, func() { w.cancel(errNoResponse) })
	w.timer.Stop()
	return w
}

// Start starts to wait for a response, for at most most. end stops waiting.
func (w *Watchdog) Start(most time.Duration) { w.timer.Reset(most) }

func (w *Watchdog) Pause() { w.timer.Stop() }

func (w *Watchdog) Stop() {
	w.timer.Stop()
	w.cancel(nil)
}

// WrapError returns err, or that the server did not respond if this is the cause of err.
func (w *Watchdog) WrapError(err error) error {
	var remote *RemoteError
	if errors.Is(context.Cause(w.Ctx), errNoResponse) && errors.As(err, &remote) {
		remote.Status = status.New(codes.DeadlineExceeded, errNoResponse.Error())
	}
	return err
}

// WatchIdleTimeout is the maximum time between two messages of a watch. Without changes, a server sends
// tokens.
const WatchIdleTimeout = 30 * time.Second

// ResumeFrom adds the token with which the command can resume to err, unless there is none or it cannot
// be used.
func ResumeFrom(token string, err error) error {
	if code := CodeOf(err); token == "" || code != codes.OK && code != codes.Unauthenticated && !IsResumable(err) {
		return err
	}
	return &HintError{Err: err, Hint: "resume with --from " + token, OnSignal: true}
}
