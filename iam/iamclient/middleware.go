package iamclient

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/pemba-authz/pemba/client"
)

type callerKey struct{}

// CallerFromContext returns the caller that [Client.Require] or an interceptor has authenticated and stored
// in ctx, or nil if there is none.
func CallerFromContext(ctx context.Context) *Caller {
	caller, _ := ctx.Value(callerKey{}).(*Caller)
	return caller
}

// Require returns a handler that authenticates the request's bearer token and then calls the allow function.
// If that returns true, the request goes to the next handler, which can get the caller from
// CallerFromContext. Other requests get one of these statuses:
//
//   - 401 if the token is missing or not valid.
//   - 403 if allow returns false.
//   - 400 if the ID of an object or a resource is not valid.
//   - 503 after any other error, which is logged with slog.
func (c *Client) Require(allow func(*http.Request, *Caller) (bool, error), next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		caller, err := c.Authenticate(r.Context(), bearer(r.Header.Values("Authorization")))
		isAllowed := false
		if err == nil {
			r = r.WithContext(context.WithValue(r.Context(), callerKey{}, caller))
			isAllowed, err = allow(r, caller)
		}
		rejected := rejectionOf(r.Context(), isAllowed, err)
		if rejected == nil {
			next.ServeHTTP(w, r)
			return
		}
		if rejected.code == codes.Unauthenticated {
			w.Header().Set("WWW-Authenticate", "Bearer")
		}
		http.Error(w, rejected.message, rejected.httpStatus)
	})
}

// bearer extracts the token from the Authorization header. It returns "" unless the header has exactly one
// value and uses the Bearer scheme.
func bearer(headers []string) string {
	if len(headers) != 1 {
		return ""
	}
	scheme, token, _ := strings.Cut(headers[0], " ")
	if !strings.EqualFold(scheme, "Bearer") {
		return ""
	}
	return token
}

// A rejection is the response to a request that may not proceed.
type rejection struct {
	code       codes.Code
	httpStatus int
	message    string
}

// rejectionOf classifies the results of authenticating and authorizing a request. It returns nil if the
// request may proceed.
func rejectionOf(ctx context.Context, isAllowed bool, err error) *rejection {
	e, isRemote := errors.AsType[*client.Error](err)
	switch {
	case err == nil && isAllowed:
		return nil
	case err == nil:
		return &rejection{codes.PermissionDenied, http.StatusForbidden, "access denied"}
	case errors.Is(err, ErrUnauthenticated):
		return &rejection{codes.Unauthenticated, http.StatusUnauthorized, "send a valid IAM token"}
	case isRemote && e.Code == codes.InvalidArgument && strings.HasSuffix(e.Field, ".id"):
		return &rejection{codes.InvalidArgument, http.StatusBadRequest, "the ID is not valid"}
	}
	if ctx.Err() != context.Canceled {
		slog.ErrorContext(ctx, "access cannot be decided", "err", err)
	}
	return &rejection{codes.Unavailable, http.StatusServiceUnavailable, "access cannot be decided now"}
}

// statusOf is like rejectionOf, but returns the rejection as a gRPC status error.
func statusOf(ctx context.Context, isAllowed bool, err error) error {
	if rejected := rejectionOf(ctx, isAllowed, err); rejected != nil {
		return status.Error(rejected.code, rejected.message)
	}
	return nil
}

// Rules maps full gRPC method names, such as "/docs.v1.DocumentService/Get", to the rules that protect them.
// Calls to methods without a rule are rejected.
type Rules map[string]Rule

// A Rule defines who may call a gRPC method. The zero Rule rejects every call.
type Rule struct {
	// Allow reports whether an authenticated caller may make the request. A stream is checked only when it
	// starts. For a client-streaming method, request is nil, and the method must check each message itself.
	Allow func(ctx context.Context, caller *Caller, request any) (bool, error)

	// Public allows every call, even without a token. It is ignored if Allow is set.
	Public bool
}

// UnaryInterceptor returns an interceptor that lets a call proceed only if its rule allows it. The method
// gets the caller from CallerFromContext. Rejected calls end with UNAUTHENTICATED, PERMISSION_DENIED,
// INVALID_ARGUMENT or UNAVAILABLE, which correspond to the HTTP statuses listed at [Client.Require].
func (c *Client) UnaryInterceptor(rules Rules) grpc.UnaryServerInterceptor {
	return func(ctx context.Context, request any, info *grpc.UnaryServerInfo, method grpc.UnaryHandler) (any, error) {
		ctx, authorize, err := c.admit(ctx, rules[info.FullMethod])
		if err != nil {
			return nil, err
		}
		if err := authorize(request); err != nil {
			return nil, err
		}
		return method(ctx, request)
	}
}

// StreamInterceptor is like [Client.UnaryInterceptor], but for streaming calls. A server-streaming call is
// checked when its request arrives, and a client-streaming call is checked before its first message.
func (c *Client) StreamInterceptor(rules Rules) grpc.StreamServerInterceptor {
	return func(service any, stream grpc.ServerStream, info *grpc.StreamServerInfo, method grpc.StreamHandler) error {
		ctx, authorize, err := c.admit(stream.Context(), rules[info.FullMethod])
		if err != nil {
			return err
		}
		if info.IsClientStream {
			if err := authorize(nil); err != nil {
				return err
			}
			authorize = allowAll
		}
		// For a server-streaming method, gRPC's generated code receives the request before it calls the
		// method. Authorizing the request in RecvMsg is therefore early enough.
		return method(service, &checkedStream{ServerStream: stream, ctx: ctx, authorize: authorize})
	}
}

func allowAll(any) error { return nil }

// admit authenticates a gRPC call. It returns the context to pass to the method, and a function that applies
// the rule to a request. All errors are gRPC status errors.
func (c *Client) admit(ctx context.Context, rule Rule) (context.Context, func(request any) error, error) {
	switch {
	case rule.Allow == nil && rule.Public:
		return ctx, allowAll, nil
	case rule.Allow == nil:
		return nil, nil, status.Error(codes.PermissionDenied, "there is no rule for this method")
	}
	caller, err := c.Authenticate(ctx, bearer(metadata.ValueFromIncomingContext(ctx, "authorization")))
	if err != nil {
		return nil, nil, statusOf(ctx, false, err)
	}
	ctx = context.WithValue(ctx, callerKey{}, caller)
	return ctx, func(request any) error {
		isAllowed, err := rule.Allow(ctx, caller, request)
		return statusOf(ctx, isAllowed, err)
	}, nil
}

// A checkedStream is a server stream whose context contains the Caller. Its RecvMsg fails unless authorize
// accepts the message.
type checkedStream struct {
	grpc.ServerStream
	ctx       context.Context
	authorize func(request any) error
}

func (s *checkedStream) Context() context.Context { return s.ctx }

func (s *checkedStream) RecvMsg(message any) error {
	if err := s.ServerStream.RecvMsg(message); err != nil {
		return err
	}
	return s.authorize(message)
}
