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

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/internal/telemetry"
)

// A Rule tells the guard how to authenticate and limit the calls to a gRPC method or an HTTP route. Only Kind
// is required.
type Rule struct {
	Kind Kind
	Auth Auth

	// Scopes is the set of scopes that the caller needs; all of them are required. It must be empty unless
	// Auth is AuthKey.
	Scopes authz.Scopes

	// Tenant says where a request names its tenant. It is empty if requests have no tenant.
	//   - For a gRPC method, it is CallerTenant or a field path in the first message, such as
	//     "start.tenant".
	//   - For an HTTP route, it is the name of a wildcard in the pattern.
	Tenant string

	// SkipsTenantHeader keeps the guard from calling CheckTenantHeader. Set it if an empty tenant field does
	// not mean the default tenant, or if the handler calls that function itself.
	SkipsTenantHeader bool

	// MaxRequestBytes limits the size of a request message or body. It defaults to Service.MaxRequestBytes
	// or, if that is 0, to Config.MaxRequestBytes.
	MaxRequestBytes int

	// TimeoutFactor multiplies Config.MaxWait and Config.MaxStall. The default is 1.
	TimeoutFactor int

	// Interruptible makes the server abort the stream when shutdown begins. KindLongStream streams are always
	// aborted. All other calls are allowed to finish.
	Interruptible bool

	// OnEdge allows an edge to serve the method. Otherwise an edge rejects the call with NOT_SERVED_BY_EDGE.
	// An edge can only describe itself, read the schema and models, and run the queries of authz.Evaluator.
	// Do not set OnEdge if the method needs more.
	OnEdge bool
}

// Rules maps each method of a service to its Rule. The keys are method names without the service name.
type Rules map[string]Rule

// A Kind classifies a method by its cost and duration, and determines which limits apply to it.
type Kind uint8

const (
	// KindCheck is for methods that respond quickly and change nothing.
	KindCheck Kind = iota + 1
	// KindRead is for methods that keep a view of the data, or an upload, in memory while they run.
	// Config.MaxReads limits their concurrency.
	KindRead
	// KindWrite is for methods that change data. Their responses are sent even if the caller's memory budget
	// is exhausted.
	KindWrite
	// KindLongStream is for streams that last as long as their client wants. Config.MaxStreams limits
	// their calls.
	KindLongStream
)

// An Auth specifies which credentials a method requires. It also determines the resource pool that the
// method's calls draw from.
type Auth uint8

const (
	// AuthKey requires credentials if the server has a Config.Authenticator. The caller may present a key, a
	// certificate, an ID token or a scoped IAM token.
	AuthKey Auth = iota
	// AuthByAdapter leaves authentication to the handler. For resource limits, callers count as anonymous
	// unless the API adapter's SubjectFunc identifies them.
	AuthByAdapter
	// AuthNone needs no credentials.
	AuthNone
	// AuthLogin is for methods that take credentials in the request and return a token. Logins have their own
	// resource pool.
	AuthLogin
	// AuthProbe is for health checks, which need no credentials. Under load, health streams may be rejected,
	// but unary health checks are still served.
	AuthProbe
)

// A SubjectFunc verifies the credentials in a request's headers and returns their subject, or "" if the
// request has no valid credentials. It is called before the request body is read, and must not wait for other
// nodes.
//
// It also returns the subject's organization, or "" if there is none. All subjects of an organization share
// one resource allowance, because an organization can create any number of subjects.
type SubjectFunc func(context.Context) (subject, organization string)

// A Method is a registered gRPC method or HTTP route.
type Method struct {
	Rule
	// Name is "SERVICE/METHOD" for a gRPC method, and the pattern for a route.
	Name string
	// Route is the HTTP pattern at which a Gateway also serves this gRPC method. It is empty if no Gateway
	// serves the method. For a bridge to a single transcoded method, it is that method's path.
	Route string
	// IsRoute is true for an HTTP route.
	IsRoute bool
	// IsStream is true if the client or the server sends a stream.
	IsStream bool
	// ClientStreams is true if the client sends a stream.
	ClientStreams bool
}

// Methods returns all registered methods and routes, sorted by name.
func (s *Server) Methods() []Method {
	var all []Method
	for _, name := range slices.Sorted(maps.Keys(s.methods)) {
		all = append(all, s.methods[name].Method)
	}
	return all
}

// A method is a Method together with everything that the guard needs to serve it.
type method struct {
	Method
	service, shortName string
	maxWait, maxStall  time.Duration
	tenantPath         []protoreflect.FieldDescriptor
	subject            SubjectFunc
	status             func(*authz.Error) error
	// isBare is the value of Service.Bare.
	isBare bool
	// idPlacement is the value of Service.IDPlacement.
	idPlacement IDPlacement
	// isUpload is true if the client sends a stream and gets one response.
	isUpload bool
	// isBridge is true for an HTTP route that forwards requests to gRPC methods. See the protocol type.
	isBridge bool
	// meter is nil if calls are not measured.
	meter *telemetry.Method

	// The following fields are set only for gRPC methods.

	// path is "/SERVICE/METHOD".
	path string
	// impl is the first argument of the handler.
	impl any
	// Exactly one of these fields holds the API adapter's handler, depending on IsStream.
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

// addMethod validates m, fills in its derived fields and adds it to s.methods. It panics if m's rule is
// missing or invalid.
func (s *Server) addMethod(m *method) *method {
	if err := m.validate(); err != nil {
		panic(fmt.Errorf("guard: register %s: %w", m.Name, err))
	}
	s.methods[m.Name] = s.completeMethod(m)
	return m
}

// completeMethod derives the timeouts, the size limit and the meter of m from the configuration.
func (s *Server) completeMethod(m *method) *method {
	factor := time.Duration(max(m.TimeoutFactor, 1))
	m.maxWait = factor * s.MaxWait
	m.maxStall = factor * s.MaxStall
	m.MaxRequestBytes = min(cmp.Or(m.MaxRequestBytes, s.MaxRequestBytes), s.MaxRequestBytes)
	if !m.isBare {
		m.meter = s.Meter.Method(m.service, m.shortName)
	}
	return m
}

// validate returns an error if the method's rule is missing or does not suit the method. It also sets
// m.tenantPath.
func (m *method) validate() (err error) {
	switch {
	case m.Kind < KindCheck || m.Kind > KindLongStream:
		return errors.New("it has no rule with a kind; add a row to the API adapter's guard.Rules")
	case m.Scopes != 0 && m.Auth != AuthKey:
		return errors.New("its rule has scopes, but only callers with AuthKey have any")
	case m.Kind == KindLongStream && !m.IsStream:
		return errors.New("its rule has KindLongStream, but it is not a stream")
	case m.Tenant == "", m.Tenant == CallerTenant && !m.IsRoute:
		// The request has no tenant field to look up.
	case !m.IsRoute:
		m.tenantPath, err = findField(m.service+"."+m.shortName, m.Tenant)
	case !strings.Contains(m.Name, "{"+m.Tenant+"}"):
		return fmt.Errorf("its pattern has no wildcard {%s} for the tenant", m.Tenant)
	}
	return err
}

// findField resolves a dotted field path in a method's request message, and returns the descriptor of each
// field on the path. The last field must be a string.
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
		fields = append(fields, field)
		message = field.Message()
	}
	if last := fields[len(fields)-1]; last.Kind() != protoreflect.StringKind || last.IsList() {
		return nil, fmt.Errorf("the field %s for the tenant is not a string", path)
	}
	return fields, nil
}

// tenantOf returns the tenant that a request names, or "" if the method has no field for it.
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

// isQuery reports whether the method is a check, a read or a stream of checks. Such requests have their own
// byte budget, so that imports and other writes cannot starve them.
func (m *method) isQuery() bool {
	return m.Kind == KindCheck || (m.Kind == KindRead && !m.isUpload) || (m.Kind == KindLongStream && m.Scopes == authz.ScopeCheck)
}
