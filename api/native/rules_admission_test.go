package native

import (
	"context"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	reflectionpb "google.golang.org/grpc/reflection/grpc_reflection_v1"
	"google.golang.org/grpc/status"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/authz"
	internalpb "github.com/pemba-authz/pemba/proto/pemba/internalapi/v1"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// findKey accepts only the API key "right", which belongs to the caller "app".
func findKey(key string) (string, bool) { return "app", key == "right" }

func withKey(ctx context.Context, value string) context.Context {
	return metadata.AppendToOutgoingContext(ctx, "authorization", value)
}

func TestAdmission_RequiresAValidKey(t *testing.T) {
	conn := start(t, newServer(guard.Config{Authenticator: guard.Keys(findKey)}, Config{}))
	for value, want := range map[string]failure{
		"":             {codes.Unauthenticated, "MISSING_KEY", "", true},
		"right":        {codes.Unauthenticated, "MISSING_KEY", "", true},
		"Basic right":  {codes.Unauthenticated, "MISSING_KEY", "", true},
		"Bearer wrong": {codes.Unauthenticated, "INVALID_KEY", "", true},
		"Bearer ":      {codes.Unauthenticated, "INVALID_KEY", "", true},
		// This call is admitted, and then fails because its request is empty.
		"Bearer right": {codes.InvalidArgument, "MISSING_FIELD", "object", true},
		"bearer right": {codes.InvalidArgument, "MISSING_FIELD", "object", true},
	} {
		ctx := deadline(t)
		if value != "" {
			ctx = withKey(ctx, value)
		}
		_, err := pembav1.NewPermissionServiceClient(conn).Check(ctx, &pembav1.CheckRequest{})
		if got := failureOf(err); got != want {
			t.Errorf("%q: got %+v, want %+v", value, got, want)
		}
	}
	twice := withKey(withKey(deadline(t), "Bearer right"), "Bearer right")
	if _, err := pembav1.NewPermissionServiceClient(conn).Check(twice, &pembav1.CheckRequest{}); failureOf(err).Reason != "MISSING_KEY" {
		t.Errorf("two keys: got %v, want MISSING_KEY", err)
	}
}

// Every method must reject anonymous callers, except the health check and the methods listed in the test. The
// test enumerates the methods, so that it also covers new ones.
func TestAdmission_AppliesToEveryMethod(t *testing.T) {
	s := newServer(guard.Config{Authenticator: guard.Keys(findKey)}, Config{})
	conn := start(t, s)
	for service, info := range s.GetServiceInfo() {
		if service == healthpb.Health_ServiceDesc.ServiceName {
			continue
		}
		for _, m := range info.Methods {
			name := "/" + service + "/" + m.Name
			if name == internalpb.NodeInfoService_Discover_FullMethodName {
				continue
			}
			stream, err := conn.NewStream(deadline(t), &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, name)
			if err != nil {
				t.Fatal(err)
			}
			if err := stream.RecvMsg(&pembav1.Error{}); status.Code(err) != codes.Unauthenticated {
				t.Errorf("%s: got %v, want Unauthenticated", name, err)
			}
		}
	}
	if _, err := healthpb.NewHealthClient(conn).Check(deadline(t), &healthpb.HealthCheckRequest{}); err != nil {
		t.Errorf("health: %v", err)
	}
}

func TestAdmission_AllowsReflectionAndEchoWithAKey(t *testing.T) {
	conn := start(t, newServer(guard.Config{Authenticator: guard.Keys(findKey)}, Config{}))
	ctx := withKey(deadline(t), "Bearer right")
	if _, err := internalpb.NewEchoServiceClient(conn).Echo(ctx, &pembav1.CheckRequest{}); err != nil {
		t.Errorf("echo: %v", err)
	}
	stream, err := reflectionpb.NewServerReflectionClient(conn).ServerReflectionInfo(ctx)
	if err == nil {
		err = stream.Send(&reflectionpb.ServerReflectionRequest{MessageRequest: &reflectionpb.ServerReflectionRequest_ListServices{}})
	}
	if err == nil {
		_, err = stream.Recv()
	}
	if err != nil {
		t.Errorf("reflection: %v", err)
	}
}

// A keyring accepts every API key until all keys are revoked, and records which keys were used.
type keyring struct {
	used    sync.Map
	revoked atomic.Bool
}

func (k *keyring) admit(key string) (string, bool) {
	k.used.Store(key, true)
	return "app", !k.revoked.Load()
}

// A stream must end when its API key is revoked. The test enumerates the streaming methods, so that it
// also covers new ones, and revokes the key while each handler waits in Recv.
func TestAdmission_EveryStreamEndsWithItsKey(t *testing.T) {
	var keys keyring
	s := newServer(guard.Config{Authenticator: guard.Keys(keys.admit), Recheck: 10 * time.Millisecond}, Config{})
	conn := start(t, s)
	open := map[string]grpc.ClientStream{}
	for service, info := range s.GetServiceInfo() {
		for _, m := range info.Methods {
			name := "/" + service + "/" + m.Name
			if (!m.IsClientStream && !m.IsServerStream) || name == healthpb.Health_Watch_FullMethodName {
				continue
			}
			stream, err := conn.NewStream(withKey(deadline(t), "Bearer "+name), &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, name)
			if err != nil {
				t.Fatal(err)
			}
			open[name] = stream
		}
	}
	for name, stream := range open {
		for used := false; !used && stream.Context().Err() == nil; _, used = keys.used.Load(name) {
			runtime.Gosched()
		}
	}
	keys.revoked.Store(true)
	for name, stream := range open {
		if err := stream.RecvMsg(&pembav1.Error{}); reason(err) != "INVALID_KEY" {
			t.Errorf("%s: got %v, want INVALID_KEY", name, err)
		}
	}
	if len(open) < 10 {
		t.Errorf("only %d streams, want at least 10", len(open))
	}
}

// A stream must also end when its API key is revoked while the handler waits for changes, waits for the
// next check, or is blocked in Send because the client does not read.
func TestAdmission_ActiveStreamsEndWithTheirKey(t *testing.T) {
	var keys keyring
	f, s := serverWith(t, t.TempDir(), guard.Config{Authenticator: guard.Keys(keys.admit), Recheck: 10 * time.Millisecond},
		func(*Config) {}, authz.Options{})
	ctx := withKey(deadline(t), "Bearer right")
	if _, err := f.schemas.WriteSchema(ctx, &pembav1.WriteSchemaRequest{Schema: testSchema}); err != nil {
		t.Fatal(err)
	}

	var texts []string
	// Write more tuples than fit into the flow control window of a stream.
	for i := range 10_000 {
		texts = append(texts, fmt.Sprintf("doc:%d#viewer@user:somebody-with-a-name", i))
	}
	if _, err := f.tuples.Write(ctx, &pembav1.WriteRequest{Updates: updates(t, pembav1.Update_OPERATION_TOUCH, texts...)}); err != nil {
		t.Fatal(err)
	}

	watch, err := f.tuples.Watch(ctx, &pembav1.WatchRequest{})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := watch.Recv(); err != nil {
		t.Fatal(err)
	}

	checks, err := f.permissions.StreamCheck(ctx)
	if err == nil {
		err = checks.Send(streamRequest(t, 1, "doc:1#view@user:ann", nil))
	}
	if err == nil {
		_, err = checks.Recv()
	}
	if err != nil {
		t.Fatal(err)
	}

	export, err := f.tuples.Export(ctx, &pembav1.ExportRequest{})
	if err != nil {
		t.Fatal(err)
	}
	for used(s, guard.LimitReads) == 0 && ctx.Err() == nil {
		runtime.Gosched()
	}

	keys.revoked.Store(true)
	for used(s, guard.LimitReads)+used(s, guard.LimitStreams) > 0 && ctx.Err() == nil {
		runtime.Gosched()
	}

	for name, receive := range map[string]func() error{
		"watch":  func() error { _, err := watch.Recv(); return err },
		"checks": func() error { _, err := checks.Recv(); return err },
		"export": func() error { _, err := export.Recv(); return err },
	} {
		var err error
		for err == nil {
			err = receive()
		}
		if status.Code(err) != codes.Unauthenticated || reason(err) != "INVALID_KEY" {
			t.Errorf("%s: got %v, want INVALID_KEY", name, err)
		}
	}
}
