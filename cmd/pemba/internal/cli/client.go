package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/pemba-authz/pemba/client"
	"github.com/pemba-authz/pemba/internal/failover"
)

// A Client is the Go client for the servers of a command, for commands that call a library instead of
// generated stubs. Its default tenant is that of --tenant.
type Client struct {
	*client.Client
	servers *Servers
}

// A ClientMode says how long a Client tries to reach a server.
type ClientMode uint8

const (
	// FailFast tries each server once, so that a wrong address is reported immediately.
	FailFast ClientMode = iota + 1

	// Retrying tries all servers until --timeout, so that long work survives the failure of a server.
	Retrying
)

// NewClient returns a Client with the addresses, credentials and timeout of s. The caller must close it.
func (env *Env) NewClient(s *Servers, mode ClientMode) (*Client, error) {
	c, err := client.Dial(client.Config{
		Addrs: s.Addrs, DialOptions: s.Options, Timeout: s.Timeout, Tenant: env.Tenant,
		InOrder: true, FailFast: mode == FailFast,
		// A negative delay turns hedging off, so that a request goes to one server at a time.
		HedgeAfter: -1,
	})
	if err != nil {
		return nil, err
	}
	return &Client{c, s}, nil
}

// WithClient returns the function of a command that calls run with a Client.
func (env *Env) WithClient(mode ClientMode, run func(ctx context.Context, c *Client, args []string) error) RunFunc {
	return func(ctx context.Context, s *Servers, args []string) error {
		c, err := env.NewClient(s, mode)
		if err != nil {
			return err
		}
		defer c.Close()
		return run(ctx, c, args)
	}
}

// WrapError converts a *client.Error in err to a *RemoteError, which FormatError explains in terms of
// the command's flags. It keeps the text that precedes the *client.Error, but not the types that wrap
// it. Other errors are returned as they are.
func (c *Client) WrapError(err error) error {
	var e *client.Error
	if !errors.As(err, &e) || e.Cause == nil {
		return err
	}
	remote := &RemoteError{Addr: cmp.Or(e.Addr, c.servers.Addr()), Status: failover.Status(e.Cause), usesTLS: c.servers.tls}
	if prefix, ok := strings.CutSuffix(err.Error(), e.Error()); ok && prefix != "" {
		return fmt.Errorf("%s%w", prefix, remote)
	}
	return remote
}

// WrapWriteError converts the error of a change by the rules of WrapError. If the outcome of the change
// is unknown, the error begins with unknownText, which is also printed after an interruption.
func (c *Client) WrapWriteError(err error, unknownText string) error {
	if !IsUnknownOutcome(err) {
		return c.WrapError(err)
	}
	return &unknownOutcomeError{unknownText, c.WrapError(err)}
}

// IsUnknownOutcome reports whether err is a *client.Error about a change that may have taken effect.
func IsUnknownOutcome(err error) bool {
	var e *client.Error
	return errors.As(err, &e) && e.Reason == client.ReasonUnknownOutcome
}
