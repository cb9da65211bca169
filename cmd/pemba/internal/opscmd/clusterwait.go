package opscmd

import (
	"context"
	"fmt"
	"time"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

const (
	// healthPollInterval is the time between two requests for the status of the cluster.
	healthPollInterval = 200 * time.Millisecond
	// maxHealthyLag is the number of revisions by which a healthy node may be behind.
	maxHealthyLag = 1000
)

// clusterProblem returns why the cluster in a status is not healthy, or "" if it is healthy. If voters
// is positive, the cluster must have exactly that many voters.
func clusterProblem(r *pb.StatusResponse, voters int) string {
	switch {
	case !r.GetReady():
		return fmt.Sprintf("node %s is not ready", r.GetNodeId())
	case r.GetLeaderId() == "":
		return fmt.Sprintf("node %s has no leader", r.GetNodeId())
	}
	actualVoters := 0
	for _, n := range r.GetNodes() {
		if n.GetVoter() {
			actualVoters++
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
	if voters > 0 && actualVoters != voters {
		return fmt.Sprintf("the number of voters is %d, not %d", actualVoters, voters)
	}
	return ""
}

// awaitHealthy polls the status until the cluster is healthy or --timeout has passed. It returns the
// last status, and the reason if the cluster is not healthy. It keeps polling while no server answers.
func awaitHealthy(ctx context.Context, s *cli.Servers, request *pb.StatusRequest, voters int) (reply *pb.StatusResponse, why string, err error) {
	end := time.Now().Add(s.Timeout)
	for {
		attempt, cancel := context.WithDeadline(ctx, end)
		last, err := clusterStatus(attempt, s, request)
		cancel()
		if err == nil {
			reply = last
			why = clusterProblem(last, voters)
		}
		isHealthy := err == nil && why == ""
		isRefused := err != nil && !cli.IsUnreachable(err)
		isLastAttempt := time.Until(end) < healthPollInterval
		switch {
		case isHealthy || isRefused:
			return reply, why, err
		case isLastAttempt && reply != nil:
			// An earlier status says more than the error of the last attempt.
			return reply, why, nil
		case isLastAttempt:
			return nil, "", err
		}
		select {
		case <-time.After(healthPollInterval):
		case <-ctx.Done():
			return nil, "", ctx.Err()
		}
	}
}
