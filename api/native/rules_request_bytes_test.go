package native

import (
	"context"
	"fmt"
	"testing"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/authz"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// largeWrite returns a write request of about n bytes.
func largeWrite(t *testing.T, n int) *pembav1.WriteRequest {
	t.Helper()
	r := &pembav1.WriteRequest{}
	for i := range n / 40 {
		r.Updates = append(r.Updates, updates(t, pembav1.Update_OPERATION_TOUCH, fmt.Sprintf("doc:large%09d#viewer@user:ann", i))...)
	}
	return r
}

func largeBatch(t *testing.T, n int) *pembav1.BatchCheckRequest {
	t.Helper()
	q := checkRequest(t, "doc:a#view@user:ann")
	r := &pembav1.BatchCheckRequest{}
	for range n / 25 {
		r.Items = append(r.Items, &pembav1.BatchCheckItem{Object: q.GetObject(), Permission: q.GetPermission(), Subject: q.GetSubject()})
	}
	return r
}

// A blocker holds requests inside their handler until it is told to release them.
type blocker struct{ blocked, release chan struct{} }

func newBlocker() *blocker { return &blocker{make(chan struct{}), make(chan struct{})} }

func (b *blocker) service(name string, kind guard.Kind) guard.Service {
	return guard.Service{Rules: guard.Rules{"Keep": {Kind: kind}}, Desc: &grpc.ServiceDesc{
		ServiceName: name, HandlerType: (*any)(nil),
		Methods: []grpc.MethodDesc{{MethodName: "Keep", Handler: func(_ any, _ context.Context, decode func(any) error, _ grpc.UnaryServerInterceptor) (any, error) {
			if err := decode(&emptypb.Empty{}); err != nil {
				return nil, err
			}
			b.blocked <- struct{}{}
			<-b.release
			return &emptypb.Empty{}, nil
		}}},
	}}
}

// take occupies n bytes of the server's budget for requests, until the returned function is called.
func (b *blocker) take(t *testing.T, conn *grpc.ClientConn, name string, n int) (give func()) {
	const requests = 2
	done := make(chan error, requests)
	for range requests {
		go func() {
			done <- conn.Invoke(deadline(t), "/"+name+"/Keep", wrapperspb.Bytes(make([]byte, n/requests)), &emptypb.Empty{})
		}()
		<-b.blocked
	}
	return func() {
		close(b.release)
		for range requests {
			if err := <-done; err != nil {
				t.Error(err)
			}
		}
	}
}

// When the memory budget for requests is used up, large writes are rejected with a retryable error. Small
// requests are still accepted, and writes do not use up the budget for checks.
func TestLargeRequests_AreRejectedAboveTheByteLimit(t *testing.T) {
	const limit = 64 << 10
	var service *authz.Service
	f, _ := serverWith(t, t.TempDir(), guard.Config{}, func(c *Config) { service = c.Service }, authz.Options{})
	if _, err := f.schemas.WriteSchema(deadline(t), &pembav1.WriteSchemaRequest{Schema: testSchema}); err != nil {
		t.Fatal(err)
	}
	s := newServer(guard.Config{MaxBytes: limit}, Config{Service: service})
	changes, queries := newBlocker(), newBlocker()
	s.Register(changes.service("a.Changes", guard.KindWrite), queries.service("a.Questions", guard.KindCheck))
	conn := start(t, s)
	f.tuples, f.permissions = pembav1.NewTupleServiceClient(conn), pembav1.NewPermissionServiceClient(conn)
	rejected := func(what string, err error) {
		t.Helper()
		if got := failureOf(err); got.Code != codes.ResourceExhausted || got.Reason != "OVERLOADED" || !got.Fix || retryOf(err) == 0 {
			t.Errorf("%s: got %v, want OVERLOADED with a fix and a retry delay", what, err)
		}
	}
	giveChanges := changes.take(t, conn, "a.Changes", limit*7/10)
	_, err := f.tuples.Write(deadline(t), largeWrite(t, 10<<10))
	rejected("a large write", err)
	f.touch(t, "doc:a#viewer@user:ann")
	if _, err := f.permissions.BatchCheck(deadline(t), largeBatch(t, 10<<10)); err != nil {
		t.Errorf("a batch beside large writes: %v", err)
	}
	giveQueries := queries.take(t, conn, "a.Questions", limit*7/10)
	_, err = f.permissions.BatchCheck(deadline(t), largeBatch(t, 10<<10))
	rejected("a large batch", err)
	if got := f.runCheck(t, "doc:a#view@user:ann", nil); got.GetDecision() != pembav1.Decision_DECISION_ALLOWED {
		t.Errorf("a small question: got %v, want allowed", got)
	}
	giveChanges()
	giveQueries()
	// This write needs most of the share, so it shows that the earlier requests have released theirs.
	long := &pembav1.WriteRequest{}
	for i := range 35 {
		long.Updates = append(long.Updates, updates(t, pembav1.Update_OPERATION_TOUCH, fmt.Sprintf("doc:%01000d#viewer@user:ann", i))...)
	}
	if _, err := f.tuples.Write(deadline(t), long); err != nil {
		t.Errorf("a large write, alone: %v", err)
	}
	if _, err := f.permissions.BatchCheck(deadline(t), largeBatch(t, 10<<10)); err != nil {
		t.Error(err)
	}
}

// retryOf returns the retry delay in the status of err, or 0 if the status has none.
func retryOf(err error) time.Duration {
	for _, d := range status.Convert(err).Details() {
		if r, ok := d.(*errdetails.RetryInfo); ok {
			return r.GetRetryDelay().AsDuration()
		}
	}
	return 0
}
