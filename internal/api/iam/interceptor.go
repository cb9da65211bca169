package iam

import (
	"context"
	"crypto/sha256"
	"log/slog"
	"slices"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"github.com/pemba-authz/pemba/internal/api/guard"
	"github.com/pemba-authz/pemba/internal/authz"
	core "github.com/pemba-authz/pemba/internal/iam"
)

// An interceptor surrounds every method of the vendor's API: it reads the metadata of the request, checks
// the message against the rules of its .proto file, and sets the headers of the answer.
type interceptor struct {
	iam *core.Service
	log *slog.Logger

	rejections *authz.Rights // limits the log of rejected token requests; nil = no limit
}

// A method is one RPC of a hand-built service.
type method struct {
	name       string
	rules      *rules // of its request
	make       func() proto.Message
	do         func(ctx context.Context, call *core.Call, r proto.Message) (proto.Message, error)
	hasSecrets bool       // its request may have some; see parametersOf
	auth       guard.Auth // tokens in metadata are read only with AuthFrontDoor
	lacks      string     // why the method is not implemented, "" = it is
}

// rpc makes a method of a function.
func rpc[Q any, R interface {
	*Q
	proto.Message
}, A proto.Message](name string, do func(context.Context, *core.Call, R) (A, error)) method {
	request := R(new(Q)).ProtoReflect().Descriptor()
	return method{
		name: name, auth: guard.AuthFrontDoor, rules: rulesOf(request), hasSecrets: hasSecrets(request),
		make: func() proto.Message { return R(new(Q)) },
		do: func(ctx context.Context, call *core.Call, r proto.Message) (proto.Message, error) {
			return do(ctx, call, r.(R))
		},
	}
}

// opened returns m without authentication.
func opened(m method) method {
	m.auth = guard.AuthNone
	return m
}

// login returns m as a method whose credentials are in its request.
func login(m method) method {
	m.auth = guard.AuthLogin
	return m
}

// rule returns the guard's rule. The API's naming convention tells which methods only read.
func (m *method) rule() guard.Rule {
	if strings.HasPrefix(m.name, "Get") || strings.HasPrefix(m.name, "List") || slices.Contains([]string{"Why", "Who", "What", "SearchSubjects"}, m.name) {
		return guard.Rule{Kind: guard.KindCheck, Auth: m.auth}
	}
	return guard.Rule{Kind: guard.KindWrite, Auth: m.auth}
}

// lacking returns methods that are not implemented, with the reason.
func lacking(why string, names ...string) []method {
	var out []method
	for _, name := range names {
		out = append(out, method{name: name, auth: guard.AuthFrontDoor, lacks: why})
	}
	return out
}

// service returns a gRPC service with these methods. file is the path of its .proto file.
func (ic *interceptor) service(name, file string, methods ...method) Mounted {
	desc := &grpc.ServiceDesc{ServiceName: name, HandlerType: (*any)(nil), Metadata: file}
	rules := guard.Rules{}
	for _, m := range methods {
		rules[m.name] = m.rule()
		full := "/" + name + "/" + m.name
		desc.Methods = append(desc.Methods, grpc.MethodDesc{
			MethodName: m.name,
			// The server has no interceptors for unary calls.
			Handler: func(_ any, ctx context.Context, decode func(any) error, _ grpc.UnaryServerInterceptor) (any, error) {
				return ic.serve(ctx, full, &m, decode)
			},
		})
	}
	return Mounted{Desc: desc, Impl: ic, Rules: rules, Status: ic.status, Subject: ic.subject}
}

// subject is the guard.SubjectFunc for IAM tokens.
func (ic *interceptor) subject(ctx context.Context) (subject, group string) {
	token, _ := bearer(metadata.ValueFromIncomingContext(ctx, "authorization")) // serve reports the error
	if token == "" {
		return "", ""
	}
	return ic.iam.TokenSubject(ctx, token)
}

// serve answers one request.
func (ic *interceptor) serve(ctx context.Context, full string, m *method, decode func(any) error) (any, error) {
	in := readMetadata(ctx)
	answer, err := ic.answer(ctx, full, m, &in, decode)
	headers := metadata.Pairs(requestIDHeader, in.call.RequestID)
	if in.call.Seen != "" {
		headers.Set(tokenHeader, in.call.Seen)
	}
	// If the request was too large, gRPC has already answered.
	if headerErr := grpc.SetHeader(ctx, headers); headerErr != nil && err == nil {
		ic.log.Warn("cannot send headers", "method", full, "error", headerErr)
	}
	if err != nil {
		if ic.iam != nil {
			ic.iam.DescribeRefusal(ctx, &in.call, err)
		}
		return nil, ic.failed(full, in.call.RequestID, err)
	}
	return answer, nil
}

func (ic *interceptor) answer(ctx context.Context, full string, m *method, in *incoming, decode func(any) error) (proto.Message, error) {
	if m.lacks != "" {
		return nil, unimplemented(m.lacks)
	}
	isOpen := m.auth != guard.AuthFrontDoor
	if in.err != nil && !(isOpen && in.unauthenticated()) {
		return nil, in.err
	}
	if isOpen {
		in.call.Token = ""
	}
	r := m.make()
	if err := decode(r); err != nil {
		return nil, err
	}
	if err := m.rules.check(r.ProtoReflect()); err != nil {
		return nil, err
	}
	if in.call.Idempotency != "" {
		in.call.Request = digest(full, r)
	}
	in.call.Method, in.call.Parameters = full, func() []byte { return parametersOf(r, m.hasSecrets) }
	return m.do(ctx, &in.call, r)
}

// digest returns a hash that identifies a request. It may differ between versions of pemba, because
// retries arrive within the lifetime of the idempotency key.
func digest(method string, r proto.Message) [32]byte {
	data, err := proto.MarshalOptions{Deterministic: true}.Marshal(r)
	if err != nil {
		data = nil // a message that was decoded can be encoded
	}
	return sha256.Sum256(append([]byte(method+"\x00"), data...))
}
