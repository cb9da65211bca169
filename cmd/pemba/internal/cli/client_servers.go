package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/client/failover"
)

// Servers is the CLI's client for the servers in --addr. Its default tenant is the value of --tenant.
//
// A request goes first to the server that responded last, and then at most once to each of the others, so
// that a wrong address is reported immediately. Use Retrying to keep trying until the timeout.
//
// Servers also implements grpc.ClientConnInterface, for use with generated stubs. Unary calls through a stub
// return a *RemoteError. Errors from the methods of the embedded Client must be passed to WrapError.
type Servers struct {
	*client.Client

	// Addrs, Options and Timeout record the configuration of the Client. Options includes the credentials.
	Addrs   []string
	Options []grpc.DialOption
	Timeout time.Duration

	// env holds the flags that were used to create this client.
	env *Env

	// age records whether any response was based on stale data.
	age *dataAge
}

// Dial validates the connection flags and returns a client for the servers in --addr. It does not connect
// yet, so it succeeds even if no server is running. The caller must call Close.
func (env *Env) Dial(options ...grpc.DialOption) (*Servers, error) {
	if env.Timeout <= 0 {
		return nil, fmt.Errorf("--timeout %s: it must be greater than 0, for example 10s", env.Timeout)
	}
	s := &Servers{Timeout: env.Timeout, env: env, age: &dataAge{}}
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
	s.Options = append(s.Options, options...)
	if env.Dialer != nil {
		s.Options = append(s.Options, grpc.WithContextDialer(env.Dialer))
	}
	s.Options = append(s.Options, grpc.WithStatsHandler(s.age))
	if err := s.dial(); err != nil {
		return nil, fmt.Errorf("--addr: %w", err)
	}
	return s, nil
}

func (s *Servers) dial() (err error) {
	s.Client, err = client.Dial(client.Config{
		Addrs:       s.Addrs,
		DialOptions: s.Options,
		Timeout:     s.Timeout,
		Tenant:      s.env.Tenant,
		InOrder:     true,
		FailFast:    true,
		HedgeDelay:  s.Timeout / 2,
	})
	return err
}

// DialOnly returns a new client that has the same options as s but sends all requests to one address. The
// address need not be listed in --addr. DialOnly may be called concurrently. The caller must close the
// result.
func (s *Servers) DialOnly(addr string) (*Servers, error) {
	if _, port, err := net.SplitHostPort(addr); err != nil || port == "" {
		return nil, fmt.Errorf("the address %q is not HOST:PORT", addr)
	}
	if s.env.Key != "" || s.env.KeyFile != "" {
		if err := s.env.CheckTransport("key", []string{addr}); err != nil {
			return nil, err
		}
	}
	only := *s
	only.Addrs = []string{addr}
	if err := only.dial(); err != nil {
		return nil, err
	}
	return &only, nil
}

// HTTPClient returns the URL of the first server, and a client for it with at most maxConns connections. The client
// has the credentials of s, and does not follow redirects.
func (s *Servers) HTTPClient(maxConns int) (url string, _ *http.Client, err error) {
	url = "http://" + s.Addrs[0]
	if s.env.TLS.isEnabled() {
		url = "https://" + s.Addrs[0]
	}
	httpClient, err := s.env.httpClient(&http.Transport{}, s.Timeout, maxConns)
	return url, httpClient, err
}

// Retrying returns a client that shares the connections of s, but keeps retrying until a server responds or
// the timeout expires. It never retries a write that may have taken effect, unless the write has a request
// ID.
func (s *Servers) Retrying() *Servers {
	retrying := *s
	retrying.Client = client.InternalOf(s.Client).WithFailFast(false)
	return &retrying
}

// WithTimeout returns a client that shares the connections of s, but has a different timeout.
func (s *Servers) WithTimeout(timeout time.Duration) *Servers {
	other := *s
	other.Client = s.Client.WithTimeout(timeout)
	other.Timeout = timeout
	return &other
}

// Invoke implements grpc.ClientConnInterface.
func (s *Servers) Invoke(ctx context.Context, method string, request, reply any, options ...grpc.CallOption) error {
	return s.WrapError(s.RetryingConn().Invoke(ctx, method, request, reply, options...))
}

// NewStream implements grpc.ClientConnInterface. The stream does not fail over to another server, so commands
// should use Receive instead.
func (s *Servers) NewStream(ctx context.Context, desc *grpc.StreamDesc, method string, options ...grpc.CallOption) (grpc.ClientStream, error) {
	return s.Conn().NewStream(ctx, desc, method, options...)
}

// WrapError converts a *client.Error to a *RemoteError, which FormatError can explain in terms of the
// command's flags. If err wraps a *client.Error, the wrappers' message prefix is kept but their types are
// lost. Other errors are returned unchanged.
func (s *Servers) WrapError(err error) error {
	var e *client.Error
	if !errors.As(err, &e) || e.Cause == nil {
		return err
	}
	remote := &RemoteError{
		Addr:           cmp.Or(e.Addr, client.InternalOf(s.Client).PreferredAddr()),
		Status:         failover.Status(e.Cause),
		MayHaveApplied: e.MayHaveApplied,
		usesTLS:        s.env.TLS.isEnabled(),
	}
	if prefix, ok := strings.CutSuffix(err.Error(), e.Error()); ok && prefix != "" {
		return fmt.Errorf("%s%w", prefix, remote)
	}
	return remote
}

// WrapWriteError is like WrapError, for the error of a write. If the write may have taken effect, the message
// begins with unknownText. That text is printed even if a signal interrupts the command.
func (s *Servers) WrapWriteError(err error, unknownText string) error {
	if !IsUnknownOutcome(err) {
		return s.WrapError(err)
	}
	return &unknownOutcomeError{unknownText, s.WrapError(err)}
}

// IsUnknownOutcome reports whether err is from a failed write that may still have taken effect. It returns
// false if a retry settled the outcome.
func IsUnknownOutcome(err error) bool {
	if remote, ok := errors.AsType[*RemoteError](err); ok {
		return remote.MayHaveApplied && !failover.IsConclusive(remote)
	}
	e, ok := errors.AsType[*client.Error](err)
	return ok && e.Reason == client.ReasonUnknownOutcome
}

// An unknownOutcomeError reports that a write has failed but may have taken effect.
type unknownOutcomeError struct {
	message string
	err     error
}

func (e *unknownOutcomeError) Error() string { return e.message + ": " + e.err.Error() }

func (e *unknownOutcomeError) Unwrap() error { return e.err }

// CodeOf returns the gRPC code of err. It returns codes.OK if err is nil or is not a gRPC error.
func CodeOf(err error) codes.Code { return failover.Status(err).Code() }

// IsUnreachable reports whether err means that the server did not respond, so that trying another server may
// help.
func IsUnreachable(err error) bool {
	code := CodeOf(err)
	return code == codes.Unavailable || code == codes.DeadlineExceeded || failover.IsReset(err)
}
