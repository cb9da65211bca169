package openfgatest

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	_ "github.com/openfga/api/proto/authzen/v1"
	fga "github.com/openfga/api/proto/openfga/v1"
	"github.com/openfga/language/pkg/go/transformer"
	"google.golang.org/genproto/googleapis/api/annotations"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/dynamicpb"

	"github.com/pemba-authz/pemba/server"
)

// An endpoint is a server with OpenFGA's API.
type endpoint struct {
	t    testing.TB
	url  string
	conn *grpc.ClientConn
	api  fga.OpenFGAServiceClient
}

// open starts a node that ends with the test.
func open(t testing.TB, c server.Config) (*endpoint, *server.Server) {
	t.Helper()
	c.DataDir, c.Log = t.TempDir(), slog.New(slog.DiscardHandler)
	node, err := server.Open(t.Context(), c)
	must(t, err)
	t.Cleanup(func() { must(t, node.Close()) })
	return dial(t, node.Addr(), node.Addr()), node
}

func dial(t testing.TB, grpcAddr, httpAddr string) *endpoint {
	t.Helper()
	conn, err := grpc.NewClient(grpcAddr, grpc.WithTransportCredentials(insecure.NewCredentials()))
	must(t, err)
	t.Cleanup(func() {
		conn.Close()
		http.DefaultClient.CloseIdleConnections()
	})
	return &endpoint{t, "http://" + httpAddr, conn, fga.NewOpenFGAServiceClient(conn)}
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// keysFile returns a file of keys. Each line is "NAME RESTRICTIONS", and the key is keyOf(NAME).
func keysFile(t testing.TB, lines ...string) string {
	file := filepath.Join(t.TempDir(), "keys")
	writeKeys(t, file, lines...)
	return file
}

func keyOf(name string) string { return "a-key-for-tests-of-" + name }

// modelOf translates a model from OpenFGA's language.
func modelOf(t testing.TB, store, text string) *fga.WriteAuthorizationModelRequest {
	t.Helper()
	m, err := transformer.TransformDSLToProto("model\n  schema 1.1\n" + text)
	must(t, err)
	return &fga.WriteAuthorizationModelRequest{StoreId: store, SchemaVersion: m.GetSchemaVersion(), TypeDefinitions: m.GetTypeDefinitions(), Conditions: m.GetConditions()}
}

// createStore creates a store with a model, and returns their IDs.
func (e *endpoint) createStore(ctx context.Context, text string) (store, model string) {
	e.t.Helper()
	created, err := e.api.CreateStore(ctx, &fga.CreateStoreRequest{Name: "test"})
	must(e.t, err)
	written, err := e.api.WriteAuthorizationModel(ctx, modelOf(e.t, created.GetId(), text))
	must(e.t, err)
	return created.GetId(), written.GetAuthorizationModelId()
}

// keyFrom parses "object#relation@user".
func keyFrom(text string) *fga.TupleKey {
	object, rest, _ := strings.Cut(text, "#")
	relation, user, _ := strings.Cut(rest, "@")
	return &fga.TupleKey{Object: object, Relation: relation, User: user}
}

// methodOf returns an RPC of either API by its name.
func methodOf(t testing.TB, name string) protoreflect.MethodDescriptor {
	t.Helper()
	for _, service := range []string{"openfga.v1.OpenFGAService.", "authzen.v1.AuthZenService."} {
		if d, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(service + name)); err == nil {
			return d.(protoreflect.MethodDescriptor)
		}
	}
	t.Fatalf("there is no method %s", name)
	return nil
}

// A reply is a response in either protocol.
type reply struct {
	status  int        // HTTP
	name    string     // of the error, over HTTP
	code    codes.Code // gRPC
	message string     // of the error
	body    string     // JSON with sorted keys, a line for each message
	header  func(name string) string
}

// A protocol sends a request, written in JSON, to an RPC.
type protocol func(e *endpoint, method, request string, headers map[string]string) reply

var protocols = map[string]protocol{"gRPC": (*endpoint).overGRPC, "HTTP": (*endpoint).overHTTP}

func (e *endpoint) overGRPC(method, request string, headers map[string]string) reply {
	e.t.Helper()
	m := methodOf(e.t, method)
	in := dynamicpb.NewMessage(m.Input())
	must(e.t, protojson.Unmarshal([]byte(request), in))
	ctx := metadata.NewOutgoingContext(e.t.Context(), metadata.New(headers))
	stream, err := e.conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, fmt.Sprintf("/%s/%s", m.Parent().FullName(), m.Name()))
	must(e.t, err)
	_, _ = stream.SendMsg(in), stream.CloseSend() // RecvMsg returns their errors
	format := protojson.MarshalOptions{EmitUnpopulated: m.ParentFile().Package() == "openfga.v1", EmitDefaultValues: true}
	var bodies []string
	for {
		out := dynamicpb.NewMessage(m.Output())
		if err = stream.RecvMsg(out); err != nil {
			break
		}
		text, err := format.Marshal(out)
		must(e.t, err)
		if m.IsStreamingServer() {
			text = fmt.Appendf(nil, `{"result":%s}`, text)
		}
		bodies = append(bodies, string(text))
	}
	header, _ := stream.Header()
	r := reply{body: normalize(e.t, strings.Join(bodies, "")), header: func(name string) string { return strings.Join(header.Get(name), ",") }}
	if !errors.Is(err, io.EOF) {
		r.code, r.message = status.Code(err), status.Convert(err).Message()
	}
	return r
}

var pathVariable = regexp.MustCompile(`\{\w+\}`)

func (e *endpoint) overHTTP(method, request string, headers map[string]string) reply {
	e.t.Helper()
	var fields map[string]any
	must(e.t, json.Unmarshal([]byte(request), &fields))
	rule := proto.GetExtension(methodOf(e.t, method).Options(), annotations.E_Http).(*annotations.HttpRule)
	verb := strings.ToUpper(string(rule.ProtoReflect().WhichOneof(rule.ProtoReflect().Descriptor().Oneofs().Get(0)).Name()))
	path := pathVariable.ReplaceAllStringFunc(cmp.Or(rule.GetGet(), rule.GetPost(), rule.GetPut(), rule.GetPatch(), rule.GetDelete()), func(name string) string {
		name = strings.Trim(name, "{}")
		defer delete(fields, name)
		return url.PathEscape(fmt.Sprint(fields[name]))
	})
	if rule.GetBody() == "" {
		query := url.Values{}
		for name, value := range fields {
			query.Set(name, fmt.Sprint(value))
		}
		return e.send(verb, path+"?"+query.Encode(), "", headers)
	}
	body, err := json.Marshal(fields)
	must(e.t, err)
	return e.send(verb, path, string(body), headers)
}

// send sends a request over HTTP.
func (e *endpoint) send(verb, path, body string, headers map[string]string) reply {
	e.t.Helper()
	request, err := http.NewRequestWithContext(e.t.Context(), verb, e.url+path, strings.NewReader(body))
	must(e.t, err)
	request.Header.Set("Content-Type", "application/json")
	for name, value := range headers {
		request.Header.Set(name, value)
	}
	request.Host = headers["host"]
	response, err := http.DefaultClient.Do(request)
	must(e.t, err)
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	must(e.t, err)
	r := reply{status: response.StatusCode, header: response.Header.Get}
	if r.status < http.StatusBadRequest {
		r.body = normalize(e.t, string(text))
		return r
	}
	var failure struct {
		Code, Message string
		Error         struct{ Message string } // of a stream
	}
	if json.Unmarshal(text, &failure) != nil {
		e.t.Fatalf("%s %s: status %d with %q", verb, path, r.status, text)
	}
	r.name, r.message = cmp.Or(failure.Code, "stream"), cmp.Or(failure.Message, failure.Error.Message)
	return r
}

// normalize returns each JSON value on one line, with sorted keys.
func normalize(t testing.TB, values string) string {
	t.Helper()
	var out bytes.Buffer
	encoder := json.NewEncoder(&out)
	encoder.SetEscapeHTML(false)
	for decoder := json.NewDecoder(strings.NewReader(values)); decoder.More(); {
		var value any
		must(t, decoder.Decode(&value))
		must(t, encoder.Encode(value))
	}
	return strings.TrimSpace(out.String())
}

func bearer(name string) map[string]string {
	return map[string]string{"authorization": "Bearer " + keyOf(name)}
}

func as(ctx context.Context, name string) context.Context {
	return metadata.NewOutgoingContext(ctx, metadata.New(bearer(name)))
}

func writeKeys(t testing.TB, file string, lines ...string) {
	t.Helper()
	var text []byte
	for _, line := range lines {
		name, restrictions, _ := strings.Cut(line, " ")
		text = fmt.Appendf(text, "%s %x %s\n", name, sha256.Sum256([]byte(keyOf(name))), restrictions)
	}
	must(t, os.WriteFile(file+".new", text, 0o600))
	must(t, os.Rename(file+".new", file))
}
