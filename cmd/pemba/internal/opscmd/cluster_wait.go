package opscmd

import (
	"context"
	"time"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
	"github.com/pemba-authz/pemba/internal/wait"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// healthPollInterval is the time between two requests for the status of the cluster.
const healthPollInterval = 200 * time.Millisecond

// awaitHealthy polls the cluster's status until the cluster is healthy or --timeout has passed. It returns
// the last status and any remaining problems. It keeps polling even if no server is reachable.
func awaitHealthy(ctx context.Context, s *cli.Servers, request *pb.GetStatusRequest, health healthCriteria) (*pb.GetStatusResponse, []string, error) {
	var reply *pb.GetStatusResponse
	var problems []string
	end := time.Now().Add(s.Timeout)
	for {
		attempt, cancel := context.WithDeadline(ctx, end)
		last, err := clusterStatus(attempt, s, request)
		cancel()
		if err == nil {
			reply = last
			problems = health.obstacles(last)
		}
		isHealthy := err == nil && len(problems) == 0
		isRejected := err != nil && !cli.IsUnreachable(err)
		isLastAttempt := time.Until(end) < healthPollInterval
		switch {
		case isHealthy || isRejected:
			return reply, problems, err
		case isLastAttempt && reply != nil:
			// The last successful status is more useful than the error of the final attempt.
			return reply, problems, nil
		case isLastAttempt:
			return nil, nil, err
		}
		if !wait.Sleep(ctx, healthPollInterval) {
			return nil, nil, ctx.Err()
		}
	}
}
