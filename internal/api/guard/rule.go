package guard

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/pemba-authz/pemba/internal/authz"
	"github.com/pemba-authz/pemba/internal/telemetry"
)

// A Rule is all that the guard knows about a gRPC method or an HTTP route. Only Kind is required.
type Rule struct {
	Kind Kind
	Auth Auth

	// Scopes are those that a caller needs, all of them. They require AuthKey.
	Scopes authz.Scopes

	// Tenant says where a request names its tenant: the path of a field of the first message, such
	// as "start.tenant", or a wildcard of the route's pattern, or CallerTenant. "" = it has none.
	Tenant string

	// MaxRequestBytes limits a message or body. 0 = the limit of the Service, else of the Config.
	MaxRequestBytes int

	// TimeoutFactor multiplies Config.MaxWait and Config.MaxStall. 0 = 1.
	TimeoutFactor int

	// Interruptible ends a stream when shutdown begins, as KindLongStream does. Others may finish.
	Interruptible bool
}

// Rules has a row for each method of a service, by its name without the service.
type Rules map[string]Rule

// A Kind selects the limits of a method.
type Kind uint8

const (
	// KindCheck answers quickly and changes nothing.
	KindCheck Kind = iota + 1
	// KindRead keeps a view or an upload in memory while it runs, and takes one of Config.MaxReads.
	KindRead
	// KindWrite changes something. Its response is never refused.
	KindWrite
	// KindLongStream lasts as long as its client wants, and takes one of Config.MaxStreams.
	KindLongStream
)

// An Auth says which credentials a method needs, and so whose share its calls count against.
type Auth uint8

const (
	// AuthKey needs a key, certificate or ID token, if the server has Config.Clients.
	AuthKey Auth = iota
	// AuthFrontDoor leaves authentication to the handler. Callers count as anonymous unless the
	// front door's Subject function verifies them.
	AuthFrontDoor
	// AuthNone needs no credentials.
	AuthNone
	// AuthLogin exchanges credentials in the request for a token. Logins have their own share.
	AuthLogin
	// AuthProbe is for health checks, which need no credentials and have their own share.
	AuthProbe
)

// A SubjectFunc returns the subject whose credentials the headers of a request prove, "" = none. It
// is called before the request is read, and must not wait for other nodes.
//
// Subjects that one party can create at will have the same group, "" = none. Together they get
// the share of one caller.
type SubjectFunc func(context.Context) (subject, group string)

// A Method is a registered gRPC method or HTTP route.
type Method struct {
	Rule
	Name          string // SERVICE/METHOD, or the pattern of a route
	Route         string // the pattern at which a Gateway serves a gRPC method, "" = none
	IsRoute       bool
	IsStream      bool // in at least one direction
	ClientStreams bool
}

// Methods returns everything that is registered, by name.
func (s *Server) Methods() []Method {
	var all []Method
	for _, name := range slices.Sorted(maps.Keys(s.methods)) {
		all = append(all, s.methods[name].Method)
	}
	return all
}

// A method is a Method with what its calls need.
type method struct {
	Method
	service, shortName string
	maxWait, maxStall  time.Duration
	tenantPath         []protoreflect.FieldDescriptor
	subject            SubjectFunc
	status             func(*authz.Error) error
	isBare             bool              // see Service.Bare
	isUpload           bool              // the client sends a stream, and gets one response
	isBridge           bool              // it is an HTTP route that leads to gRPC methods
	meter              *telemetry.Method // nil = not measured

	// The following fields are set only for gRPC methods.

	// path is "/SERVICE/METHOD".
	path string
	// impl is the first argument of the handler.
	impl any
	// unaryHandler and streamHandler are the front door's handler. IsStream says which is set.
	unaryHandler  grpc.MethodHandler
	streamHandler grpc.StreamHandler
	// requestType is set if a Transcoding serves this unary method.
	requestType protoreflect.MessageType
}

// methodAt returns the gRPC method with the path "/SERVICE/METHOD", or nil if there is none.
func (s *Server) methodAt(path string) *method {
	if m := s.methods[strings.TrimPrefix(path, "/")]; m != nil && !m.IsRoute {
		return m
	}
	return nil
}

// methodsOf returns the protobuf descriptors of the methods of a service, given its full name.
func methodsOf(service string) (protoreflect.MethodDescriptors, error) {
	found, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(service))
	if err != nil {
		return nil, err
	}
	d, ok := found.(protoreflect.ServiceDescriptor)
	if !ok {
		return nil, fmt.Errorf("%s is not a service", service)
	}
	return d.Methods(), nil
}

// addMethod completes m and adds it to the table. It panics if its rule is missing or invalid.
func (s *Server) addMethod(m *method) *method {
	if err := m.validate(); err != nil {
		panic(fmt.Errorf("guard: register %s: %w", m.Name, err))
	}
	s.methods[m.Name] = s.completeMethod(m)
	return m
}

func (s *Server) completeMethod(m *method) *method {
	factor := time.Duration(max(m.TimeoutFactor, 1))
	m.maxWait, m.maxStall = factor*s.MaxWait, factor*s.MaxStall
	m.MaxRequestBytes = min(cmp.Or(m.MaxRequestBytes, s.MaxRequestBytes), s.MaxRequestBytes)
	if !m.isBare {
		m.meter = s.Meter.Method(m.service, m.shortName, m.IsStream)
	}
	return m
}

func (m *method) validate() (err error) {
	switch {
	case m.Kind < KindCheck || m.Kind > KindLongStream:
		return errors.New("it has no rule with a kind; add a row to the front door's guard.Rules")
	case m.Scopes != 0 && m.Auth != AuthKey:
		return errors.New("its rule has scopes, but only callers with AuthKey have any")
	case m.Kind == KindLongStream && !m.IsStream:
		return errors.New("its rule has KindLongStream, but it is not a stream")
	case m.Tenant == "", m.Tenant == CallerTenant && !m.IsRoute:
	case !m.IsRoute:
		m.tenantPath, err = findField(m.service+"."+m.shortName, m.Tenant)
	case !strings.Contains(m.Name, "{"+m.Tenant+"}"):
		return fmt.Errorf("its pattern has no wildcard {%s} for the tenant", m.Tenant)
	}
	return err
}

// findField resolves the path of a string field in the request of a method.
func findField(method, path string) (fields []protoreflect.FieldDescriptor, err error) {
	d, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(method))
	if err != nil {
		return nil, err
	}
	rpc, ok := d.(protoreflect.MethodDescriptor)
	if !ok {
		return nil, fmt.Errorf("%s is not a method", method)
	}
	message := rpc.Input()
	for name := range strings.SplitSeq(path, ".") {
		if message == nil || message.Fields().ByTextName(name) == nil {
			return nil, fmt.Errorf("its request has no field %s for the tenant", path)
		}
		field := message.Fields().ByTextName(name)
		fields, message = append(fields, field), field.Message()
	}
	if last := fields[len(fields)-1]; last.Kind() != protoreflect.StringKind || last.IsList() {
		return nil, fmt.Errorf("the field %s for the tenant is not a string", path)
	}
	return fields, nil
}

// tenantOf returns the tenant that a request names, "" = the method has none.
func (m *method) tenantOf(request any) string {
	message, ok := request.(proto.Message)
	if !ok || m.tenantPath == nil {
		return ""
	}
	value := protoreflect.ValueOfMessage(message.ProtoReflect())
	for _, field := range m.tenantPath {
		value = value.Message().Get(field)
	}
	return cmp.Or(value.String(), authz.DefaultTenant)
}

// isQuestion reports whether requests count against the memory for questions, which imports and
// other writes cannot use up.
func (m *method) isQuestion() bool {
	return m.Kind == KindCheck || m.Kind == KindRead && !m.isUpload || m.Kind == KindLongStream && m.Scopes == authz.ScopeCheck
}
