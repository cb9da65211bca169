package client

import (
	"context"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// Rules are the checks that the methods of a gRPC server need, by full name, such as
// "/notes.v1.NoteService/GetNote". Methods without a rule are refused.
type Rules map[string]Rule

// A Rule is the check that a gRPC method needs. The zero Rule refuses every call.
type Rule struct {
	// Check returns the check that a request needs. If its Subject has no ID, the caller is
	// unknown. If Check returns an error, there is no decision, unless it is package tuple's
	// error about an ID. If the method receives a stream, request is nil, and the method must
	// check each message itself.
	Check func(ctx context.Context, request any) (CheckRequest, error)

	// NotFound refuses calls with NOT_FOUND instead of PERMISSION_DENIED, so that callers do
	// not learn which objects exist.
	NotFound bool

	// Public allows every call if there is no Check.
	Public bool
}

// UnaryInterceptor protects the unary methods of a gRPC server. Refused calls end with
// PERMISSION_DENIED, those of unknown callers with UNAUTHENTICATED, and those with an ID that
// cannot exist (see tuple.ValidID) with INVALID_ARGUMENT. If there is no decision,
// the call ends with UNAVAILABLE, and the error is logged with slog.
func UnaryInterceptor(c Checker, rules Rules) grpc.UnaryServerInterceptor {
	return func(ctx context.Context, request any, info *grpc.UnaryServerInfo, method grpc.UnaryHandler) (any, error) {
		if err := rules.allow(ctx, c, info.FullMethod, request); err != nil {
			return nil, err
		}
		return method(ctx, request)
	}
}

// StreamInterceptor protects the streaming methods of a gRPC server like UnaryInterceptor.
func StreamInterceptor(c Checker, rules Rules) grpc.StreamServerInterceptor {
	return func(service any, stream grpc.ServerStream, info *grpc.StreamServerInfo, method grpc.StreamHandler) error {
		if rule := rules[info.FullMethod]; rule.Check != nil && !info.IsClientStream {
			// The generated code receives the only request before it calls the method.
			return method(service, &checkedStream{stream, func(request any) error {
				return rules.allow(stream.Context(), c, info.FullMethod, request)
			}})
		}
		if err := rules.allow(stream.Context(), c, info.FullMethod, nil); err != nil {
			return err
		}
		return method(service, stream)
	}
}

// A checkedStream returns a message only if check returns no error.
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

// allow returns nil if a caller may call a method, otherwise the status of the call.
func (r Rules) allow(ctx context.Context, c Checker, method string, request any) error {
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
	case refused:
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
