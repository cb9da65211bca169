package guard

import (
	"context"
	"strings"

	"google.golang.org/grpc/metadata"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/internal/work"
	"github.com/pemba-authz/pemba/proto/apierr"
)

// An Authenticator identifies the sender of a request. It receives either a bearer token, such as an API key,
// or the name in the client's certificate. The unused argument is empty. If the request has no credentials,
// both arguments are empty. Errors must be of type *authz.Error, such as ErrNoKey.
//
// An Authenticator must be safe for concurrent use, and its running time must not reveal which part of a key
// is correct. Repeated calls for the same caller must return equal Privileges until that caller's privileges
// change.
type Authenticator func(ctx context.Context, token, certificate string) (authz.Caller, error)

// Keys returns an Authenticator that requires an API key and grants every privilege to callers that have a
// valid one. The find function returns the name of a key's holder, or false if the key is unknown.
func Keys(find func(key string) (name string, ok bool)) Authenticator {
	return func(_ context.Context, key, _ string) (authz.Caller, error) {
		if key == "" {
			return authz.Caller{}, ErrNoKey
		}
		name, ok := find(key)
		if !ok {
			return authz.Caller{}, ErrWrongKey
		}
		return authz.Caller{Name: name, Credential: CredentialKey}, nil
	}
}

// authorize authenticates the caller. It returns an error if the caller lacks a scope or exceeds its
// rate limit.
func (c *call) authorize() (err error) {
	s := c.server
	m := c.method
	if m.Auth != AuthKey || s.Authenticator == nil {
		c.caller = c.conn.certificate
		return nil
	}
	c.caller, err = c.authenticate()
	if err != nil {
		s.unauthenticated.add(c.source().address, m.Name, DomainError(err))
		return err
	}
	c.isAuthenticated = true
	if m.isBridge { // the gRPC method behind this route checks scopes and the rate limit
		return c.caller.Privileges.WithinLimits()
	}
	if err := c.caller.Privileges.Require(m.Scopes, m.Name); err != nil {
		return err
	}
	return c.caller.Privileges.Admit()
}

// reauthorize authenticates the caller of an open stream again. It returns an error if the caller's
// credentials have been revoked or its privileges have changed.
func (c *call) reauthorize() error {
	client, err := c.authenticate()
	if err != nil && c.caller.Credential == CredentialIAMToken && DomainError(err).Reason == apierr.KeyExpired {
		// An expired IAM token is routine. Tell the client to reopen the stream with a new token.
		return errTokenEnded
	}
	if err != nil || client.Privileges.Equal(c.caller.Privileges) {
		return err
	}
	if err := client.Privileges.Require(c.method.Scopes, c.method.Name); err != nil {
		return err
	}
	return errPrivilegesChanged
}

// findShare decides who pays for the call. It returns the resource pool to use and the owner to charge.
func (c *call) findShare() (*pool, work.Owner) {
	s := c.server
	m := c.method
	switch {
	case m.Auth == AuthKey:
		return s.pools.clients, c.ownerOf(&c.caller)
	case m.Auth == AuthByAdapter && m.subject != nil:
		subject, organization := m.subject(c)
		switch {
		case subject == "":
			// The caller is anonymous.
		case organization == "":
			return s.pools.clients, work.Owner{Kind: kindSubject, Name: subject}
		default:
			return s.pools.clients, work.Owner{Kind: work.KindOrganization, Name: organization, Caller: subject}
		}
	case m.Auth == AuthLogin:
		return s.pools.logins, c.addressOwner()
	case m.Auth == AuthProbe && !m.IsStream:
		return s.pools.health, healthOwner
	case m.Auth == AuthProbe:
		// Charge a health stream to its caller if possible, rather than to its address. Many clients may be
		// behind one proxy, and together they would exhaust the limit for a single address.
		if s.Authenticator == nil {
			return s.pools.clients, c.ownerOf(&c.caller)
		}
		if client, err := c.authenticate(); err == nil {
			return s.pools.clients, c.ownerOf(&client)
		}
		return s.pools.probes, c.addressOwner()
	}
	return s.pools.anonymous, c.addressOwner()
}

var (
	// ErrNoKey is the error that an Authenticator returns for a request without credentials.
	ErrNoKey = &authz.Error{
		Reason:  apierr.MissingKey,
		Message: "this server requires a key",
		Fix:     `send "authorization: Bearer KEY"; the pemba command reads the key from --key-file, --key or PEMBA_KEY`,
	}
	// ErrWrongKey is the error that an Authenticator returns for an unknown key.
	ErrWrongKey = &authz.Error{
		Reason:  apierr.InvalidKey,
		Message: "the key is not valid on this server",
		Fix:     `use a key from the server's keys file; "pemba key create" creates one`,
	}

	errPrivilegesChanged = &authz.Error{
		Reason:  apierr.PrivilegesChanged,
		Message: "what the caller may do has changed",
		Fix:     "open the stream again",
	}
	errTokenEnded = &authz.Error{
		Reason:  apierr.PrivilegesChanged,
		Message: "the IAM token of the stream has expired",
		Fix:     "open the stream again with a new token",
	}
)

// authenticate passes the request's bearer token to the Authenticator. If the request has no
// authorization header, it passes the name in the client's certificate instead.
func (c *call) authenticate() (authz.Caller, error) {
	values := metadata.ValueFromIncomingContext(c, "authorization")
	if len(values) == 0 {
		client, err := c.server.Authenticator(c, "", c.conn.certificate.Name)
		client.Expires = c.conn.certificate.Expires
		return client, err
	}
	const scheme = "Bearer "
	switch text := values[0]; {
	case len(values) > 1 || len(text) < len(scheme) || !strings.EqualFold(text[:len(scheme)], scheme):
		return authz.Caller{}, ErrNoKey
	case len(text) == len(scheme):
		// Reject an empty token here, because the Authenticator would treat it as a missing token.
		return authz.Caller{}, ErrWrongKey
	default:
		return c.server.Authenticator(c, text[len(scheme):], "")
	}
}
