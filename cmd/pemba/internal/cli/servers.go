package cli

import (
	"context"
	"fmt"
	"net"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/peer"

	"github.com/pemba-authz/pemba/internal/apierr"
	"github.com/pemba-authz/pemba/internal/failover"
)

// Servers are the servers in --addr. Requests go to the one that answered last, and to the next ones if
// it does not answer. One goroutine uses it.
type Servers struct {
	Addrs          []string
	Options        []grpc.DialOption // with the credentials
	Timeout        time.Duration
	OutcomeUnknown bool // an attempt at the last request may have succeeded without an answer

	pool    *failover.Pool
	current int  // index in Addrs
	tls     bool // Options secure connections
	age     dataAge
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
	if s.pool, err = failover.Open(failover.Config{Addrs: s.Addrs, DialOptions: s.Options}); err != nil {
		return nil, fmt.Errorf("--addr: %w", err)
	}
	return s, nil
}

// Close closes the connections.
func (s *Servers) Close() { s.pool.Close() }

// Addr returns the address of the current server.
func (s *Servers) Addr() string { return s.Addrs[s.current] }

// Advance makes the next server the current one.
func (s *Servers) Advance() { s.current = (s.current + 1) % len(s.Addrs) }

// NewCall returns a call that ends after --timeout without progress. Pass its results to Finish.
func (s *Servers) NewCall(policy failover.Policy) *failover.Call {
	policy.Timeout, policy.SplitTimeout = s.Timeout, true
	call := s.pool.NewCall(s.current, policy)
	return &call
}

// Finish makes the server that has ended a call the current one, and returns the error as WrapError
// does.
func (s *Servers) Finish(by *failover.Server, err error) error {
	if by != nil {
		s.current = by.Index
	}
	return s.WrapError(err)
}

// attemptFunc makes one attempt at a unary call.
type attemptFunc func(context.Context, grpc.ClientConnInterface) error

// Once sends a request to one server after the other, to each once, until one answers.
func (s *Servers) Once(ctx context.Context, attempt attemptFunc) error {
	return s.invoke(ctx, failover.Policy{FailFast: true}, attempt)
}

// Retrying is Once for requests that are safe to repeat, such as writes with a request ID. It tries all
// servers again until the timeout.
func (s *Servers) Retrying(ctx context.Context, attempt attemptFunc) error {
	return s.invoke(ctx, failover.Policy{}, attempt)
}

// RetryingRateLimited is like Retrying, and also waits while the caller is over its rate limit.
func (s *Servers) RetryingRateLimited(ctx context.Context, attempt attemptFunc) error {
	return s.invoke(ctx, failover.Policy{WaitForRateLimit: true}, attempt)
}

func (s *Servers) invoke(ctx context.Context, policy failover.Policy, attempt attemptFunc) error {
	s.OutcomeUnknown = false
	call := s.NewCall(policy)
	return s.Finish(call.Run(ctx, func(server *failover.Server) (*failover.Server, error) {
		ctx, cancel := context.WithTimeout(ctx, call.AttemptTimeout(ctx, server))
		defer cancel()
		conn := &peerRecorder{ClientConn: server.Conn}
		err := attempt(ctx, conn)
		if conn.peer.Addr != nil && failover.MayHaveApplied(err) {
			s.OutcomeUnknown = true
		}
		if policy.FailFast && failover.Reason(err) == apierr.UnknownOutcome {
			call.Stop() // the server has answered, and the request has no ID
		}
		return server, err
	}))
}

// peerRecorder shows whether a unary call was sent on a connection: then peer.Addr is set.
type peerRecorder struct {
	*grpc.ClientConn
	peer peer.Peer
}

func (t *peerRecorder) Invoke(ctx context.Context, method string, args, reply any, opts ...grpc.CallOption) error {
	return t.ClientConn.Invoke(ctx, method, args, reply, append(opts, grpc.Peer(&t.peer))...)
}

// WrapUnknownOutcome returns the error of a write that failed with err. If an attempt may have succeeded,
// the error begins with message, unless err says what the server found when it tried to write.
func (s *Servers) WrapUnknownOutcome(err error, message string) error {
	if !s.OutcomeUnknown || failover.IsConclusive(err) {
		return err
	}
	return &unknownOutcomeError{message, err}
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
	if st := failover.Status(err); st != nil {
		return &RemoteError{Addr: s.Addr(), Status: st, usesTLS: s.tls}
	}
	return err
}

// CodeOf returns the code of a server's error, OK = err is another error.
func CodeOf(err error) codes.Code { return failover.Status(err).Code() }

// IsUnreachable reports whether another server may answer although this one did not.
func IsUnreachable(err error) bool {
	code := CodeOf(err)
	return code == codes.Unavailable || code == codes.DeadlineExceeded || failover.IsReset(err)
}
