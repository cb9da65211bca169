package iam

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"

	gocmp "github.com/google/go-cmp/cmp"
	iamv1 "github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1"
	"google.golang.org/genproto/googleapis/api/annotations"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	statuspb "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/testing/protocmp"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/fieldmaskpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/pemba-authz/pemba/api/guard"
)

// restMethods returns the methods that have a REST path, sorted by service and name.
func restMethods(t *testing.T) []protoreflect.MethodDescriptor {
	t.Helper()
	var out []protoreflect.MethodDescriptor
	for _, s := range completeServices(t) {
		for i := range s.Methods().Len() {
			if m := s.Methods().Get(i); ruleOf(m) != nil {
				out = append(out, m)
			}
		}
	}
	slices.SortFunc(out, func(a, b protoreflect.MethodDescriptor) int { return cmp.Compare(a.FullName(), b.FullName()) })
	return out
}

func ruleOf(m protoreflect.MethodDescriptor) *annotations.HttpRule {
	rule, _ := proto.GetExtension(m.Options(), annotations.E_Http).(*annotations.HttpRule)
	return rule
}

func nameOf(m protoreflect.MethodDescriptor) string {
	return "/" + string(m.Parent().FullName()) + "/" + string(m.Name())
}

// newMessage returns an empty message of the generated Go type for d.
func newMessage(t *testing.T, d protoreflect.MessageDescriptor) proto.Message {
	t.Helper()
	made, err := protoregistry.GlobalTypes.FindMessageByName(d.FullName())
	if err != nil {
		t.Fatal(err)
	}
	return made.New().Interface()
}

// fill sets the fields of a message. text returns the value of a string field.
func fill(m protoreflect.Message, text func(protoreflect.FieldDescriptor) string) {
	switch known := m.Interface().(type) {
	case *timestamppb.Timestamp:
		known.Seconds, known.Nanos = 1_800_000_000, 5_000_000
		return
	case *durationpb.Duration:
		known.Seconds = 3600
		return
	case *fieldmaskpb.FieldMask:
		known.Paths = []string{"description", "delete_after"}
		return
	case *anypb.Any:
		_ = known.MarshalFrom(&emptypb.Empty{}) // cannot fail
		return
	}
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		f := fields.Get(i)
		if o := f.ContainingOneof(); o != nil && m.WhichOneof(o) != nil {
			continue
		}
		switch {
		case f.IsMap():
			m.Mutable(f).Map().Set(protoreflect.ValueOfString("key").MapKey(), protoreflect.ValueOfString("value"))
		case f.IsList():
			list := m.Mutable(f).List()
			if f.Message() != nil {
				fill(list.AppendMutable().Message(), text)
			} else {
				list.Append(scalar(f, text))
			}
		case f.Message() != nil:
			fill(m.Mutable(f).Message(), text)
		default:
			m.Set(f, scalar(f, text))
		}
	}
}

func scalar(f protoreflect.FieldDescriptor, text func(protoreflect.FieldDescriptor) string) protoreflect.Value {
	switch f.Kind() {
	case protoreflect.StringKind:
		return protoreflect.ValueOfString(text(f))
	case protoreflect.BoolKind:
		return protoreflect.ValueOfBool(true)
	case protoreflect.EnumKind:
		return protoreflect.ValueOfEnum(f.Enum().Values().Get(f.Enum().Values().Len() - 1).Number())
	case protoreflect.Int32Kind:
		return protoreflect.ValueOfInt32(7)
	case protoreflect.DoubleKind:
		return protoreflect.ValueOfFloat64(1.5)
	}
	// This value is too large for a JSON number to hold exactly.
	return protoreflect.ValueOfInt64(1 << 60)
}

// restRequest builds the HTTP request that calls the method m with message through the REST API.
func restRequest(t *testing.T, addr string, m protoreflect.MethodDescriptor, message proto.Message) *http.Request {
	t.Helper()
	rest := proto.Clone(message).ProtoReflect()
	var method, path string
	switch p := ruleOf(m).GetPattern().(type) {
	case *annotations.HttpRule_Get:
		method, path = "GET", p.Get
	case *annotations.HttpRule_Post:
		method, path = "POST", p.Post
	case *annotations.HttpRule_Patch:
		method, path = "PATCH", p.Patch
	case *annotations.HttpRule_Delete:
		method, path = "DELETE", p.Delete
	}
	for i := range rest.Descriptor().Fields().Len() {
		f := rest.Descriptor().Fields().Get(i)
		if in := "{" + string(f.Name()) + "}"; strings.Contains(path, in) {
			path = strings.ReplaceAll(path, in, url.PathEscape(rest.Get(f).String()))
			rest.Clear(f)
		}
	}
	var body []byte
	if ruleOf(m).GetBody() == "*" {
		var err error
		body, err = protojson.Marshal(rest.Interface())
		if err != nil {
			t.Fatal(err)
		}
	} else {
		query := url.Values{}
		addQuery(t, query, "", rest)
		path += "?" + query.Encode()
	}
	r, err := http.NewRequest(method, "http://"+addr+path, bytes.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func addQuery(t *testing.T, query url.Values, prefix string, m protoreflect.Message) {
	t.Helper()
	m.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		name := prefix + f.JSONName()
		switch {
		case f.IsList() || f.IsMap():
			t.Fatalf("%s: a query with lists", f.FullName())
		case f.Message() != nil:
			addQuery(t, query, name+".", v.Message())
		default:
			query.Set(name, v.String())
		}
		return true
	})
}

func TestREST_EveryMethodGetsItsRequest(t *testing.T) {
	const odd = `ü"<a/b%41> c`
	text := func(protoreflect.FieldDescriptor) string { return odd }
	server := guard.New(guard.Config{Log: discard})
	got := map[string]proto.Message{}
	var services []Mounted
	for desc, d := range completeServices(t) {
		service := Mounted{Desc: &grpc.ServiceDesc{ServiceName: desc.ServiceName, HandlerType: (*any)(nil)}, Rules: guard.Rules{}}
		for i := range d.Methods().Len() {
			m := d.Methods().Get(i)
			service.Rules[string(m.Name())] = guard.PublicRoute
			request, reply := newMessage(t, m.Input()), newMessage(t, m.Output())
			fill(reply.ProtoReflect(), text)
			service.Desc.Methods = append(service.Desc.Methods, grpc.MethodDesc{MethodName: string(m.Name()),
				Handler: func(_ any, _ context.Context, decode func(any) error, _ grpc.UnaryServerInterceptor) (any, error) {
					got[nameOf(m)] = request
					return reply, decode(request)
				}})
		}
		services = append(services, service)
	}
	server.Register(services...)
	server.Transcode(REST(Config{Log: discard}, services))
	addr := listen(t, server)
	for _, m := range restMethods(t) {
		want, reply := newMessage(t, m.Input()), newMessage(t, m.Output())
		fill(want.ProtoReflect(), text)
		fill(reply.ProtoReflect(), text)
		code, body := sendHTTP(t, restRequest(t, addr, m, want))
		if diff := gocmp.Diff(want, got[nameOf(m)], protocmp.Transform()); diff != "" {
			t.Errorf("%s: the request (-sent +received):\n%s", m.FullName(), diff)
		}
		decoded := newMessage(t, m.Output())
		if err := protojson.Unmarshal(body, decoded); code != http.StatusOK || err != nil || !proto.Equal(decoded, reply) {
			t.Errorf("%s: got %d %s, %v, want 200 and %v", m.FullName(), code, body, err, reply)
		}
	}
	if len(got) < 120 {
		t.Errorf("only %d methods have a path, want at least 120", len(got))
	}
}

func sendHTTP(t *testing.T, r *http.Request) (code int, body []byte) {
	t.Helper()
	got, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer got.Body.Close()
	body, err = io.ReadAll(got.Body)
	if err != nil {
		t.Fatal(err)
	}
	if got.Header.Get("X-Request-Id") == "" && got.StatusCode != http.StatusOK {
		t.Errorf("%s %s: no request ID in %v", r.Method, r.URL, got.Header)
	}
	return got.StatusCode, body
}

// httpCodes maps gRPC codes to the HTTP statuses that Yandex Cloud's REST API uses for them.
var httpCodes = map[codes.Code]int{
	codes.OK: 200, codes.InvalidArgument: 400, codes.NotFound: 404, codes.AlreadyExists: 409, codes.PermissionDenied: 403, codes.ResourceExhausted: 429,
	codes.FailedPrecondition: 400, codes.Unimplemented: 501, codes.Unavailable: 503, codes.Unauthenticated: 401,
}

// The test calls each method over gRPC and then over REST, and compares the results. Both calls use the
// same idempotency key, so that a change returns the same result twice. Half of the calls have no token.
func TestREST_MatchesGRPC(t *testing.T) {
	w := open(t)
	robot, _ := w.account(t, "robot")
	// known maps the names of request fields to the values to use for them.
	known := map[string]string{
		"folder_id": w.FolderID, "cloud_id": w.CloudID, "organization_id": w.OrganizationID,
		"service_account_id": robot, "api_endpoint_id": "iam", "role_id": "viewer",
		"type": "serviceAccount", "issuer": "https://issuer.example", "jwks_url": "https://issuer.example/keys",
		"scopes": "yc.logging.write", "policy": "", "filter": "", "page_token": "",
	}

	methods := restMethods(t)
	// Resources are first created, then used, and finally deleted.
	order := func(m protoreflect.MethodDescriptor) int {
		return strings.Count(string(m.Name()), "Delete") - strings.Count(string(m.Name()), "Create")
	}
	slices.SortStableFunc(methods, func(a, b protoreflect.MethodDescriptor) int { return cmp.Compare(order(a), order(b)) })

	succeeded := 0
	for i, m := range methods {
		known["name"] = fmt.Sprintf("rest-%d", i)
		known["resource_id"] = known[idField(strings.TrimSuffix(string(m.Parent().Name()), "Service"))]
		known["id"] = known["service_account_id"]

		for _, token := range []string{"Bearer " + w.token(t, w.key), ""} {
			request := newMessage(t, m.Input())
			fill(request.ProtoReflect(), func(f protoreflect.FieldDescriptor) string {
				if value, ok := known[string(f.Name())]; ok {
					return value
				}
				return "unknown"
			})
			fit(request.ProtoReflect())

			key := fmt.Sprint("key-", i)
			ctx := metadata.AppendToOutgoingContext(deadline(t), idempotencyHeader, key)
			r := restRequest(t, w.conn.Target(), m, request)
			r.Header.Set("Idempotency-Key", key)
			if token != "" {
				ctx = metadata.AppendToOutgoingContext(ctx, "authorization", token)
				r.Header.Set("Authorization", token)
			}

			want, got := newMessage(t, m.Output()), newMessage(t, m.Output())
			err := w.conn.Invoke(ctx, nameOf(m), request, want)
			learn(known, want.ProtoReflect())
			code, body := sendHTTP(t, r)
			// A call that returns a secret cannot be retried, because the secret is shown only once.
			if code == http.StatusConflict && err == nil {
				succeeded++
				err = w.conn.Invoke(ctx, nameOf(m), request, want)
			}

			if code != httpCodes[status.Code(err)] {
				t.Errorf("%s: got %d %s, want %v", m.FullName(), code, body, err)
				continue
			}
			if err != nil {
				sameError(t, m, status.Convert(err).Proto(), body)
				continue
			}

			succeeded++
			if err := protojson.Unmarshal(body, got); err != nil {
				t.Errorf("%s: %s: %v", m.FullName(), body, err)
			}

			// A page token contains the time of its call, so only its presence is compared.
			for _, reply := range []protoreflect.Message{want.ProtoReflect(), got.ProtoReflect()} {
				if f := reply.Descriptor().Fields().ByName("next_page_token"); f != nil && reply.Has(f) {
					reply.Set(f, protoreflect.ValueOfString("present"))
				}
			}
			if diff := gocmp.Diff(want, got, protocmp.Transform(), protocmp.IgnoreFields(&iamv1.CreateIamTokenResponse{}, "iam_token", "expires_at")); diff != "" {
				t.Errorf("%s (-gRPC +REST):\n%s", m.FullName(), diff)
			}
		}
	}

	if succeeded < 70 {
		t.Errorf("only %d calls succeeded, want at least 70", succeeded)
	}
}

// learn adds to known the IDs of the resources that the response m reports as created.
func learn(known map[string]string, m protoreflect.Message) {
	if packed, ok := m.Interface().(*anypb.Any); ok {
		if made, err := packed.UnmarshalNew(); err == nil {
			learn(known, made.ProtoReflect())
		}
		return
	}
	m.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		switch {
		case f.Name() == "id":
			name := idField(string(m.Descriptor().Name()))
			known[name] = cmp.Or(known[name], v.String())
		case f.Message() != nil && !f.IsList() && !f.IsMap():
			learn(known, v.Message())
		}
		return true
	})
}

// idField returns the name of the ID field for a message name, such as api_key_id for ApiKey.
func idField(name string) string {
	return strings.ToLower(regexp.MustCompile(`([a-z])([A-Z])`).ReplaceAllString(name, "${1}_$2")) + "_id"
}

// fit adjusts a generated list or update request so that it passes validation.
func fit(m protoreflect.Message) {
	fields := m.Descriptor().Fields()
	if f := fields.ByName("page_size"); f != nil {
		m.Set(f, protoreflect.ValueOfInt64(1))
	}
	if f := fields.ByName(maskName); f != nil {
		m.Set(f, protoreflect.ValueOfMessage((&fieldmaskpb.FieldMask{Paths: []string{"description"}}).ProtoReflect()))
	}
}

// sameError fails the test unless the REST error in body equals want, apart from the request ID.
func sameError(t *testing.T, m protoreflect.MethodDescriptor, want *statuspb.Status, body []byte) {
	t.Helper()
	got := &statuspb.Status{}
	if err := protojson.Unmarshal(body, got); err != nil {
		t.Errorf("%s: %s: %v", m.FullName(), body, err)
		return
	}
	if diff := gocmp.Diff(want, got, protocmp.Transform(), protocmp.IgnoreMessages(&errdetails.RequestInfo{})); diff != "" {
		t.Errorf("%s (-gRPC +REST):\n%s", m.FullName(), diff)
	}
}

func TestREST_RejectsBadInput(t *testing.T) {
	w := open(t)
	token := "Bearer " + w.token(t, w.key)
	for _, c := range []struct {
		method, path, body string
		status             int
		// want is a substring of the expected response.
		want string
	}{
		{"POST", "/iam/v1/tokens", `{"jwt": `, 400, "INVALID_REQUEST"},
		{"POST", "/iam/v1/tokens", `{"jwt": "x", "token": "secret"}`, 400, `unknown field \"token\"`},
		{"POST", "/iam/v1/serviceAccounts", `{"folderId": 5}`, 400, `\"folderId\" must be a string, not a number`},
		{"POST", "/iam/v1/keys", `{"keyAlgorithm": "rsa2048"}`, 400, `did you mean \"RSA_2048\"?`},
		{"GET", "/iam/v1/serviceAccounts?folder=x", "", 400, `unknown parameter \"folder\": did you mean \"folderId\"?`},
		{"GET", "/iam/v1/roles?pageSize=many", "", 400, `the parameter \"page_size\" must be a 64-bit integer`},
		{"GET", "/iam/v1/nothing", "", 404, "PATH_NOT_FOUND"},
		// For the compute service, pemba serves only the access binding methods, and only over gRPC.
		{"GET", "/compute/v1/instances", "", 404, "PATH_NOT_FOUND"},
		{"GET", "/organization-manager/v1/idp/userpools/x:listAccessBindings", "", 404, "PATH_NOT_FOUND"},
		{"PUT", "/iam/v1/roles", "{}", 405, "METHOD_NOT_ALLOWED"},
		{"POST", "/iam/v1/tokens", `{"jwt": "` + strings.Repeat("x", maxRequest) + `"}`, 413, "REQUEST_TOO_LARGE"},
	} {
		r, err := http.NewRequest(c.method, "http://"+w.conn.Target()+c.path, strings.NewReader(c.body))
		if err != nil {
			t.Fatal(err)
		}
		r.Header.Set("Authorization", token)
		got, err := http.DefaultClient.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		body, err := io.ReadAll(got.Body)
		got.Body.Close()
		if err != nil || got.StatusCode != c.status || !strings.Contains(string(body), c.want) || !json.Valid(body) || strings.Contains(string(body), "secret") {
			t.Errorf("%s %s: got %d %s, %v, want %d with %s", c.method, c.path, got.StatusCode, body, err, c.status, c.want)
		}
	}
}
