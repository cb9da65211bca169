package cluster

import (
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/internal/wait"
)

// housekeeper keeps the log and the store from growing without a limit.
type housekeeper struct {
	*core
	memory   *memory
	proposer *proposer
}

// snapshotRetryInterval is the delay before a failed snapshot is retried.
const snapshotRetryInterval = 10 * time.Second

// compact runs until the node stops. It takes a snapshot whenever the log has grown enough since the last one.
func (hk *housekeeper) compact() {
	for {
		select {
		case <-hk.disk.Log.Filled():
		case <-hk.ctx.Done():
			return
		}

		for hk.disk.Log.IsFull() {
			err := hk.Snapshot()
			if err == nil {
				break
			}
			if hk.isStopping() {
				return // the snapshot was abandoned because the node stops
			}

			// Raft takes no snapshot during a leadership transfer, which ends by itself.
			if !errors.Is(err, raft.ErrLeadershipTransferInProgress) {
				hk.alarms.Raise(commitlog.AlarmSnapshotFailed, fmt.Sprintf("The node cannot compact its log, so its disk is filling up (%v).", err))
			}
			if !wait.Sleep(hk.ctx, snapshotRetryInterval) {
				return
			}
		}

		// A snapshot has truncated the log, whether it was taken here or sent by the leader.
		hk.alarms.Clear(commitlog.AlarmSnapshotFailed)
	}
}
