package cluster

import (
	"context"

	"github.com/pemba-authz/pemba/commitlog"
)

// watchStalls raises an alarm while this node's writes fail to commit. It runs until the node stops. Its test
// writes take the same path as client writes, so on a follower they also test the link to the leader.
func (pr *proposer) watchStalls() {
	pr.stalls.Run(pr.ctx, pr.alarms, func(string) error {
		ctx, cancel := context.WithTimeout(pr.ctx, lateBatchTimeout)
		defer cancel()
		_, err := pr.propose(ctx, commitlog.ProbeCommand(actor))
		return err
	})
}
