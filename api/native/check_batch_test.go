package native

import (
	"fmt"
	"testing"

	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/check"
	"github.com/pemba-authz/pemba/proto/codec"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/test/allocations"
	"github.com/pemba-authz/pemba/test/harness"
	"github.com/pemba-authz/pemba/test/testnode"
)

// batchHandler returns a function that decodes request, calls the method and encodes the response,
// without going through gRPC.
func (f *fixture) batchHandler(t testing.TB, method string, request proto.Message) func() {
	t.Helper()
	checker, err := check.New(check.Options{MaxCost: -1})
	if err != nil {
		t.Fatal(err)
	}
	server := &permissionServer{base: base{service: authz.New(f.backend.Node, checker, authz.Options{Directory: f.backend.Directory})}}
	data, err := codec.Codec{}.Marshal(request)
	if err != nil {
		t.Fatal(err)
	}
	data = mem.BufferSlice{mem.SliceBuffer(data.Materialize())}
	receive := func(v any) error { return codec.Codec{}.Unmarshal(data, v) }
	for _, m := range pembav1.PermissionService_ServiceDesc.Methods {
		if m.MethodName != method {
			continue
		}
		ctx := deadline(t)
		return func() {
			reply, err := m.Handler(server, ctx, receive, nil)
			if err != nil {
				t.Fatal(err)
			}
			encodedReply, err := codec.Codec{}.Marshal(reply)
			if err != nil {
				t.Fatal(err)
			}
			encodedReply.Free()
		}
	}
	t.Fatal("no method", method)
	return nil
}

func testBatch(n int) *pembav1.BatchCheckRequest {
	b := &pembav1.BatchCheckRequest{}
	for i := range n {
		b.Items = append(b.Items, &pembav1.BatchCheckItem{
			Object: &pembav1.Object{Type: "doc", Id: fmt.Sprint("d", i%100)}, Permission: "view", Subject: &pembav1.Subject{Type: "user", Id: fmt.Sprint("u", i%100)},
		})
	}
	return b
}

func TestBatchCheck_AllocatesNothingPerCheck(t *testing.T) {
	if harness.UnderRace {
		t.Skip("pools lose items under the race detector")
	}
	testnode.RequireRaft(t, "the rounds of a database allocate in the background")
	f := openWith(t)
	populate(t, f)
	few := allocations.PerRun(100, 0, f.batchHandler(t, "BatchCheck", testBatch(8)))
	many := allocations.PerRun(100, few+8, f.batchHandler(t, "BatchCheck", testBatch(128)))
	if many > few+8 {
		t.Errorf("got %v allocations for 8 questions, %v for 128, want at most 8 more", few, many)
	}
}

// BenchmarkBatchHandler measures the cost per request and per check, including decoding and encoding
// but not gRPC.
func BenchmarkBatchHandler(b *testing.B) {
	f := openWith(b)
	populate(b, f)
	item := testBatch(1).GetItems()[0]
	one := &pembav1.CheckRequest{Object: item.GetObject(), Permission: item.GetPermission(), Subject: item.GetSubject()}
	for _, c := range []struct {
		name, method string
		request      proto.Message
		queries      int
	}{
		{"check", "Check", one, 1}, {"batch/1", "BatchCheck", testBatch(1), 1}, {"batch/32", "BatchCheck", testBatch(32), 32},
		{"batch/128", "BatchCheck", testBatch(128), 128},
	} {
		b.Run(c.name, func(b *testing.B) {
			callHandler := f.batchHandler(b, c.method, c.request)
			b.ReportAllocs()
			for b.Loop() {
				callHandler()
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*c.queries), "ns/question")
		})
	}
}
