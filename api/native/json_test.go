package native

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"

	"connectrpc.com/connect"
	"github.com/getkin/kin-openapi/openapi3"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/dynamicpb"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/authz"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
)

const (
	aQuery = `"object": {"type": "doc", "id": "a"}, "permission": "view"`
	anna   = `"subject": {"type": "user", "id": "anna"}`
)

// jsonRequests has a request for every method that is served as JSON. Requests that change data give
// the same result when they are repeated.
var jsonRequests = map[string]string{
	"PermissionService/Check":           `{` + aQuery + `, ` + anna + `, "consistency": {"latest": {}}}`,
	"PermissionService/BatchCheck":      `{"items": [{` + aQuery + `, ` + anna + `}, {` + aQuery + `}]}`,
	"PermissionService/ListObjects":     `{"type": "doc", "permission": "view", ` + anna + `}`,
	"PermissionService/GetRowFilter":    `{"type": "doc", "permission": "view", ` + anna + `}`,
	"PermissionService/ListSubjects":    `{` + aQuery + `, "subjectType": "user"}`,
	"PermissionService/ListPermissions": `{"object": {"type": "doc", "id": "a"}, ` + anna + `}`,
	"PermissionService/Expand":          `{` + aQuery + `}`,
	"PermissionService/Explain":         `{"check": {` + aQuery + `, ` + anna + `}}`,
	"ReviewService/Review":              `{"target": {"type": "doc", "id": "none"}}`,
	"ReviewService/PreviewOffboarding":  `{"subject": {"type": "user", "id": "none"}}`,
	"ReviewService/Offboard":            `{"planId": "other", ` + anna + `}`,
	"CallerService/WhoAmI":              ``,
	"TupleService/Write": `{"updates": [{"operation": "OPERATION_TOUCH", "tuple": {"object": {"type": "doc", "id": "a"}, "relation": "owner", ` +
		anna + `}}]}`,
	"TupleService/Read":           `{"filter": {"type": "doc"}}`,
	"TupleService/DeleteMatching": `{"filter": {"type": "group"}, "allowBroadFilter": true}`,
	"TupleService/DeleteObject":   `{"object": {"type": "group", "id": "none"}}`,
	"TupleService/OrderUpdates": `{"updates": [{"operation": "OPERATION_TOUCH", "tuple": {"object": {"type": "doc", "id": "a"}, ` +
		`"relation": "viewer", "subject": {"type": "user", "id": "x"}}}]}`,
	"TupleService/PreviewWrite": `{"updates": [{"operation": "OPERATION_TOUCH", "tuple": {"object": {"type": "doc", "id": "a"}, ` +
		`"relation": "viewer", "subject": {"type": "user", "id": "x"}}}]}`,
	"ConsoleService/CompleteId":    `{"query": "a"}`,
	"SchemaService/ValidateSchema": `{"schema": "definition a { relation b: c }"}`,
	"TupleService/ReadChanges":     `{"startToken": "no token"}`,
	"ReplicationService/ReadIndex": `{}`,
	"TupleService/Export":          ``,
	"TupleService/Watch":           `{"startToken": "no token"}`,
	"SchemaService/WriteSchema":    `{"schema": "definition a {"}`,
	"SchemaService/ReadSchema":     `{}`,
	"SchemaService/DescribeSchema": `{}`,
	"SchemaService/DiffChecks": `{"schema": "definition user {}", "checks": [{"item": {"object": {"type": "doc", "id": "a"}, ` +
		`"permission": "view", "subject": {"type": "user", "id": "ann"}}}]}`,
	"SchemaService/DiffSchema":          `{"schema": "definition user {}"}`,
	"SchemaService/ListSchemaVersions":  `{}`,
	"TenantService/CreateTenant":        `{"name": "_reserved"}`,
	"TenantService/ListTenants":         `{}`,
	"TenantService/GetTenantQuota":      `{"tenant": "default"}`,
	"TenantService/SetTenantQuota":      `{"tenant": "default", "unlimited": true}`,
	"TenantService/DeleteTenant":        `{"name": "none"}`,
	"MigrationService/BeginRestore":     `{"tenant": "default", "source": "a"}`,
	"MigrationService/FinishRestore":    `{"tenant": "none", "source": "a"}`,
	"MigrationService/ImportStore":      `{"tenant": "default", "model": {"id": "a"}}`,
	"MigrationService/GetMigration":     `{"tenant": "none"}`,
	"MigrationService/WriteMigration":   `{"run_id": "a"}`,
	"SyncService/RegisterSync":          `{"name": "shop", "shapes": ["group#member@user"]}`,
	"SyncService/ListSyncs":             `{}`,
	"SyncService/ReleaseSync":           `{"name": "shop"}`,
	"SyncService/RemoveSync":            `{"name": "none"}`,
	"SyncService/ReportSync":            `{"syncFence": {"name": "none", "registrationId": "r"}, "faults": ["a query fails"]}`,
	"SyncService/ResumeSync":            `{"name": "none"}`,
	"AuditService/ReadAuditTrail":       `{"cursor": "no token"}`,
	"ClusterService/GetStatus":          `{}`,
	"NodeInfoService/Diagnose":          `{}`,
	"NodeInfoService/Discover":          `{}`,
	"ClusterService/Backup":             `{}`,
	"ClusterService/RemoveNode":         `{"nodeId": "none"}`,
	"ClusterService/PromoteNode":        `{"nodeId": "none"}`,
	"ClusterService/DemoteNode":         `{"nodeId": "none"}`,
	"ClusterService/TransferLeadership": `{"nodeId": "none"}`,
	"ClusterService/ResetTime":          `{}`,
	"ClusterService/HoldFeatureLevel":   `{"release": true}`,
}

// shortName returns the path of a method without its package, as SERVICE/METHOD.
func shortName(path string) string { return path[strings.LastIndexByte(path, '.')+1:] }

// An outcome is the result of a call as a client sees it: the messages as JSON, and the error code.
type outcome struct {
	Messages []any
	Error    string
}

// volatile lists the JSON names of the fields whose values differ from call to call.
var volatile = map[string]bool{"consistencyToken": true, "decisionTime": true, "cost": true, "cursor": true, "text": true,
	"validStartTime": true, "lastContactAge": true,
	"commitIndex": true, "appliedRevision": true, "lastLogIndex": true, "logSizeBytes": true, "diskFreeBytes": true, "memoryUsedBytes": true, "data": true,
	"serverTime": true, "registrationId": true, "age": true}

func (o *outcome) add(t *testing.T, m proto.Message) {
	t.Helper()
	text, err := protojson.MarshalOptions{EmitDefaultValues: true}.Marshal(m)
	if err != nil {
		t.Fatal(err)
	}
	o.addText(t, text)
}

func (o *outcome) addText(t *testing.T, text []byte) {
	t.Helper()
	var message map[string]any
	if err := json.Unmarshal(text, &message); err != nil {
		t.Fatalf("%s: %v", text, err)
	}
	o.Messages = append(o.Messages, withoutVolatile(message))
}

// withoutVolatile returns a decoded JSON value without the fields that are listed in volatile.
func withoutVolatile(value any) any {
	switch value := value.(type) {
	case map[string]any:
		for name, field := range value {
			if volatile[name] {
				delete(value, name)
			} else {
				withoutVolatile(field)
			}
		}
	case []any:
		for _, element := range value {
			withoutVolatile(element)
		}
	}
	return value
}

// jsonMethod is a method under test.
type jsonMethod struct {
	protoreflect.MethodDescriptor
	path, request string
}

func (m jsonMethod) message(t *testing.T) *dynamicpb.Message {
	t.Helper()
	r := dynamicpb.NewMessage(m.Input())
	if m.request != "" {
		if err := protojson.Unmarshal([]byte(m.request), r); err != nil {
			t.Fatalf("%s: %v", m.path, err)
		}
	}
	return r
}

func (m jsonMethod) overGRPC(t *testing.T, conn *grpc.ClientConn) (o outcome) {
	t.Helper()
	stream, err := conn.NewStream(deadline(t), &grpc.StreamDesc{ServerStreams: true}, m.path)
	if err == nil {
		err = errors.Join(stream.SendMsg(m.message(t)), stream.CloseSend())
	}
	for err == nil {
		reply := dynamicpb.NewMessage(m.Output())
		err = stream.RecvMsg(reply)
		if err == nil {
			o.add(t, reply)
		}
	}
	if !errors.Is(err, io.EOF) {
		o.Error = connect.Code(status.Code(err)).String()
	}
	return o
}

func (m jsonMethod) withConnect(t *testing.T, url string, options ...connect.ClientOption) (o outcome) {
	t.Helper()
	options = append(options, connect.WithSchema(m.MethodDescriptor), connect.WithResponseInitializer(func(_ connect.Spec, reply any) error {
		*reply.(*dynamicpb.Message) = *dynamicpb.NewMessage(m.Output())
		return nil
	}))
	client := connect.NewClient[dynamicpb.Message, dynamicpb.Message](http.DefaultClient, url+m.path, options...)
	var err error
	if m.IsStreamingServer() {
		var stream *connect.ServerStreamForClient[dynamicpb.Message]
		stream, err = client.CallServerStream(deadline(t), connect.NewRequest(m.message(t)))
		if err == nil {
			defer stream.Close()
			for stream.Receive() {
				o.add(t, stream.Msg())
			}
			err = stream.Err()
		}
	} else {
		var reply *connect.Response[dynamicpb.Message]
		reply, err = client.CallUnary(deadline(t), connect.NewRequest(m.message(t)))
		if err == nil {
			o.add(t, reply.Msg)
		}
	}
	if err != nil {
		o.Error = connect.CodeOf(err).String()
	}
	return o
}

// post sends plain JSON, as curl does, and checks that the response matches openapi.json.
func (m jsonMethod) post(t *testing.T, url, accept string) (*http.Response, []byte) {
	t.Helper()
	r, err := http.NewRequestWithContext(deadline(t), "POST", url+m.path, strings.NewReader(m.request))
	if err != nil {
		t.Fatal(err)
	}
	r.Header = http.Header{"Content-Type": {"application/x-www-form-urlencoded"}, "Accept": {accept}}
	reply, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer reply.Body.Close()
	body, err := io.ReadAll(reply.Body)
	if err != nil {
		t.Fatal(err)
	}
	m.isDescribed(t, reply, body)
	return reply, body
}

func (m jsonMethod) asPlainJSON(t *testing.T, url, accept string) (o outcome) {
	t.Helper()
	reply, body := m.post(t, url, accept)
	type failed struct{ Code, Message string }
	if reply.Header.Get("Content-Type") == "application/json" {
		var e failed
		if err := json.Unmarshal(body, &e); reply.StatusCode != http.StatusOK && err == nil {
			return outcome{Error: e.Code}
		}
		o.addText(t, body)
		return o
	}
	for line := range bytes.Lines(body) {
		var l struct {
			Result json.RawMessage
			Error  *failed
		}
		switch err := json.Unmarshal(line, &l); {
		case err != nil:
			t.Errorf("%s: %s: %v", m.path, line, err)
		case l.Error != nil:
			o.Error = l.Error.Code
		default:
			o.addText(t, l.Result)
		}
	}
	return o
}

// described returns the parsed OpenAPI description.
var described = sync.OnceValues(func() (*openapi3.T, error) { return openapi3.NewLoader().LoadFromData(description) })

// isDescribed fails the test unless a plain JSON response matches its schema in openapi.json, which omits the internal methods.
func (m jsonMethod) isDescribed(t *testing.T, reply *http.Response, body []byte) {
	t.Helper()
	if strings.HasPrefix(m.path, "/pemba.internalapi.") {
		return
	}
	doc, err := described()
	if err != nil {
		t.Fatal(err)
	}
	path := doc.Paths.Find(m.path)
	if path == nil || path.Post == nil {
		t.Errorf("%s is not described", m.path)
		return
	}
	response := path.Post.Responses.Status(reply.StatusCode)
	if response == nil {
		response = path.Post.Responses.Default()
	}
	content := response.Value.Content[reply.Header.Get("Content-Type")]
	if content == nil {
		t.Fatalf("%s: status %d with %v is not described", m.path, reply.StatusCode, reply.Header)
	}
	for line := range bytes.Lines(body) {
		var value any
		if err := json.Unmarshal(line, &value); err != nil {
			t.Errorf("%s: %v", line, err)
		}
		if err := content.Schema.Value.VisitJSON(value); err != nil {
			t.Errorf("%s: %s is not as described: %v", m.path, line, err)
		}
	}
}

// serveJSON returns a server with testSchema and two tuples, and its URL.
func serveJSON(t *testing.T, g guard.Config) (f *fixture, url string) {
	t.Helper()
	g.MaxReads = 64
	f, _ = serverWith(t, t.TempDir(), g, func(*Config) {}, authz.Options{})
	if g.Authenticator == nil {
		if _, err := f.schemas.WriteSchema(deadline(t), &pembav1.WriteSchemaRequest{Schema: testSchema}); err != nil {
			t.Fatal(err)
		}
		f.touch(t, "doc:a#owner@user:anna", "doc:b#viewer@user:anna")
	}
	return f, "http://" + f.conn.Target()
}

func TestJSON_EveryMethodMatchesGRPC(t *testing.T) {
	f, url := serveJSON(t, guard.Config{})
	served, public, succeeded := 0, 0, 0
	for _, s := range jsonServices {
		d, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(s.ServiceName))
		if err != nil {
			t.Fatal(err)
		}

		methods := d.(protoreflect.ServiceDescriptor).Methods()
		for i := range methods.Len() {
			m := jsonMethod{MethodDescriptor: methods.Get(i), path: "/" + s.ServiceName + "/" + string(methods.Get(i).Name())}
			var ok bool
			m.request, ok = jsonRequests[shortName(m.path)]
			if m.IsStreamingClient() {
				continue
			}

			served++
			if strings.HasPrefix(m.path, "/pemba.v1.") {
				public++
			}
			if !ok {
				t.Errorf("there is no request for %s", m.path)
			}

			want := m.overGRPC(t, f.conn)
			if want.Error == "" {
				succeeded++
			}
			if got := m.asPlainJSON(t, url, "*/*"); got.Error != want.Error || len(got.Messages) > 1 || (len(want.Messages) == 1 && !cmp.Equal(want, got)) {
				t.Errorf("%s, one document (-gRPC +got):\n%s", m.path, cmp.Diff(want, got))
			}

			for name, got := range map[string]outcome{
				"plain JSON": m.asPlainJSON(t, url, jsonLines),
				"Connect":    m.withConnect(t, url),
				"with JSON":  m.withConnect(t, url, connect.WithProtoJSON()),
				"gRPC-Web":   m.withConnect(t, url, connect.WithGRPCWeb()),
			} {
				if diff := cmp.Diff(want, got); diff != "" {
					t.Errorf("%s, %s (-gRPC +got):\n%s", m.path, name, diff)
				}
			}
		}
	}

	doc, err := described()
	if err != nil {
		t.Fatal(err)
	}
	for path, item := range doc.Paths.Map() {
		if text := item.Post.Description; !strings.HasSuffix(text, "Stability: stable.") && !strings.HasSuffix(text, "Stability: beta.") {
			t.Errorf("%s: got the description %q, want it to end with the stability", path, text)
		}
	}
	if paths := slices.DeleteFunc(doc.Paths.InMatchingOrder(), func(p string) bool { return strings.HasPrefix(p, "/pemba.iam.v1.") }); len(paths) != public {
		t.Errorf("%d public methods are served, but others are described: %v", public, paths)
	}

	if served != len(jsonRequests) || succeeded < 15 {
		t.Errorf("%d methods are served, and %d calls succeeded, want %d and at least 15", served, succeeded, len(jsonRequests))
	}
}

// Over plain JSON, a watch stays open and delivers each change at once, as one line.
func TestJSON_WatchIsAStreamOfLines(t *testing.T) {
	f, url := serveJSON(t, guard.Config{})
	ctx, cancel := context.WithCancel(deadline(t))
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, "POST", url+"/pemba.v1.TupleService/Watch", nil)
	if err != nil {
		t.Fatal(err)
	}
	reply, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer reply.Body.Close()
	lines := bufio.NewScanner(reply.Body)
	for sent := false; lines.Scan(); sent = true {
		if strings.Contains(lines.Text(), "eve") {
			return
		}
		if !sent {
			f.touch(t, "doc:c#owner@user:eve")
		}
	}
	t.Errorf("the watch ended: %v", lines.Err())
}

func TestJSON_RejectsBadInput(t *testing.T) {
	_, url := serveJSON(t, guard.Config{Authenticator: guard.Keys(func(key string) (string, bool) { return "app", key == "right" })})
	for _, c := range []struct {
		method, path, body, key string
		status                  int
		// want is a substring of the expected response body.
		want string
	}{
		{"POST", "PermissionService/Check", `{"consistncy": {"latest": {}}}`, "right", 400, `unknown field \"consistncy\"`},
		{"POST", "PermissionService/Check", `{`, "right", 400, `{"code":"invalid_argument"`},
		{"POST", "PermissionService/Check", `{"object": "doc:a"}`, "right", 400, `\"object\" must be an object, not a string: its fields are type, id`},
		{"POST", "TupleService/Read", `{"fillter": 1}`, "right", 400, `did you mean \"filter\"?`},
		{"POST", "TupleService/Read", `{}`, "wrong", 401, `{"code":"unauthenticated"`},
		{"POST", "PermissionService/Check", `{`, "", 401, `{"code":"unauthenticated"`},
		{"POST", "PermissionService/Chekc", `{}`, "right", 404, `{"code":"not_found"`},
		{"GET", "PermissionService/Check", ``, "right", 405, `use POST`},
		{"GET", "TupleService/Read", ``, "right", 405, `use POST`},
		{"POST", "PermissionService/StreamCheck", `{}`, "right", 400, "only over gRPC"},
		{"POST", "TupleService/Import", `{}`, "right", 400, "only over gRPC"},
		{"POST", "NoService/Check", `{}`, "right", 404, "PATH_NOT_FOUND"},
	} {
		r, err := http.NewRequest(c.method, url+"/pemba.v1."+c.path, strings.NewReader(c.body))
		if err != nil {
			t.Fatal(err)
		}
		r.Header.Set("Authorization", "Bearer "+c.key)
		reply, err := http.DefaultClient.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		body, err := io.ReadAll(reply.Body)
		reply.Body.Close()
		if err != nil || reply.StatusCode != c.status || !strings.Contains(string(body), c.want) || !json.Valid(body) {
			t.Errorf("%s %s %s: got %d %s, %v, want %d with %s", c.method, c.path, c.body, reply.StatusCode, body, err, c.status, c.want)
		}
		if allow := reply.Header.Get("Allow"); (allow == "POST") != (c.status == http.StatusMethodNotAllowed) {
			t.Errorf("got %s %s: allows %q, want POST exactly with status 405", c.method, c.path, allow)
		}
	}
}
