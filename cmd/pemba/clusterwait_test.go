package main

import (
	"context"
	"strings"
	"testing"

	"google.golang.org/grpc"

	"github.com/pemba-authz/pemba/internal/testing/testserver"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// well is a cluster of two members that lacks nothing.
func well() *pb.StatusResponse {
	return &pb.StatusResponse{NodeId: "n1", Ready: true, LeaderId: "n1", ClusterId: "c", Nodes: []*pb.NodeStatus{
		{Id: "n1", Ready: true}, {Id: "n2", Ready: true, Lag: 3},
	}}
}

func TestUnwell_NamesWhatIsMissing(t *testing.T) {
	for want, change := range map[string]func(*pb.StatusResponse){
		"":                      func(*pb.StatusResponse) {},
		"node n1 is not ready":  func(r *pb.StatusResponse) { r.Ready = false },
		"node n1 has no leader": func(r *pb.StatusResponse) { r.LeaderId = "" },
		"node n2: no answer (refused)": func(r *pb.StatusResponse) {
			r.Nodes[1].Problem = "rpc error: code = Unavailable desc = connection error: refused"
		},
		"node n2: no answer (timeout)": func(r *pb.StatusResponse) {
			r.Nodes[1].Problem = "rpc error: code = DeadlineExceeded desc = context deadline exceeded"
		},
		"node n2 is not ready": func(r *pb.StatusResponse) { r.Nodes[1].Ready = false },
		"node n2 is 1001 revisions behind": func(r *pb.StatusResponse) {
			r.Nodes[1].Lag = 1001
		},
	} {
		r := well()
		change(r)
		if got := unwell(r, 0); got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
	if got, want := unwell(well(), 3), "the number of voters is 0, not 3"; got != want {
		t.Errorf("%q, want %q", got, want)
	}
}

func TestStatus_NamesDepthLimitsThatDiffer(t *testing.T) {
	r := well()
	r.Nodes[0].MaxDepth = 50 // n2 is of a version that tells none
	r.Nodes = append(r.Nodes, &pb.NodeStatus{Id: "n3", Problem: "away"})
	for _, want := range []int{0, 2} {
		var text strings.Builder
		if err := writeStatus(&text, r); err != nil || strings.Count(text.String(), "--max-depth") != want {
			t.Errorf("%v\n%s", err, &text)
		}
		r.Nodes[0].MaxDepth = 200
	}
}

// told is a node that reports this status.
type told struct {
	pb.UnimplementedClusterServiceServer
	reply *pb.StatusResponse
}

func (n told) Status(context.Context, *pb.StatusRequest) (*pb.StatusResponse, error) {
	return n.reply, nil
}

// A node that is cut off sees no leader and no other member. An operator who believes it may recover a cluster that works.
func TestStatus_AsksAnotherNodeIfOneHasNoLeader(t *testing.T) {
	testserver.InVirtualTime(t, func(t *testing.T) {
		serve := func(r *pb.StatusResponse) string {
			l := listen(t)
			s := grpc.NewServer()
			pb.RegisterClusterServiceServer(s, told{reply: r})
			go s.Serve(l)
			t.Cleanup(s.Stop)
			return l.Addr().String()
		}
		isolated := serve(&pb.StatusResponse{NodeId: "n3", ClusterId: "c"})
		for _, c := range []struct {
			args []string
			want string
		}{
			{[]string{"--addr", isolated + "," + serve(well())}, "n1 ("},
			{[]string{"--addr", isolated + "," + serve(well()), "--wait"}, "n1 ("},
			{[]string{"--addr", isolated + "," + serve(well()), "--alone"}, "n3 ("},
			{[]string{"--addr", isolated + ",127.0.0.1:1"}, "n3 ("},
		} {
			status, out, said := pemba("", append([]string{"cluster", "status"}, c.args...)...)
			if status != exitOK || !strings.Contains(out, c.want) {
				t.Errorf("%v: status %d: %s%s", c.args, status, out, said)
			}
		}
	})
}

// ailing is a cluster that becomes healthy after some requests.
type ailing struct {
	pb.UnimplementedClusterServiceServer
	questions int
}

func (a *ailing) Status(context.Context, *pb.StatusRequest) (*pb.StatusResponse, error) {
	r := well()
	a.questions--
	r.Nodes[1].Ready = a.questions < 0
	return r, nil
}

func TestStatus_WaitsUntilTheClusterIsWell(t *testing.T) {
	testserver.InVirtualTime(t, func(t *testing.T) {
		for questions, want := range map[int]int{2: exitOK, 1000: exitNo} {
			l := listen(t)
			s := grpc.NewServer()
			pb.RegisterClusterServiceServer(s, &ailing{questions: questions})
			go s.Serve(l)
			t.Cleanup(s.Stop)
			timeout := "1m"
			if want == exitNo {
				timeout = "300ms"
			}
			status, out, said := pemba("", "cluster", "status", "--wait", "--timeout", timeout, "--addr", l.Addr().String())
			if status != want || !strings.Contains(out, "leader") || (want == exitNo) != strings.Contains(said, "n2 is not ready") {
				t.Errorf("status %d, want %d: %s%s", status, want, out, said)
			}
		}
	})
}

// A node that has started again and has no leader has applied nothing yet. It must
// not look as if its data were gone.
func TestStatus_SaysWhatTheLogHolds(t *testing.T) {
	var out strings.Builder
	r := &pb.StatusResponse{NodeId: "n1", ClusterId: "c", LastLogIndex: 42}
	if err := writeStatus(&out, r); err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(out.String(), "log entries up to 42") || strings.Contains(out.String(), "incarnation") {
		t.Error(out.String())
	}
}
