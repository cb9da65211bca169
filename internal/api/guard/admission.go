package guard

import (
	"context"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"

	"github.com/pemba-authz/pemba/internal/audit"
	"github.com/pemba-authz/pemba/internal/authz"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// Clients authenticates the sender of a request by a bearer token, which is a key or an ID token, or
// without one by the name of its certificate; "" = none. Errors are *authz.Error, such as ErrNoKey.
// The time that it takes must not reveal which part of a key is right. It must be safe for concurrent
// use, and return the same Rights for a client until they change.
type Clients func(ctx context.Context, token, certificate string) (Client, error)

// Keys returns Clients that need a key and may do everything. find returns the name that a key
// belongs to, and false for an unknown key.
func Keys(find func(key string) (name string, ok bool)) Clients {
	return func(_ context.Context, key, _ string) (Client, error) {
		if key == "" {
			return Client{}, ErrNoKey
		}
		name, ok := find(key)
		if !ok {
			return Client{}, ErrWrongKey
		}
		return Client{Name: name, Shown: ShownKey}, nil
	}
}

// admitted authenticates and authorizes the caller of a method. It returns the context for the
// handler, and the client.
type admitted func(ctx context.Context) (context.Context, Client, error)

// needsNoKey reports whether everybody may call a method: nodes that look for their cluster have no key.
func needsNoKey(s Service, method string) bool {
	return "/"+s.Desc.ServiceName+"/"+method == pembav1.ClusterService_Discover_FullMethodName
}

// admission returns how callers of a method are admitted. Callers that only ask questions are
// not named in ctx: nothing needs the name, and it would cost an allocation.
func (g guard) admission(s Service, method string) admitted {
	if needsNoKey(s, method) {
		g.clients = nil
	}
	return g.admissionTo(s.Desc.ServiceName+"/"+method, s.Question)
}

func (g guard) admissionTo(name string, isQuestion bool) admitted {
	if g.clients == nil {
		return func(ctx context.Context) (context.Context, Client, error) {
			if !isQuestion {
				ctx = audit.WithCall(ctx)
			}
			return ctx, Client{}, nil
		}
	}
	need, known := scopes[name]
	return func(ctx context.Context) (context.Context, Client, error) {
		c, err := g.identify(ctx)
		if err == nil {
			if err = c.permit(name, need, known); err == nil {
				err = c.Rights.Admit()
			}
		}
		if !isQuestion {
			ctx = audit.WithCall(withClient(ctx, c))
		}
		if c.Rights != nil {
			ctx = authz.WithRights(ctx, c.Rights)
		}
		return ctx, c, err
	}
}

var (
	// ErrNoKey is the error of Clients for a caller without credentials.
	ErrNoKey = &authz.Error{Code: authz.Unauthenticated, Reason: "NO_KEY", Message: "this server requires a key",
		Fix: `send "authorization: Bearer KEY"; the pemba command reads the key from --key-file, --key or PEMBA_KEY`}
	// ErrWrongKey is the error of Clients for an unknown key.
	ErrWrongKey = &authz.Error{Code: authz.Unauthenticated, Reason: "WRONG_KEY", Message: "the key is not valid on this server",
		Fix: `use a key from the server's keys file; "pemba key new" creates one`}

	errRightsChanged = &authz.Error{Code: authz.Unavailable, Reason: "RIGHTS_CHANGED", Message: "what the caller may do has changed",
		Fix: "open the stream again"}
)

// identify returns the client that has sent ctx's request. It logs who is not known.
func (g guard) identify(ctx context.Context) (Client, error) {
	c, err := g.clientOf(ctx)
	if err != nil && g.refusals != nil {
		g.refusals.note(Caller(ctx).Address, err)
	}
	return c, err
}

func (g guard) clientOf(ctx context.Context) (Client, error) {
	values := metadata.ValueFromIncomingContext(ctx, "authorization")
	if len(values) == 0 {
		certificate, expires := "", time.Time{}
		if p, ok := peer.FromContext(ctx); ok {
			certificate, expires = certificateName(p.AuthInfo)
		}
		c, err := g.clients(ctx, "", certificate)
		c.Expires = expires
		return c, err
	}
	const scheme = "Bearer "
	switch text := values[0]; {
	case len(values) > 1 || len(text) < len(scheme) || !strings.EqualFold(text[:len(scheme)], scheme):
		return Client{}, ErrNoKey
	case len(text) == len(scheme):
		return Client{}, ErrWrongKey // not ErrNoKey: the certificate counts only without this header
	default:
		return g.clients(ctx, text[len(scheme):], "")
	}
}

// whileAdmitted returns a stream's handler that ends when the client's key is revoked or its rights
// change. The given handler runs in its own goroutine, because it may be blocked in Send or Recv, which
// gRPC releases only after the stream has ended.
func (g guard) whileAdmitted(name string, handler grpc.StreamHandler) grpc.StreamHandler {
	if g.clients == nil {
		return handler
	}
	need, known := scopes[name]
	return func(srv any, stream grpc.ServerStream) error {
		ctx, cancel := context.WithCancel(stream.Context())
		defer cancel()
		rights := authz.RightsOf(ctx)
		ended := make(chan error, 1)
		go func() {
			defer func() {
				if p := recover(); p != nil {
					ended <- Panicked(p)
				}
			}()
			ended <- handler(srv, boundedStream{stream, ctx})
		}()
		tick := time.NewTicker(g.recheck)
		defer tick.Stop()
		for {
			select {
			case err := <-ended:
				return err
			case <-tick.C:
				c, err := g.identify(ctx)
				if err == nil && c.Rights != rights {
					if err = c.permit(name, need, known); err == nil {
						err = errRightsChanged
					}
				}
				if err != nil {
					return err
				}
			}
		}
	}
}
