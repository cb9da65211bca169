package main

import (
	"context"
	"strings"
	"testing"

	"google.golang.org/grpc"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/proto/virtualnet"
)

// A statusServer is a node that reports a fixed status.
type statusServer struct {
	pb.UnimplementedClusterServiceServer
	reply *pb.GetStatusResponse
}

func (s statusServer) GetStatus(context.Context, *pb.GetStatusRequest) (*pb.GetStatusResponse, error) {
	return s.reply, nil
}

// A node that is cut off sees no leader and no other member. An operator who believed that node might
// run "cluster recover" on a cluster that works.
func TestStatus_TriesAnotherNodeIfOneHasNoLeader(t *testing.T) {
	virtualnet.InVirtualTime(t, func(t *testing.T) {
		serve := func(r *pb.GetStatusResponse) string {
			l := virtualnet.Listen(t)
			s := grpc.NewServer()
			pb.RegisterClusterServiceServer(s, statusServer{reply: r})
			go func() { _ = s.Serve(l) }()
			t.Cleanup(s.Stop)
			return l.Addr().String()
		}
		isolated := serve(&pb.GetStatusResponse{NodeId: "n3", ClusterId: "c"})
		for _, c := range []struct {
			args []string
			want string
		}{
			{[]string{"--addr", isolated + "," + serve(healthyStatus())}, "n1 ("},
			{[]string{"--addr", isolated + "," + serve(healthyStatus()), "--wait"}, "n1 ("},
			{[]string{"--addr", isolated + "," + serve(healthyStatus()), "--node-only"}, "n3 ("},
			{[]string{"--addr", isolated + ",127.0.0.1:1"}, "n3 ("},
		} {
			status, out, stderr := pemba("", append([]string{"cluster", "status"}, c.args...)...)
			if status != cli.ExitOK || !strings.Contains(out, c.want) {
				t.Errorf("%v: status %d: %s%s", c.args, status, out, stderr)
			}
		}
	})
}

func TestStatus_ShowsTheProblemsThatTheNodeLists(t *testing.T) {
	virtualnet.InVirtualTime(t, func(t *testing.T) {
		serve := func(r *pb.GetStatusResponse) string {
			l := virtualnet.Listen(t)
			s := grpc.NewServer()
			pb.RegisterClusterServiceServer(s, statusServer{reply: r})
			go func() { _ = s.Serve(l) }()
			t.Cleanup(s.Stop)
			return l.Addr().String()
		}
		unhealthy, late, expiring := healthyStatus(), healthyStatus(), healthyStatus()
		unhealthy.Problems = []*pb.Problem{
			{Cause: "disk_slow", Severity: pb.Problem_SEVERITY_WARNING, NodeId: "n2", Message: "A sync took 3s.", BlocksRestarts: true},
		}
		late.Problems = []*pb.Problem{{Cause: "sync_lagging", Severity: pb.Problem_SEVERITY_CRITICAL}}
		expiring.Problems = []*pb.Problem{{Cause: "credential_expiring", Severity: pb.Problem_SEVERITY_WARNING, NodeId: "n1"}}
		for _, c := range []struct {
			reply       *pb.GetStatusResponse
			args        string
			status      int
			out, stderr string
		}{
			{unhealthy, "", cli.ExitNo, "disk_slow on n2: A sync took 3s.", "disk_slow on n2"},
			{unhealthy, "--wait", cli.ExitNo, "disk_slow on n2: A sync took 3s.", "disk_slow on n2"},
			{unhealthy, "--json", cli.ExitNo, `"A sync took 3s."`, "disk_slow on n2"},
			{unhealthy, "--json --wait", cli.ExitNo, `"disk_slow"`, "disk_slow on n2"},
			{unhealthy, "--wait --ignore disk_slow", cli.ExitOK, "disk_slow on n2", ""},
			{unhealthy, "--ignore disk_full", cli.ExitNo, "disk_slow on n2", "disk_slow"},
			{unhealthy, "--ignore slow", cli.ExitError, "", `no cause "slow"`},
			{late, "", cli.ExitNo, "critical  sync_lagging", "sync_lagging"},
			{late, "--wait", cli.ExitOK, "sync_lagging", ""},
			{expiring, "", cli.ExitOK, "credential_expiring on n1", ""},
		} {
			status, out, stderr := pemba("", append([]string{"cluster", "status", "--addr", serve(c.reply)}, strings.Fields(c.args)...)...)
			if status != c.status || !strings.Contains(out, c.out) || !strings.Contains(stderr, c.stderr) {
				t.Errorf("%q: got status %d, %q and %q; want %d, %q and %q", c.args, status, out, stderr, c.status, c.out, c.stderr)
			}
		}
	})
}

// A recoveringServer reports a cluster that becomes healthy after some requests.
type recoveringServer struct {
	pb.UnimplementedClusterServiceServer
	queries int
}

func (s *recoveringServer) GetStatus(context.Context, *pb.GetStatusRequest) (*pb.GetStatusResponse, error) {
	r := healthyStatus()
	s.queries--
	if s.queries >= 0 {
		r.Problems = []*pb.Problem{{Cause: "catching_up", NodeId: "n2", BlocksRestarts: true}}
	}
	return r, nil
}

func TestStatus_WaitsUntilTheClusterIsHealthy(t *testing.T) {
	virtualnet.InVirtualTime(t, func(t *testing.T) {
		for queries, want := range map[int]int{2: cli.ExitOK, 1000: cli.ExitNo} {
			l := virtualnet.Listen(t)
			s := grpc.NewServer()
			pb.RegisterClusterServiceServer(s, &recoveringServer{queries: queries})
			go func() { _ = s.Serve(l) }()
			t.Cleanup(s.Stop)
			timeout := "1m"
			if want == cli.ExitNo {
				timeout = "300ms"
			}
			status, out, stderr := pemba("", "cluster", "status", "--wait", "--timeout", timeout, "--addr", l.Addr().String())
			if status != want || !strings.Contains(out, "leader") || (want == cli.ExitNo) != strings.Contains(stderr, "catching_up on n2") {
				t.Errorf("status %d, want %d: %s%s", status, want, out, stderr)
			}
		}
	})
}

func healthyStatus() *pb.GetStatusResponse {
	return &pb.GetStatusResponse{NodeId: "n1", Ready: true, LeaderId: "n1", ClusterId: "c", Nodes: []*pb.NodeStatus{
		{Id: "n1", Reachable: true, Ready: true}, {Id: "n2", Reachable: true, Ready: true, LagRevisions: 3},
	}}
}
