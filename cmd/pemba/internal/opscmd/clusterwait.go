package opscmd

import (
	"context"
	"fmt"
	"time"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

const (
	healthPollInterval = 200 * time.Millisecond // how often the status of the cluster is read
	maxHealthyLag      = 1000                   // revisions that a healthy node may be behind
)

// clusterProblem returns why a cluster is not healthy according to one node, "" = it is healthy. It must have
// this number of voters, 0 = any number.
func clusterProblem(r *pb.StatusResponse, voters int) string {
	switch {
	case !r.GetReady():
		return fmt.Sprintf("node %s is not ready", r.GetNodeId())
	case r.GetLeaderId() == "":
		return fmt.Sprintf("node %s has no leader", r.GetNodeId())
	}
	has := 0
	for _, n := range r.GetNodes() {
		if n.GetVoter() {
			has++
		}
		switch {
		case n.GetProblem() != "":
			return fmt.Sprintf("node %s: %s", n.GetId(), problemText(n.GetProblem()))
		case !n.GetReady():
			return fmt.Sprintf("node %s is not ready", n.GetId())
		case n.GetLag() > maxHealthyLag:
			return fmt.Sprintf("node %s is %d revisions behind", n.GetId(), n.GetLag())
		}
	}
	if voters > 0 && has != voters {
		return fmt.Sprintf("the number of voters is %d, not %d", has, voters)
	}
	return ""
}

// awaitHealthy asks until the cluster is healthy, or --timeout is over. It returns the last status and,
// if the cluster is not healthy, why.
func awaitHealthy(ctx context.Context, s *cli.Servers, request *pb.StatusRequest, voters int) (reply *pb.StatusResponse, why string, err error) {
	for end := time.Now().Add(s.Timeout); ; {
		attempt, cancel := context.WithDeadline(ctx, end)
		last, err := clusterStatus(attempt, s, request)
		cancel()
		if err == nil {
			reply, why = last, clusterProblem(last, voters)
		}
		switch {
		case err == nil && why == "" || err != nil && !cli.IsUnreachable(err):
			return reply, why, err
		case time.Until(end) < healthPollInterval && reply != nil:
			return reply, why, nil
		case time.Until(end) < healthPollInterval:
			return nil, "", err
		}
		select {
		case <-time.After(healthPollInterval):
		case <-ctx.Done():
			return nil, "", ctx.Err()
		}
	}
}
