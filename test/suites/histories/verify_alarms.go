//go:build linux

package histories

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/pemba-authz/pemba/commitlog"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// alarmTimeout is how long an alarm may last after all faults have ended.
const alarmTimeout = time.Minute

// hasAlarm reports whether status has an alarm with the given cause.
func hasAlarm(status *pb.GetStatusResponse, cause commitlog.Cause) bool {
	return slices.ContainsFunc(status.GetAlarms(), func(a *pb.Alarm) bool { return a.GetCause() == string(cause) })
}

// checkFalseAlarms records a violation if n reports memory or disk corruption that the test did not inject.
func (c *client) checkFalseAlarms(n *node, status *pb.GetStatusResponse) {
	blamesMemory := hasAlarm(status, commitlog.AlarmDataDiverged) && c.cluster.flips.Load() == 0
	blamesDisk := hasAlarm(status, commitlog.AlarmFileCorrupt) && !n.wasCorrupt.Load()
	if blamesMemory || blamesDisk {
		c.history.violation("false alarm on %s: %v", status.GetNodeId(), status.GetAlarms())
	}
}

// awaitNoAlarms waits until no node has an alarm, and returns an error if that takes too long. It ignores
// alarms about slow disks, small disks and low memory, because a test machine may really have those problems.
func (c *cluster) awaitNoAlarms(ctx context.Context) error {
	wait, cancel := context.WithTimeout(ctx, alarmTimeout)
	defer cancel()
	return retryUntil(wait, func() error {
		for _, n := range c.nodes {
			status, err := c.status(ctx, n)
			if err != nil {
				return err
			}
			for _, a := range status.GetAlarms() {
				if cause := commitlog.Cause(a.GetCause()); cause != commitlog.AlarmDiskSlow && cause.Kind().BlocksRestarts {
					return fmt.Errorf("node %s still has the alarm %s: %s", n.name(), a.GetCause(), a.GetMessage())
				}
			}
		}
		return nil
	})
}
