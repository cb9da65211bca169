package iam

import (
	"context"
	"crypto/sha256"
	"log/slog"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/authz"
	core "github.com/pemba-authz/pemba/iam"
)

// An interceptor is the middleware for Yandex Cloud's API and for AdminService. It reads the request
// metadata, validates the request against the rules in its .proto file, and sets the response headers.
type interceptor struct {
	iam *core.Service
	log *slog.Logger

	// rejections limits the rate at which rejected token requests are logged. Nil means no limit.
	rejections *authz.Privileges
}

// A method describes one RPC. This package builds its gRPC services from such descriptions instead of
// generated stubs.
type method struct {
	name string
	// kind classifies the method as a check, read or write, which determines the limits that package guard
	// applies.
	kind guard.Kind
	// rules holds the constraints that a request must meet.
	rules *rules
	// newRequest returns an empty request message.
	newRequest func() proto.Message
	// handle serves a request that has been decoded and validated.
	handle func(ctx context.Context, call *core.Call, r proto.Message) (proto.Message, error)
	// hasSecrets is set if the request type has fields that must stay out of the audit trail.
	hasSecrets bool
	// auth selects how callers authenticate. The IAM token in the metadata is used only if auth is
	// guard.AuthByAdapter.
	auth guard.Auth
	// unsupportedReason is the error message of a method that is not implemented. It is empty for
	// all other methods.
	unsupportedReason string
}

// A message is a pointer to the protobuf message Q.
type message[Q any] interface {
	*Q
	proto.Message
}

// quickRPC defines a cheap read-only method, which reads a single resource or a single page.
func quickRPC[Q any, R message[Q], A proto.Message](name string, do func(context.Context, *core.Call, R) (A, error)) method {
	return rpc(guard.KindCheck, name, do)
}

// readRPC defines a potentially expensive read-only method, which may search a whole organization.
func readRPC[Q any, R message[Q], A proto.Message](name string, do func(context.Context, *core.Call, R) (A, error)) method {
	return rpc(guard.KindRead, name, do)
}

// writeRPC defines a method that changes something or issues a credential.
func writeRPC[Q any, R message[Q], A proto.Message](name string, do func(context.Context, *core.Call, R) (A, error)) method {
	return rpc(guard.KindWrite, name, do)
}

// rpc defines a method with the given name and handler. R is the request type, and A is the response type. By
// default, callers authenticate with an IAM token.
func rpc[Q any, R message[Q], A proto.Message](kind guard.Kind, name string, do func(context.Context, *core.Call, R) (A, error)) method {
	request := R(new(Q)).ProtoReflect().Descriptor()
	return method{
		name:       name,
		kind:       kind,
		auth:       guard.AuthByAdapter,
		rules:      rulesOf(request),
		hasSecrets: hasSecrets(request),
		newRequest: func() proto.Message { return R(new(Q)) },
		handle: func(ctx context.Context, call *core.Call, r proto.Message) (proto.Message, error) {
			return do(ctx, call, r.(R))
		},
	}
}

// withoutAuth returns a copy of m that anyone may call without credentials.
func withoutAuth(m method) method {
	m.auth = guard.AuthNone
	return m
}

// asLogin returns a copy of m that takes its credentials from the request message instead of the
// metadata.
func asLogin(m method) method {
	m.auth = guard.AuthLogin
	return m
}

// unsupported returns stubs for the named methods. Each stub fails with UNIMPLEMENTED and the given message.
func unsupported(why string, names ...string) []method {
	var out []method
	for _, name := range names {
		out = append(out, method{name: name, kind: guard.KindCheck, auth: guard.AuthByAdapter, unsupportedReason: why})
	}
	return out
}

// service assembles a gRPC service from its name, the path of its .proto file and its methods.
func (ic *interceptor) service(name, file string, methods ...method) Mounted {
	desc := &grpc.ServiceDesc{ServiceName: name, HandlerType: (*any)(nil), Metadata: file}
	rules := guard.Rules{}
	for _, m := range methods {
		rules[m.name] = guard.Rule{Kind: m.kind, Auth: m.auth}
		fullMethod := "/" + name + "/" + m.name
		desc.Methods = append(desc.Methods, grpc.MethodDesc{
			MethodName: m.name,
			// The handler can ignore the gRPC interceptor, because the server installs none for unary calls.
			Handler: func(_ any, ctx context.Context, decode func(any) error, _ grpc.UnaryServerInterceptor) (any, error) {
				return ic.serve(ctx, fullMethod, &m, decode)
			},
		})
	}
	return Mounted{Desc: desc, Impl: ic, Rules: rules, Status: ic.status, Subject: ic.subject, IDPlacement: guard.IDAlwaysInHeader}
}

// subject implements guard.SubjectFunc. It identifies the caller by the IAM token in the metadata.
func (ic *interceptor) subject(ctx context.Context) (subject, group string) {
	// A malformed header is ignored here, because serve reports it.
	token, _ := bearer(metadata.ValueFromIncomingContext(ctx, "authorization"))
	// An edge registers these methods without an IAM, only to refer their callers to the cluster.
	if token == "" || ic.iam == nil {
		return "", ""
	}
	return ic.iam.TokenSubject(ctx, token)
}

// serve handles one call of m, sets the response headers and converts errors to gRPC statuses.
// fullMethod has the form "/SERVICE/METHOD".
func (ic *interceptor) serve(ctx context.Context, fullMethod string, m *method, decode func(any) error) (any, error) {
	in := readMetadata(ctx)
	// Set the method first, so that the audit event names it even if the call is rejected for invalid
	// metadata.
	in.call.Method = fullMethod
	response, err := ic.dispatch(ctx, fullMethod, m, &in, decode)
	if in.call.Seen != "" {
		// SetHeader fails if gRPC has already responded, as it does to an oversized request. Log that failure
		// only if the call succeeded.
		if headerErr := grpc.SetHeader(ctx, metadata.Pairs(tokenHeader, in.call.Seen)); headerErr != nil && err == nil {
			ic.log.Warn("failed to send headers", "method", fullMethod, "error", headerErr)
		}
	}
	if err != nil {
		if ic.iam != nil {
			ic.iam.DescribeRejection(ctx, &in.call, err)
		}
		return nil, ic.statusError(fullMethod, in.call.RequestID, err)
	}
	return response, nil
}

// dispatch decodes and validates a request and passes it to the handler of m.
func (ic *interceptor) dispatch(ctx context.Context, fullMethod string, m *method, in *incoming, decode func(any) error) (proto.Message, error) {
	if m.unsupportedReason != "" {
		return nil, unimplemented(m.unsupportedReason)
	}
	// Ignore an invalid authorization header if the method needs no IAM token, because SDKs send expired
	// tokens to such methods. This cannot hide other errors in the metadata, because readMetadata parses the
	// authorization header last.
	isOpen := m.auth != guard.AuthByAdapter
	if in.err != nil && !(isOpen && isUnauthenticated(in.err)) {
		return nil, in.err
	}
	if isOpen {
		in.call.Token = ""
	}
	r := m.newRequest()
	if err := decode(r); err != nil {
		return nil, err
	}
	if err := m.rules.check(r.ProtoReflect()); err != nil {
		return nil, err
	}
	if in.call.Idempotency != "" {
		in.call.Request = digest(fullMethod, r)
	}
	in.call.Parameters = func() []byte { return parametersOf(r, m.hasSecrets) }
	return m.handle(ctx, &in.call, r)
}

// digest returns a hash of a method name and a request. It is used to detect when a client reuses an
// idempotency key for a different request. The hash may change between versions of pemba, which is acceptable
// because idempotency keys are short-lived.
func digest(method string, r proto.Message) [32]byte {
	data, err := proto.MarshalOptions{Deterministic: true}.Marshal(r)
	if err != nil {
		// This cannot happen, because r was just decoded.
		data = nil
	}
	return sha256.Sum256(append([]byte(method+"\x00"), data...))
}
