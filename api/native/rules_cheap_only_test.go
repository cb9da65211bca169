package native

import (
	"errors"
	"io"
	"runtime"
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	reflectionv1 "google.golang.org/grpc/reflection/grpc_reflection_v1"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/internal/work"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
)

const cheap, expensive = "doc:cheap#viewer@user:ann", "doc:expensive#viewer@user:ann"

// withExpensive returns a server whose data makes one check cheap and another check expensive.
func withExpensive(t *testing.T, scheduler *work.Scheduler) *fixture {
	f, _ := serverWith(t, t.TempDir(), guard.Config{Scheduler: scheduler}, func(*Config) {}, authz.Options{})
	schema := `
caveat loops(l list<int>) { l.all(x, l.all(y, x + y < 3)) }
definition user {}
definition doc { relation viewer: user | user with loops }`
	if _, err := f.schemas.WriteSchema(deadline(t), &pembav1.WriteSchemaRequest{Schema: schema}); err != nil {
		t.Fatal(err)
	}
	f.touch(t, cheap, expensive+`[loops:{"l":[1`+strings.Repeat(",1", 100)+`]}]`)
	return f
}

// With the header pemba-cheap-only, an expensive check fails immediately. In a batch, the other checks still
// succeed.
func TestCheapOnly_RejectsExpensiveQueries(t *testing.T) {
	f := withExpensive(t, work.NewScheduler(2))
	if got := f.runCheck(t, expensive, nil); got.GetDecision() != allowed {
		t.Fatalf("without the header: got %v, want allowed", got)
	}
	ctx := metadata.AppendToOutgoingContext(deadline(t), "pemba-cheap-only", "1")
	if got, err := f.permissions.Check(ctx, checkRequest(t, cheap)); err != nil || got.GetDecision() != allowed {
		t.Errorf("a cheap one: got %v, %v, want allowed", got, err)
	}
	if _, err := f.permissions.Check(ctx, checkRequest(t, expensive)); failureOf(err) != (failure{codes.FailedPrecondition, "EXPENSIVE_QUERY_SKIPPED", "", true}) {
		t.Errorf("an expensive one: got %v, want EXPENSIVE_QUERY_SKIPPED", err)
	}
	var items []*pembav1.BatchCheckItem
	for _, q := range []string{cheap, expensive, cheap} {
		r := checkRequest(t, q)
		items = append(items, &pembav1.BatchCheckItem{Object: r.GetObject(), Permission: r.GetPermission(), Subject: r.GetSubject()})
	}
	batch, err := f.permissions.BatchCheck(ctx, &pembav1.BatchCheckRequest{Items: items})
	if err != nil {
		t.Fatal(err)
	}
	for i, want := range []string{"", "EXPENSIVE_QUERY_SKIPPED", ""} {
		if got := batch.GetResults()[i]; got.GetError().GetReason() != want || (want == "" && got.GetDecision() != allowed) {
			t.Errorf("item %d: got %v, want the error reason %q", i, got, want)
		}
	}
	stream, err := f.permissions.StreamCheck(ctx)
	if err == nil {
		err = stream.Send(streamRequest(t, 1, expensive, nil))
	}
	if err != nil {
		t.Fatal(err)
	}
	if got, err := stream.Recv(); err != nil || got.GetError().GetReason() != "EXPENSIVE_QUERY_SKIPPED" {
		t.Errorf("on a stream: got %v, %v, want EXPENSIVE_QUERY_SKIPPED", got, err)
	}
}

// An expensive check that is waiting for its turn must not block later checks on the same stream.
func TestStreamCheck_ExpensiveCheckDoesNotBlockLaterOnes(t *testing.T) {
	scheduler := work.NewScheduler(2)
	f := withExpensive(t, scheduler)
	f.runCheck(t, cheap, nil)
	// Two other tenants take the only slot and the spare one.
	var others [2]work.Task
	for i := range others {
		others[i].Init(scheduler, work.TaskConfig{Owner: work.Tenant(strings.Repeat("x", i+1))})
		others[i].Begin(t.Context())
		if err := others[i].Acquire(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	stream, err := f.permissions.StreamCheck(deadline(t))
	if err != nil {
		t.Fatal(err)
	}
	last := uint64(3 * runtime.GOMAXPROCS(0))
	for id := range last {
		if err := stream.Send(streamRequest(t, id, expensive, nil)); err != nil {
			t.Fatal(err)
		}
	}
	if err := stream.Send(streamRequest(t, last, cheap, nil)); err != nil {
		t.Fatal(err)
	}
	if got, err := stream.Recv(); err != nil || got.GetId() != last {
		t.Fatalf("the first answer is %v, %v, want that of the cheap question", got, err)
	}
	others[0].End()
	others[1].End()
	if err := stream.CloseSend(); err != nil {
		t.Fatal(err)
	}
	for range last {
		if got, err := stream.Recv(); err != nil || got.GetCheck().GetDecision() != allowed {
			t.Errorf("an expensive question: got %v, %v, want allowed", got, err)
		}
	}
	if _, err := stream.Recv(); !errors.Is(err, io.EOF) {
		t.Errorf("at the end: got %v, want EOF", err)
	}
}

func TestReflection_IsCharged(t *testing.T) {
	scheduler := work.NewScheduler(2)
	f, _ := serverWith(t, t.TempDir(), guard.Config{Scheduler: scheduler}, func(*Config) {}, authz.Options{})
	stream, err := reflectionv1.NewServerReflectionClient(f.conn).ServerReflectionInfo(deadline(t))
	if err != nil {
		t.Fatal(err)
	}
	before := scheduler.Load().Charged
	symbol := &reflectionv1.ServerReflectionRequest_FileContainingSymbol{FileContainingSymbol: "pemba.v1.TupleService"}
	if err := stream.Send(&reflectionv1.ServerReflectionRequest{MessageRequest: symbol}); err != nil {
		t.Fatal(err)
	}
	if reply, err := stream.Recv(); err != nil || reply.GetFileDescriptorResponse() == nil {
		t.Fatalf("got %v, %v, want descriptors", reply, err)
	}
	if scheduler.Load().Charged == before {
		t.Error("got no charge for encoding the descriptors, want one")
	}
}

// Decoding a large request is charged to its tenant rather than to the caller, so that the caller's other
// tenants are not delayed.
func TestCheck_ALargeRequestIsChargedToItsTenantBeforeItIsDecoded(t *testing.T) {
	started := make(chan string, 1)
	hasTenant := func(name string) bool {
		started <- name
		return true
	}
	f, _ := serverWith(t, t.TempDir(), guard.Config{HasTenant: hasTenant}, func(*Config) {}, authz.Options{})
	// The message cannot be decoded, so only the guard can have found its tenant.
	request := &pembav1.CheckRequest{Tenant: "shop", ContextJson: strings.Repeat(" ", 1000)}
	request.ProtoReflect().SetUnknown([]byte{0xff})
	if _, err := f.permissions.Check(deadline(t), request); err == nil {
		t.Error("got no error for a malformed message")
	}
	select {
	case got := <-started:
		if got != "shop" {
			t.Errorf("got the tenant %q, want shop", got)
		}
	default:
		t.Error("the guard has not looked for the tenant")
	}
}
