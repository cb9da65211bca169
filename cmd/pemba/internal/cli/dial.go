package cli

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/peer"

	"github.com/pemba-authz/pemba/proto/codec"
)

// maxResponseBytes bounds one message from a server.
const maxResponseBytes = 16 << 20

// Servers are the servers in --addr. Requests go to the current one, and to the next ones if it does not
// answer. One goroutine uses it.
type Servers struct {
	Addrs          []string
	conns          []*grpc.ClientConn // of addrs, nil = not dialled yet
	Options        []grpc.DialOption
	tls            bool // they secure connections
	Current        int
	Timeout        time.Duration
	OutcomeUnknown bool // an attempt at the last request may have succeeded without an answer
	age            dataAge
}

// Dial takes the addresses of --addr; connections are made when they are needed.
func (env *Env) Dial() (*Servers, error) {
	if env.Timeout <= 0 {
		return nil, fmt.Errorf("--timeout %s: it must be greater than 0, for example 10s", env.Timeout)
	}
	s := &Servers{Timeout: env.Timeout}
	for addr := range strings.SplitSeq(env.Addrs, ",") {
		addr = strings.TrimSpace(addr)
		if _, port, err := net.SplitHostPort(addr); err != nil || port == "" {
			return nil, fmt.Errorf("--addr %q: expected HOST:PORT, for example 127.0.0.1:50051", addr)
		}
		s.Addrs = append(s.Addrs, addr)
	}
	var err error
	if s.Options, err = env.dialOptions(s.Addrs); err != nil {
		return nil, err
	}
	if env.Dialer != nil {
		s.Options = append(s.Options, grpc.WithContextDialer(env.Dialer))
	}
	s.Options = append(s.Options, grpc.WithStatsHandler(&s.age))
	s.tls = env.TLS.isEnabled()
	s.conns = make([]*grpc.ClientConn, len(s.Addrs))
	return s, nil
}

// keepaliveParams find a connection that a load balancer has dropped without closing it
// within 15 s, as package client does. Servers refuse pings more often than every 10 s.
var keepaliveParams = keepalive.ClientParameters{Time: 11 * time.Second, Timeout: 4 * time.Second}

// Dial connects to one address. options contain the credentials.
func Dial(addr string, options ...grpc.DialOption) (*grpc.ClientConn, error) {
	pause := backoff.DefaultConfig
	pause.MaxDelay = time.Second // a server that restarts is found soon
	return grpc.NewClient("passthrough:///"+addr, append(slices.Clone(options),
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: pause, MinConnectTimeout: 20 * time.Second}),
		grpc.WithKeepaliveParams(keepaliveParams),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(maxResponseBytes), grpc.ForceCodecV2(codec.Codec{})))...)
}

func (s *Servers) Conn() (*grpc.ClientConn, error) {
	if s.conns[s.Current] == nil {
		conn, err := Dial(s.Addrs[s.Current], s.Options...)
		if err != nil {
			return nil, err
		}
		s.conns[s.Current] = conn
	}
	return s.conns[s.Current], nil
}

func (s *Servers) Close() {
	for _, conn := range s.conns {
		if conn != nil {
			conn.Close()
		}
	}
}

// attemptFunc makes one attempt at a call.
type attemptFunc func(context.Context, grpc.ClientConnInterface) error

// Once sends a request to one server after the other, to each once, until one answers.
func (s *Servers) Once(ctx context.Context, r attemptFunc) error {
	s.OutcomeUnknown = false
	return s.round(ctx, time.Now().Add(s.Timeout), r)
}

// Retrying is call for requests that are safe to repeat, such as writes with a request ID. It tries all
// servers again until the timeout.
func (s *Servers) Retrying(ctx context.Context, r attemptFunc) error {
	end := time.Now().Add(s.Timeout)
	s.OutcomeUnknown = false
	var said error
	for pause := FirstPause; ; pause = min(2*pause, longestPause) {
		err := s.round(ctx, end, r)
		if !IsUnreachable(err) && !isUnknownOutcome(err) || ctx.Err() != nil {
			return err
		}
		said = bestError(said, err)
		if time.Until(end) < 2*pause { // an attempt needs time, too
			return said
		}
		if err := Sleep(ctx, pause); err != nil {
			return err
		}
	}
}

// RetryingRateLimited is like persist, and also waits while the caller is over its rate limit.
func (s *Servers) RetryingRateLimited(ctx context.Context, r attemptFunc) error {
	end, doubt := time.Now().Add(s.Timeout), false
	for pause := FirstPause; ; pause = min(2*pause, longestPause) {
		err := s.Retrying(ctx, r)
		doubt = doubt || s.OutcomeUnknown
		if s.OutcomeUnknown = doubt; !isRateLimited(err) || time.Until(end) < pause {
			return err
		}
		if err := Sleep(ctx, pause); err != nil {
			return err
		}
	}
}

// isRateLimited reports whether a server refused a request because of a rate limit of the caller.
func isRateLimited(err error) bool {
	reason := RemoteReason(err)
	return reason == "RATE_LIMIT" || reason == "READS_RATE_LIMIT"
}

// round sends a request to each server once, until one answers. The remaining servers share the
// remaining time equally, so that a server that hangs does not use all of it.
func (s *Servers) round(ctx context.Context, end time.Time, r attemptFunc) error {
	var said error
	for left := len(s.Addrs); left > 0; left-- {
		share := time.Until(end) / time.Duration(left)
		attempt, cancel := context.WithTimeout(ctx, share)
		err := s.attempt(attempt, r)
		cancel()
		if !IsUnreachable(err) {
			return err
		}
		said = bestError(said, err)
		s.Advance()
	}
	return said
}

// bestError returns the error to report after several failed attempts: the most informative one, and
// of equal ones the last. before is that of the earlier attempts, nil = there were none.
func bestError(before, err error) error {
	if before == nil || errorRank(err) >= errorRank(before) {
		return err
	}
	return before
}

// errorRank ranks errors by how informative they are: first a server's refusal with a reason, then a
// timeout, then a server that cannot be reached.
func errorRank(err error) int {
	switch {
	case RemoteReason(err) != "":
		return 2
	case CodeOf(err) == codes.DeadlineExceeded:
		return 1
	}
	return 0
}

// Advance makes the next server the current one.
func (s *Servers) Advance() { s.Current = (s.Current + 1) % len(s.Addrs) }

// attempt makes one attempt; a failed one is a *RemoteError.
func (s *Servers) attempt(ctx context.Context, r attemptFunc) error {
	conn, err := s.Conn()
	if err != nil {
		return err
	}
	t := &peerRecorder{ClientConn: conn}
	err = s.WrapError(r(ctx, t))
	if t.peer.Addr != nil && mayHaveSucceeded(err) {
		s.OutcomeUnknown = true
	}
	return err
}

// peerRecorder shows whether a unary call was sent on a connection: then peer.Addr is set.
type peerRecorder struct {
	*grpc.ClientConn
	peer peer.Peer
}

func (t *peerRecorder) Invoke(ctx context.Context, method string, args, reply any, opts ...grpc.CallOption) error {
	return t.ClientConn.Invoke(ctx, method, args, reply, append(opts, grpc.Peer(&t.peer))...)
}

// WrapUnknownOutcome returns the error of a write that failed with err. If an attempt may have succeeded, the error
// begins with what, unless err says what the server found when it tried to write.
func (s *Servers) WrapUnknownOutcome(err error, what string) error {
	if !s.OutcomeUnknown || CodeOf(err) == codes.AlreadyExists || RemoteReason(err) == "PRECONDITION_FAILED" {
		return err
	}
	return &unknownOutcomeError{what, err}
}

// unknownOutcomeError is an error after which the outcome of a write is unknown.
type unknownOutcomeError struct {
	message string
	err     error
}

func (e *unknownOutcomeError) Error() string { return e.message + ": " + e.err.Error() }

func (e *unknownOutcomeError) Unwrap() error { return e.err }

// WrapError converts a gRPC error to a *RemoteError of the current server.
func (s *Servers) WrapError(err error) error {
	if st, ok := StatusOf(err); ok {
		return &RemoteError{Addr: s.Addrs[s.Current], Status: st, usesTLS: s.tls}
	}
	return err
}

func CodeOf(err error) codes.Code {
	var remote *RemoteError
	if !errors.As(err, &remote) {
		return codes.OK
	}
	return remote.Status.Code()
}

// IsUnreachable reports whether another server may answer although this one did not.
func IsUnreachable(err error) bool {
	code := CodeOf(err)
	return code == codes.Unavailable || code == codes.DeadlineExceeded
}

// isUnknownOutcome reports whether a server says that a write may or may not happen.
func isUnknownOutcome(err error) bool {
	return RemoteReason(err) == "UNKNOWN_OUTCOME"
}

// RemoteReason is the reason that a server gives for err, "" = none.
func RemoteReason(err error) string {
	var remote *RemoteError
	if !errors.As(err, &remote) {
		return ""
	}
	return reasonOf(remote.Status)
}

// mayHaveSucceeded reports whether a request that was sent may have succeeded. A server that returns
// UNAVAILABLE with a reason has not begun it.
func mayHaveSucceeded(err error) bool {
	var remote *RemoteError
	if !errors.As(err, &remote) {
		return false
	}
	switch remote.Status.Code() {
	case codes.DeadlineExceeded, codes.Canceled:
		return true
	case codes.Unavailable:
		return reasonOf(remote.Status) == ""
	}
	return isUnknownOutcome(err)
}
