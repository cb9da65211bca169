package server

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	reflectionpb "google.golang.org/grpc/reflection/grpc_reflection_v1"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/dynamicpb"
	"google.golang.org/protobuf/types/known/emptypb"

	iampb "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
	"github.com/pemba-authz/pemba/test/harness"
)

// A client is a test's connection to a server.
type client struct {
	t    *testing.T
	conn *grpc.ClientConn
}

func dial(t *testing.T, s *Server, options ...grpc.DialOption) client {
	t.Helper()
	if len(options) == 0 {
		options = append(options, grpc.WithTransportCredentials(insecure.NewCredentials()))
	}
	conn, err := grpc.NewClient(s.Addr(), options...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return client{t, conn}
}

// as returns a context that sends a bearer token, unless the token is empty.
func (c client) as(token string) context.Context {
	ctx, cancel := context.WithTimeout(c.t.Context(), 2*time.Minute)
	c.t.Cleanup(cancel)
	if token == "" {
		return ctx
	}
	return metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer "+token)
}

// callEmpty sends an empty request and returns why it failed, or the zero value if it succeeded.
func (c client) callEmpty(token, method string) *errdetails.ErrorInfo {
	c.t.Helper()
	if _, err := c.send(token, method, &emptypb.Empty{}); err != nil {
		return infoOf(err)
	}
	return &errdetails.ErrorInfo{}
}

// send sends a request and returns the first response, encoded.
func (c client) send(token, method string, request proto.Message) (reply string, err error) {
	return c.sendIn(c.as(token), method, request)
}

func (c client) sendIn(ctx context.Context, method string, request proto.Message) (encoded string, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := c.conn.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, method)
	if err != nil {
		return "", err
	}
	if err = stream.SendMsg(request); err != nil && !errors.Is(err, io.EOF) {
		return "", err
	}
	_ = stream.CloseSend() // fails only if the stream has ended
	reply := &emptypb.Empty{}
	if err = stream.RecvMsg(reply); errors.Is(err, io.EOF) {
		err = nil
	}
	return string(reply.ProtoReflect().GetUnknown()), err
}

// everyField has a plausible value for the common fields of requests. Each method's request takes
// the fields that it knows.
const everyField = `{
	"tenant": "TENANT", "new_tenant": "TENANT", "name": "TENANT", "start": {"tenant": "TENANT"}, "source": "backup", "schema": "definition user {}",
	"object": {"type": "doc", "id": "a"}, "permission": "viewer", "subject": {"type": "user", "id": "ann"}, "type": "doc", "subject_type": "user",
	"check": {"tenant": "TENANT", "object": {"type": "doc", "id": "a"}, "permission": "viewer", "subject": {"type": "user", "id": "ann"}},
	"items": [{"object": {"type": "doc", "id": "a"}, "permission": "viewer", "subject": {"type": "user", "id": "ann"}}], "filter": {"type": "doc"},
	"updates": [{"operation": "OPERATION_TOUCH", "tuple": {"object": {"type": "doc", "id": "a"}, "relation": "viewer", "subject": {"type": "user", "id": "ann"}}}]
}`

// plausibleRequest returns a request for a method, named as SERVICE/METHOD, filled in from everyField.
func plausibleRequest(t *testing.T, method, tenant string) proto.Message {
	t.Helper()
	d, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(strings.ReplaceAll(method, "/", ".")))
	if err != nil {
		return &emptypb.Empty{}
	}
	var fields map[string]json.RawMessage
	if err := json.Unmarshal([]byte(strings.ReplaceAll(everyField, "TENANT", tenant)), &fields); err != nil {
		t.Fatal(err)
	}
	request := dynamicpb.NewMessage(d.(protoreflect.MethodDescriptor).Input())
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		part := request.New().Interface()
		if (protojson.UnmarshalOptions{DiscardUnknown: true}).Unmarshal(fmt.Appendf(nil, "{%q: %s}", name, fields[name]), part) == nil {
			proto.Merge(request, part)
		}
	}
	return request
}

// callForTenant calls a method for a tenant. It returns the reason of the error.
func (c client) callForTenant(tenant, token, method string) (reason, reply string) {
	c.t.Helper()
	reply, err := c.send(token, method, plausibleRequest(c.t, method[1:], tenant))
	switch {
	case err != nil:
		return infoOf(err).GetReason(), err.Error()
	case strings.Contains(reply, "TENANT_NOT_FOUND"): // an error inside a stream's response
		return "TENANT_NOT_FOUND", reply
	}
	return "answered", reply
}

func infoOf(err error) *errdetails.ErrorInfo {
	for _, d := range status.Convert(err).Details() {
		if info, ok := d.(*errdetails.ErrorInfo); ok {
			return info
		}
	}
	return &errdetails.ErrorInfo{Reason: status.Code(err).String()}
}

// await sends empty requests until they fail with the given reason. It has to wait because a server
// reads its keys file only every two seconds.
func (c client) await(reason, token, method string) {
	c.t.Helper()
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for ctx, why := c.as(""), ""; why != reason; why = c.callEmpty(token, method).GetReason() {
		select {
		case <-tick.C:
		case <-ctx.Done():
			c.t.Fatalf("%s with a key: %q, want %s", method, why, reason)
		}
	}
}

// methods returns the methods that the server lists, except those that authenticate with IAM tokens.
func (c client) methods(token string) []string {
	c.t.Helper()
	stream, err := reflectionpb.NewServerReflectionClient(c.conn).ServerReflectionInfo(c.as(token))
	if err == nil {
		err = stream.Send(&reflectionpb.ServerReflectionRequest{MessageRequest: &reflectionpb.ServerReflectionRequest_ListServices{}})
	}
	if err != nil {
		c.t.Fatal(err)
	}
	listed, err := stream.Recv()
	if err != nil {
		c.t.Fatal(err)
	}
	var all []string
	for _, s := range listed.GetListServicesResponse().GetService() {
		name := s.GetName()
		if strings.HasPrefix(name, "yandex.") || name == iampb.AdminService_ServiceDesc.ServiceName || name == healthpb.Health_ServiceDesc.ServiceName {
			continue
		}
		d, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(name))
		if err != nil {
			c.t.Fatal(err)
		}
		methods := d.(protoreflect.ServiceDescriptor).Methods()
		for i := range methods.Len() {
			all = append(all, "/"+name+"/"+string(methods.Get(i).Name()))
		}
	}
	slices.Sort(all)
	return all
}

// keys holds the keys of a test by name, and their lines in the keys file.
type keys struct {
	file  string
	of    map[string]string
	lines []string
}

func (k *keys) add(t *testing.T, name string, restrictions ...string) {
	t.Helper()
	// NewKey rejects an expiry in the past, so add the restrictions separately.
	key, line, err := NewKey(name)
	if err != nil {
		t.Fatal(err)
	}
	k.of[name], k.lines = key, append(k.lines, strings.Join(append([]string{line}, restrictions...), " "))
}

// write writes the keys file, leaving out the lines of the given name.
func (k *keys) write(t *testing.T, without string) {
	t.Helper()
	lines := slices.DeleteFunc(slices.Clone(k.lines), func(l string) bool { return strings.HasPrefix(l, without+" ") })
	harness.WriteFile(t, k.file, strings.Join(lines, "\n")+"\n")
}
