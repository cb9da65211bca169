package native

import (
	"context"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/internal/telemetry"
	"github.com/pemba-authz/pemba/internal/telemetry/recorded"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/testnode"
)

func newMeter() *telemetry.Meter { return &telemetry.Meter{} }

func TestMeter_CountsByMethodAndCode(t *testing.T) {
	meter := newMeter()
	f, _ := serverWith(t, t.TempDir(), guard.Config{Meter: meter}, func(*Config) {}, authz.Options{})
	if _, err := f.schemas.WriteSchema(deadline(t), &pembav1.WriteSchemaRequest{Schema: testSchema}); err != nil {
		t.Fatal(err)
	}
	for range 3 {
		f.runCheck(t, "doc:readme#view@user:ann", nil)
	}
	_, _ = f.permissions.Check(deadline(t), &pembav1.CheckRequest{})
	stream, err := f.permissions.StreamCheck(deadline(t))
	if err != nil {
		t.Fatal(err)
	}
	for _, r := range []*pembav1.StreamCheckRequest{
		{Id: 1, Request: &pembav1.StreamCheckRequest_Check{Check: checkRequest(t, "doc:readme#view@user:ann")}},
		{Id: 2, Request: &pembav1.StreamCheckRequest_Check{Check: checkRequest(t, "dok:readme#view@user:ann")}},
	} {
		if err := stream.Send(r); err != nil {
			t.Fatal(err)
		}
		if _, err := stream.Recv(); err != nil {
			t.Fatal(err)
		}
	}
	got := map[string][4]uint64{}
	for _, m := range meter.Stats() {
		got[m.Method] = [4]uint64{m.InFlight, m.Codes[codes.OK], m.Codes[codes.InvalidArgument], m.Latency.Count()}
	}
	want := map[string][4]uint64{
		"WriteSchema": {0, 1, 0, 1}, "Check": {0, 3, 1, 4},
		"StreamCheck": {1, 0, 0, 0}, "StreamCheck/Check": {0, 1, 1, 2},
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
}

func TestMeter_CountsUnauthenticatedCallsAndPanics(t *testing.T) {
	meter := newMeter()
	conn := start(t, newServer(guard.Config{Authenticator: guard.Keys(findKey), Meter: meter, Log: discard}, Config{}))
	client := pembav1.NewPermissionServiceClient(conn)
	_, _ = client.Check(deadline(t), &pembav1.CheckRequest{})
	// This call panics in the server, which has no authz.Service.
	_, _ = client.Check(withKey(deadline(t), "Bearer right"), checkRequest(t, "doc:a#view@user:b"))
	m := meter.Stats()[0]
	if m.Codes[codes.Unauthenticated] != 1 || m.Codes[codes.Internal] != 1 || m.InFlight != 0 {
		t.Errorf("got %+v, want 1 Unauthenticated, 1 Internal and none in flight", m)
	}
}

const traced = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"

// inTrace returns ctx with metadata that makes a request part of an existing trace.
func inTrace(ctx context.Context) context.Context {
	return metadata.AppendToOutgoingContext(ctx, "traceparent", traced)
}

// ignoreLoads ignores the span that a request has if its tenant was evicted, which depends on the test mode.
var ignoreLoads = cmpopts.IgnoreMapEntries(func(name string, _ recorded.Tree) bool { return name == "load tenant" && !testnode.UsesRaft() })

func TestTracer_SpansOfAWriteAndOfChecks(t *testing.T) {
	tracer, spans := recorded.New(0)
	f, _ := serverWith(t, t.TempDir(), guard.Config{Tracer: tracer}, func(*Config) {}, authz.Options{StartSpan: telemetry.StartChild})
	if _, err := f.schemas.WriteSchema(deadline(t), &pembav1.WriteSchemaRequest{Schema: testSchema}); err != nil {
		t.Fatal(err)
	}
	write := &pembav1.WriteRequest{Updates: updates(t, pembav1.Update_OPERATION_TOUCH, "doc:readme#owner@user:ann")}
	if _, err := f.tuples.Write(inTrace(deadline(t)), write); err != nil {
		t.Fatal(err)
	}
	query := checkRequest(t, "doc:readme#view@user:ann")
	query.Consistency = latest()
	if _, err := f.permissions.Check(inTrace(deadline(t)), query); err != nil {
		t.Fatal(err)
	}
	want := recorded.Tree{
		"pemba.v1.TupleService/Write":      {"propose": {}},
		"pemba.v1.PermissionService/Check": {"read index": {}},
	}
	if diff := cmp.Diff(want, spans.Below("00f067aa0ba902b7"), ignoreLoads); diff != "" {
		t.Error(diff)
	}
}

func TestTracer_EachCheckOnAStreamHasItsOwnTrace(t *testing.T) {
	tracer, spans := recorded.New(1)
	f, _ := serverWith(t, t.TempDir(), guard.Config{Tracer: tracer}, func(*Config) {}, authz.Options{})
	stream := harness.Must(f.permissions.StreamCheck(inTrace(deadline(t))))
	const name = "pemba.v1.PermissionService/StreamCheck"
	for _, permission := range []string{"view", "edit"} {
		check := checkRequest(t, "doc:a#"+permission+"@user:ann")
		harness.NoError(t, stream.Send(&pembav1.StreamCheckRequest{Request: &pembav1.StreamCheckRequest_Check{Check: check}}))
		harness.Must(stream.Recv())
		for key, want := range map[string]string{
			"pemba.permission": "doc#" + permission, "pemba.error_reason": "SCHEMA_NOT_FOUND", "rpc.response.status_code": "FAILED_PRECONDITION",
		} {
			if got := spans.Attribute(name, key); got != want {
				t.Errorf("%s: got %q, want %q", key, got, want)
			}
		}
	}
	if diff := cmp.Diff(recorded.Tree{name: {}}, spans.Below(recorded.Root), ignoreLoads); diff != "" {
		t.Error(diff)
	}
}
