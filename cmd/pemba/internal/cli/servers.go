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

// Servers sends requests to the servers in --addr. A request goes first to the current server, which
// is the one that answered last. If that server does not answer, the request fails over to the
// following ones. Servers is not safe for concurrent use.
type Servers struct {
	Addrs []string

	// Options are the options for dialing, including the credentials.
	Options []grpc.DialOption

	// Timeout is the value of --timeout.
	Timeout time.Duration

	// OutcomeUnknown is set if an attempt at the latest unary request got no answer but may have
	// taken effect.
	OutcomeUnknown bool

	pool *failover.Pool

	// current is the index of the current server in Addrs.
	current int

	// tls is set if the connections use TLS.
	tls bool

	// checkAddr returns an error if the key must not be sent to an address.
	checkAddr func(addr string) error

	// age records whether an answer came from stale data.
	age dataAge
}

// Dial validates the connection flags and returns the servers in --addr. It does not connect yet, so
// it succeeds even if no server is running. The caller must call Close.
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
	s.Options, err = env.dialOptions(s.Addrs, env.Timeout)
	if err != nil {
		return nil, err
	}
	if env.Dialer != nil {
		s.Options = append(s.Options, grpc.WithContextDialer(env.Dialer))
	}
	s.Options = append(s.Options, grpc.WithStatsHandler(&s.age))
	s.tls = env.TLS.isEnabled()
	s.checkAddr = func(addr string) error {
		if env.Key == "" && env.KeyFile == "" {
			return nil
		}
		return env.CheckTransport("key", []string{addr})
	}
	s.pool, err = failover.Open(failover.Config{Addrs: s.Addrs, DialOptions: s.Options})
	if err != nil {
		return nil, fmt.Errorf("--addr: %w", err)
	}
	return s, nil
}

// DialOnly returns Servers with the options of s that send all requests to addr, which need not be in
// --addr. It may be called concurrently. The caller must call Close.
func (s *Servers) DialOnly(addr string) (*Servers, error) {
	if _, port, err := net.SplitHostPort(addr); err != nil || port == "" {
		return nil, fmt.Errorf("the address %q is not HOST:PORT", addr)
	}
	if err := s.checkAddr(addr); err != nil {
		return nil, err
	}
	pool, err := failover.Open(failover.Config{Addrs: []string{addr}, DialOptions: s.Options})
	if err != nil {
		return nil, err
	}
	return &Servers{Addrs: []string{addr}, Options: s.Options, Timeout: s.Timeout, pool: pool, tls: s.tls, checkAddr: s.checkAddr}, nil
}

// Close closes the connections.
func (s *Servers) Close() { s.pool.Close() }

// Addr returns the address of the current server.
func (s *Servers) Addr() string { return s.Addrs[s.current] }

// Advance makes the next server the current one.
func (s *Servers) Advance() { s.current = (s.current + 1) % len(s.Addrs) }

// NewCall returns a call that starts at the current server, and fails after --timeout without
// progress, or after policy.Timeout if that is longer. Pass the results of running it to Finish.
func (s *Servers) NewCall(policy failover.Policy) *failover.Call {
	policy.Timeout = max(policy.Timeout, s.Timeout)
	policy.SplitTimeout = true
	call := s.pool.NewCall(s.current, policy)
	return &call
}

// Finish takes the results of a call. It makes the server that ended the call the current server, and
// converts the error with WrapError.
func (s *Servers) Finish(server *failover.Server, err error) error {
	if server != nil {
		s.current = server.Index
	}
	return s.WrapError(err)
}

// An attemptFunc makes one attempt at a unary call on the given connection.
type attemptFunc func(context.Context, grpc.ClientConnInterface) error

// Once tries each server at most once, until one of them answers.
func (s *Servers) Once(ctx context.Context, attempt attemptFunc) error {
	return s.invoke(ctx, failover.Policy{FailFast: true}, attempt)
}

// Retrying tries the servers in turn, again and again, until one answers or the timeout expires. Use
// it only for requests that are safe to repeat, such as writes with a request ID.
func (s *Servers) Retrying(ctx context.Context, attempt attemptFunc) error {
	return s.invoke(ctx, failover.Policy{}, attempt)
}

// RetryingRateLimited retries in the same way as Retrying. It also waits and retries if a server
// refuses the request because the caller is over its rate limit.
func (s *Servers) RetryingRateLimited(ctx context.Context, attempt attemptFunc) error {
	return s.invoke(ctx, failover.Policy{WaitForRateLimit: true}, attempt)
}

// invoke runs attempt on the servers as policy directs, and sets OutcomeUnknown.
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
			// The server has said that the outcome is unknown. A request that is sent with Once may have no
			// request ID, so another server could apply it a second time.
			call.Stop()
		}
		return server, err
	}))
}

// A peerRecorder is a connection that records whether a unary call was sent. If so, peer.Addr is set.
// It also names the tenant of each call for proxies.
type peerRecorder struct {
	*grpc.ClientConn
	peer peer.Peer
}

func (r *peerRecorder) Invoke(ctx context.Context, method string, args, reply any, opts ...grpc.CallOption) error {
	return r.ClientConn.Invoke(failover.WithTenantOf(ctx, args), method, args, reply, append(opts, grpc.Peer(&r.peer))...)
}

// WrapUnknownOutcome takes the error of a failed write. If an attempt may have taken effect, it puts
// message before the error, to tell the user so. It returns err unchanged if no attempt can have taken
// effect, or if err settles the outcome because a server has evaluated the write.
func (s *Servers) WrapUnknownOutcome(err error, message string) error {
	if !s.OutcomeUnknown || failover.IsConclusive(err) {
		return err
	}
	return &unknownOutcomeError{message, err}
}

// An unknownOutcomeError reports that a write has failed but may have taken effect.
type unknownOutcomeError struct {
	message string
	err     error
}

func (e *unknownOutcomeError) Error() string { return e.message + ": " + e.err.Error() }

func (e *unknownOutcomeError) Unwrap() error { return e.err }

// WrapError converts a gRPC error to a *RemoteError that names the current server. It returns other
// errors unchanged.
func (s *Servers) WrapError(err error) error {
	if st := failover.Status(err); st != nil {
		return &RemoteError{Addr: s.Addr(), Status: st, usesTLS: s.tls}
	}
	return err
}

// CodeOf returns the gRPC code of err. It returns codes.OK if err is nil or is not a gRPC error.
func CodeOf(err error) codes.Code { return failover.Status(err).Code() }

// IsUnreachable reports whether err means that a server did not answer, so that another one might.
func IsUnreachable(err error) bool {
	code := CodeOf(err)
	return code == codes.Unavailable || code == codes.DeadlineExceeded || failover.IsReset(err)
}
