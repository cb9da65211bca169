package client

import (
	"context"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// Rules maps the full name of each method of a gRPC server, such as "/notes.v1.NoteService/GetNote", to the
// rule that protects it. Calls to methods without a rule are rejected.
type Rules map[string]Rule

// A Rule defines the check that calls to a gRPC method must pass. The zero Rule rejects every call.
type Rule struct {
	// Check returns the check that a request must pass. To report an unauthenticated caller, return a Subject
	// without an ID.
	//
	// If Check returns an error, the call normally fails with UNAVAILABLE. A *tuple.FieldError about an ID
	// causes INVALID_ARGUMENT instead.
	//
	// For a client-streaming method, the request is nil, and the method must authorize each message itself.
	Check func(ctx context.Context, request any) (Check, error)

	// NotFound makes denied calls fail with NOT_FOUND instead of PERMISSION_DENIED, so that callers do not
	// learn which objects exist.
	NotFound bool

	// Public allows every call. It is ignored if Check is set.
	Public bool
}

// UnaryInterceptor returns an interceptor that lets a unary gRPC call proceed only if its rule allows it.
// Otherwise the call ends with one of these codes:
//
//   - PERMISSION_DENIED if access is not allowed or the method has no rule (but see Rule.NotFound).
//   - UNAUTHENTICATED if the caller is unknown.
//   - INVALID_ARGUMENT if an ID is malformed (see [tuple.ValidID]).
//   - UNAVAILABLE if an error prevents a decision. The error is logged with slog.
func UnaryInterceptor(c Checker, rules Rules) grpc.UnaryServerInterceptor {
	return func(ctx context.Context, request any, info *grpc.UnaryServerInfo, method grpc.UnaryHandler) (any, error) {
		if err := rules.authorize(ctx, c, info.FullMethod, request); err != nil {
			return nil, err
		}
		return method(ctx, request)
	}
}

// StreamInterceptor returns an interceptor that lets a streaming gRPC call proceed only if its rule allows
// it. A server-streaming call is checked when its request arrives, and a client-streaming call is checked
// before its first message. Rejected calls end with the codes listed at [UnaryInterceptor].
func StreamInterceptor(c Checker, rules Rules) grpc.StreamServerInterceptor {
	return func(service any, stream grpc.ServerStream, info *grpc.StreamServerInfo, method grpc.StreamHandler) error {
		if rule := rules[info.FullMethod]; rule.Check != nil && !info.IsClientStream {
			// Check the request when it is received. That is early enough, because gRPC's generated code
			// receives the request before it calls the handler.
			return method(service, &checkedStream{
				ServerStream: stream,
				check: func(request any) error {
					return rules.authorize(stream.Context(), c, info.FullMethod, request)
				},
			})
		}
		if err := rules.authorize(stream.Context(), c, info.FullMethod, nil); err != nil {
			return err
		}
		return method(service, stream)
	}
}

// A checkedStream is a server stream that authorizes each message as it is received.
type checkedStream struct {
	grpc.ServerStream
	check func(message any) error
}

func (s *checkedStream) RecvMsg(message any) error {
	if err := s.ServerStream.RecvMsg(message); err != nil {
		return err
	}
	return s.check(message)
}

// authorize returns nil if the rule for method allows the call, and otherwise a gRPC status error.
func (r Rules) authorize(ctx context.Context, c Checker, method string, request any) error {
	rule := r[method]
	if rule.Public && rule.Check == nil {
		return nil
	}
	if rule.Check == nil {
		return status.Errorf(codes.PermissionDenied, "there is no rule for %s", method)
	}
	check, err := rule.Check(ctx, request)
	switch admit(ctx, c, check, err) {
	case granted:
		return nil
	case rejected:
		if rule.NotFound {
			return status.Error(codes.NotFound, "not found")
		}
		return status.Error(codes.PermissionDenied, "access denied")
	case invalid:
		return status.Error(codes.InvalidArgument, "the ID of the object or of the caller is not valid")
	case anonymous:
		return status.Error(codes.Unauthenticated, "the caller is unknown")
	}
	return status.Error(codes.Unavailable, "access cannot be decided now")
}
