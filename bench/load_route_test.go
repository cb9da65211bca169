package bench

import (
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/test/harness"
)

// restarting returns a server that is down for one second after the given delay, and the number of its answers
// since then. Each failure takes 100 ms.
func restarting(after time.Duration) (*faultyServer, *atomic.Int64) {
	stop, answers := time.Now().Add(after), new(atomic.Int64)
	s := &faultyServer{check: func(*pb.CheckRequest) (*pb.CheckResponse, error) {
		switch stopped := time.Since(stop); {
		case stopped >= time.Second:
			answers.Add(1)
		case stopped >= 0:
			<-time.After(100 * time.Millisecond)
			return nil, status.Error(codes.Unavailable, "down")
		}
		return &pb.CheckResponse{}, nil
	}}
	s.streamCheck = func(stream grpc.BidiStreamingServer[pb.StreamCheckRequest, pb.StreamCheckResponse]) error {
		for {
			r, err := stream.Recv()
			if err != nil {
				return nil
			}
			response, err := s.check(r.GetCheck())
			if err != nil {
				return err
			}
			_ = stream.Send(&pb.StreamCheckResponse{Id: r.GetId(), Response: &pb.StreamCheckResponse_Check{Check: response}})
		}
	}
	return s, answers
}

func TestLoad_SurvivesARestartAndCountsItsCost(t *testing.T) {
	for _, op := range []Op{Check, Stream} {
		inVirtualTime(t, func(t *testing.T) {
			first, answersAfterRestart := restarting(time.Second)
			second, _ := restarting(time.Hour)
			load := first.load(t, op, 200)
			load.Conns = append(load.Conns, second.load(t, op, 0).Conns...)
			load.Retry, load.Rate, load.Timeout, load.ProgressInterval = true, 50, time.Second, time.Second
			var progress Progress
			load.OnProgress = func(p Progress) { progress = p }
			r := harness.Must(load.Run(t.Context()))
			if r.Requests != 200 || r.Failed != 1 || progress.Errors != 1 {
				t.Errorf("%s: got %d answers, %d failed attempts and %+v, want 200 answers and one error", op, r.Requests, r.Failed, progress)
			}
			requireNear(t, "the highest latency", float64(r.Max), 105_000)
			if op == Check && answersAfterRestart.Load() == 0 {
				t.Error("the caller did not return to the restarted node")
			}
		})
	}
}

func TestRoute_FailsOverToAnotherAddress(t *testing.T) {
	var load Load
	for range 8 {
		load.Conns = append(load.Conns, connect(t, "127.0.0.1:1"), connect(t, "127.0.0.1:2"))
	}

	r := newRoute(&load, 0)
	for range 100 {
		failed := r.conn().Target()
		r.move()
		if r.conn().Target() == failed {
			t.Fatalf("got another connection to %s, want the other address", failed)
		}
	}
}

func TestLoad_StopsRetryingAfterTheTimeout(t *testing.T) {
	for _, op := range []Op{Check, Stream} {
		inVirtualTime(t, func(t *testing.T) {
			s, _ := restarting(time.Second)
			load := s.load(t, op, 200)
			load.Retry, load.Rate, load.Timeout = true, 50, 500*time.Millisecond
			r, err := load.Run(t.Context())
			if status.Code(err) != codes.Unavailable || !r.Partial || r.Requests != 50 || r.Max < 500_000 {
				t.Errorf("%s: got %+v and the error %v, want a partial result with 50 answers and the time of the retries", op, r, err)
			}
		})
	}
}
