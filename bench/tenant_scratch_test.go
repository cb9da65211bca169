package bench

import (
	"context"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pemba-authz/pemba/bench/workload"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/test/harness"
)

// countTuples returns the number of stored tuples of s.
func countTuples(t *testing.T, conn *grpc.ClientConn, s *Scratch) (n int) {
	request := &pb.ReadRequest{Filter: &pb.TupleFilter{Type: s.shape.Type, IdPrefix: s.prefix}, Consistency: latest()}
	stream := harness.Must(pb.NewTupleServiceClient(conn).Read(t.Context(), request))
	harness.NoError(t, receiveWhile(stream, func(m *pb.ReadResponse) bool {
		n += len(m.GetTuples())
		return true
	}))
	return n
}

// A canceledConn fails each call as if the run had been interrupted during it.
type canceledConn struct{ grpc.ClientConnInterface }

func (canceledConn) Invoke(context.Context, string, any, any, ...grpc.CallOption) error {
	return status.Error(codes.Canceled, "interrupted")
}

func TestScratch_CleanUpCoversALateWriteAndSparesOtherRuns(t *testing.T) {
	p := population(t, workload.MinTuples, 1)
	conns := serve(t, p, 0, 1)
	other := Load{Conns: conns, Op: Write, Callers: 1, Requests: 3, Queries: p.Queries(1, 0), Scratch: p.NewScratch("")}
	harness.Must(other.Run(t.Context()))

	s := p.NewScratch("")
	late := &writeRequest{scratchWriter: s.writer(0), client: pb.NewTupleServiceClient(canceledConn{}), scratch: s, batch: 2}
	late.prepare()
	if late.do(t.Context(), time.Now(), nil) == nil {
		t.Fatal("got no error from the interrupted write")
	}
	harness.NoError(t, s.CleanUp(t.Context(), merging(t, conns)[0], time.Minute))
	// The write reaches the server only after the cleanup.
	harness.Must(pb.NewTupleServiceClient(conns[0]).Write(t.Context(), late.message))
	if own, others := countTuples(t, conns[0], s), countTuples(t, conns[0], other.Scratch); own != 0 || others != 3 {
		t.Errorf("got %d tuples of this run and %d of the other, want 0 and 3", own, others)
	}
}
