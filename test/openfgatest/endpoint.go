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
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	_ "github.com/openfga/api/proto/authzen/v1" // MethodOf finds the RPCs in the registry.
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
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/testnode"
)

// An Endpoint is a client for a server's OpenFGA and AuthZEN APIs. Its methods report failures to T.
type Endpoint struct {
	T    testing.TB
	URL  string
	Conn *grpc.ClientConn
	API  fga.OpenFGAServiceClient
}

// Open starts a node that is closed when the test ends. It returns a client for the node, and the node
// itself.
func Open(t testing.TB, c server.Config) (*Endpoint, *server.Server) {
	t.Helper()
	storage := testnode.NewStorage(t)
	c.DataDir = storage.DataDir
	c.Log = harness.Discard
	c.Database = server.DatabaseConfig{URL: storage.DatabaseURL, EvictImmediately: storage.EvictImmediately}
	node, err := server.Open(t.Context(), c)
	harness.NoError(t, err)
	t.Cleanup(func() { harness.NoError(t, node.Close()) })
	return Dial(t, node.Addr(), node.Addr()), node
}

// Dial returns a client of a running server. It is closed when the test ends.
func Dial(t testing.TB, grpcAddr, httpAddr string) *Endpoint {
	t.Helper()
	conn, err := grpc.NewClient(grpcAddr, grpc.WithTransportCredentials(insecure.NewCredentials()))
	harness.NoError(t, err)
	t.Cleanup(func() {
		conn.Close()
		http.DefaultClient.CloseIdleConnections()
	})
	return &Endpoint{t, "http://" + httpAddr, conn, fga.NewOpenFGAServiceClient(conn)}
}

// In returns a copy of e that reports failures to t, for a subtest or one input of a fuzz test.
func (e *Endpoint) In(t testing.TB) *Endpoint {
	copied := *e
	copied.T = t
	return &copied
}

// KeysFile writes a temporary API keys file and returns its path. Each line has the form "NAME RESTRICTIONS",
// and defines a key whose secret is KeyOf(NAME).
func KeysFile(t testing.TB, lines ...string) string {
	file := filepath.Join(t.TempDir(), "keys")
	WriteKeys(t, file, lines...)
	return file
}

// KeyOf returns the secret of the named key in a file that KeysFile or WriteKeys wrote.
func KeyOf(name string) string { return "a-key-for-tests-of-" + name }

// ModelOf parses a model written in OpenFGA's modeling language, and returns a request that writes it to the
// given OpenFGA store.
func ModelOf(t testing.TB, store, text string) *fga.WriteAuthorizationModelRequest {
	t.Helper()
	m, err := transformer.TransformDSLToProto("model\n  schema 1.1\n" + text)
	harness.NoError(t, err)
	return &fga.WriteAuthorizationModelRequest{
		StoreId:         store,
		SchemaVersion:   m.GetSchemaVersion(),
		TypeDefinitions: m.GetTypeDefinitions(),
		Conditions:      m.GetConditions(),
	}
}

// CreateStore creates an OpenFGA store and writes the model in text to it. It returns the IDs of the store
// and the model.
func (e *Endpoint) CreateStore(ctx context.Context, text string) (store, model string) {
	e.T.Helper()
	created, err := e.API.CreateStore(ctx, &fga.CreateStoreRequest{Name: "test"})
	harness.NoError(e.T, err)
	written, err := e.API.WriteAuthorizationModel(ctx, ModelOf(e.T, created.GetId(), text))
	harness.NoError(e.T, err)
	return created.GetId(), written.GetAuthorizationModelId()
}

// KeyFrom parses "object#relation@user".
func KeyFrom(text string) *fga.TupleKey {
	object, rest, _ := strings.Cut(text, "#")
	relation, user, _ := strings.Cut(rest, "@")
	return &fga.TupleKey{Object: object, Relation: relation, User: user}
}

// MethodOf returns the descriptor of the OpenFGA or AuthZEN method with the given name.
func MethodOf(t testing.TB, name string) protoreflect.MethodDescriptor {
	t.Helper()
	for _, service := range []string{"openfga.v1.OpenFGAService.", "authzen.v1.AuthZenService."} {
		if d, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(service + name)); err == nil {
			return d.(protoreflect.MethodDescriptor)
		}
	}
	t.Fatalf("got the method %s, want one of OpenFGA or AuthZEN", name)
	return nil
}

// A Reply is a gRPC or HTTP response, in a form that lets tests compare the two protocols.
type Reply struct {
	// Status is the status of an HTTP response.
	Status int
	// Name is the name of the error in an HTTP response.
	Name string
	// Code is the status of a gRPC response.
	Code codes.Code
	// Message is the text of the error, or "" after a success.
	Message string
	// Body holds the response messages as JSON with sorted keys, one message per line.
	Body string
	// Header returns a header of the response.
	Header func(name string) string
}

// A Protocol calls an API method over either gRPC or HTTP. The request is given as JSON.
type Protocol func(e *Endpoint, method, request string, headers map[string]string) Reply

// Protocols holds both protocols by name.
var Protocols = map[string]Protocol{"gRPC": (*Endpoint).OverGRPC, "HTTP": (*Endpoint).OverHTTP}

// OverGRPC is the Protocol that calls an RPC over gRPC.
func (e *Endpoint) OverGRPC(method, request string, headers map[string]string) Reply {
	e.T.Helper()
	m := MethodOf(e.T, method)
	in := dynamicpb.NewMessage(m.Input())
	harness.NoError(e.T, protojson.Unmarshal([]byte(request), in))

	ctx := metadata.NewOutgoingContext(e.T.Context(), metadata.New(headers))
	stream, err := e.Conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, fmt.Sprintf("/%s/%s", m.Parent().FullName(), m.Name()))
	harness.NoError(e.T, err)
	// Ignore errors from these two calls, because RecvMsg reports them too.
	_ = stream.SendMsg(in)
	_ = stream.CloseSend()

	format := protojson.MarshalOptions{EmitUnpopulated: m.ParentFile().Package() == "openfga.v1", EmitDefaultValues: true}
	var bodies []string
	for {
		out := dynamicpb.NewMessage(m.Output())
		err = stream.RecvMsg(out)
		if err != nil {
			break
		}

		text, err := format.Marshal(out)
		harness.NoError(e.T, err)
		if m.IsStreamingServer() {
			text = fmt.Appendf(nil, `{"result":%s}`, text)
		}
		bodies = append(bodies, string(text))
	}

	header, _ := stream.Header()
	r := Reply{Body: normalize(e.T, strings.Join(bodies, "")), Header: func(name string) string { return strings.Join(header.Get(name), ",") }}
	if !errors.Is(err, io.EOF) {
		r.Code = status.Code(err)
		r.Message = status.Convert(err).Message()
	}
	return r
}

var pathVariable = regexp.MustCompile(`\{\w+\}`)

// OverHTTP is the Protocol that calls an RPC at its HTTP path.
func (e *Endpoint) OverHTTP(method, request string, headers map[string]string) Reply {
	e.T.Helper()
	var fields map[string]any
	harness.NoError(e.T, json.Unmarshal([]byte(request), &fields))
	rule := proto.GetExtension(MethodOf(e.T, method).Options(), annotations.E_Http).(*annotations.HttpRule)
	// The rule has a oneof with one field per HTTP method, such as "get". Use the name of the field that is
	// set.
	verb := strings.ToUpper(string(rule.ProtoReflect().WhichOneof(rule.ProtoReflect().Descriptor().Oneofs().Get(0)).Name()))
	template := cmp.Or(rule.GetGet(), rule.GetPost(), rule.GetPut(), rule.GetPatch(), rule.GetDelete())
	// Substitute the request's fields for the variables in the path, and remove those fields from the
	// request.
	path := pathVariable.ReplaceAllStringFunc(template, func(name string) string {
		name = strings.Trim(name, "{}")
		defer delete(fields, name)
		return url.PathEscape(fmt.Sprint(fields[name]))
	})
	if rule.GetBody() == "" {
		query := url.Values{}
		for name, value := range fields {
			query.Set(name, fmt.Sprint(value))
		}
		return e.Send(verb, path+"?"+query.Encode(), "", headers)
	}
	body, err := json.Marshal(fields)
	harness.NoError(e.T, err)
	return e.Send(verb, path, string(body), headers)
}

// Send sends a request over HTTP.
func (e *Endpoint) Send(verb, path, body string, headers map[string]string) Reply {
	e.T.Helper()
	request, err := http.NewRequestWithContext(e.T.Context(), verb, e.URL+path, strings.NewReader(body))
	harness.NoError(e.T, err)
	request.Header.Set("Content-Type", "application/json")
	for name, value := range headers {
		request.Header.Set(name, value)
	}
	request.Host = headers["host"]

	response, err := http.DefaultClient.Do(request)
	harness.NoError(e.T, err)
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	harness.NoError(e.T, err)

	r := Reply{Status: response.StatusCode, Header: response.Header.Get}
	if r.Status < http.StatusBadRequest {
		r.Body = normalize(e.T, string(text))
		return r
	}

	var failure struct {
		Code, Message string
		// Error is set instead of Code and Message if a stream fails.
		Error struct{ Message string }
	}
	if json.Unmarshal(text, &failure) != nil {
		e.T.Fatalf("%s %s: got the status %d with %q, want an error in JSON", verb, path, r.Status, text)
	}
	r.Name = cmp.Or(failure.Code, "stream")
	r.Message = cmp.Or(failure.Message, failure.Error.Message)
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
		harness.NoError(t, decoder.Decode(&value))
		harness.NoError(t, encoder.Encode(value))
	}
	return strings.TrimSpace(out.String())
}

// Bearer returns the header that authenticates a request with the named key.
func Bearer(name string) map[string]string {
	return map[string]string{"authorization": "Bearer " + KeyOf(name)}
}

// As returns a context whose gRPC calls use the named key.
func As(ctx context.Context, name string) context.Context {
	return metadata.NewOutgoingContext(ctx, metadata.New(Bearer(name)))
}

// WriteKeys atomically replaces an API keys file. Each line has the form "NAME RESTRICTIONS".
func WriteKeys(t testing.TB, file string, lines ...string) {
	t.Helper()
	var text []byte
	for _, line := range lines {
		name, restrictions, _ := strings.Cut(line, " ")
		text = fmt.Appendf(text, "%s %x %s\n", name, sha256.Sum256([]byte(KeyOf(name))), restrictions)
	}
	harness.NoError(t, os.WriteFile(file+".new", text, 0o600))
	harness.NoError(t, os.Rename(file+".new", file))
}
