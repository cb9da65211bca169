package cluster

import (
	"context"
	"fmt"

	"github.com/hashicorp/raft"
)

// A follower that starts from an older copy of its data directory has forgotten entries that it
// acknowledged. Its vote could elect a leader that lacks them. Only the leader that received the
// acknowledgments can notice this. It tells the follower, which then stops.

// reportRollback tells the given follower that it seems to have lost acknowledged entries. The position is the last
// entry that it acknowledged.
func (h *health) reportRollback(server raft.Server, acked LogPosition) error {
	if !h.hasPeers() {
		return nil
	}
	ctx, cancel := context.WithTimeout(h.ctx, h.cfg.HeartbeatTimeout)
	defer cancel()
	return h.peer(server).ReportRollback(ctx, acked)
}

// checkRollback implements Service.ReportRollback.
func (h *health) checkRollback(acked LogPosition) error {
	last, err := h.disk.LastEntry()
	if err != nil {
		return fmt.Errorf("read the last entry: %w", err)
	}
	if last.Compare(acked) < 0 && h.transport.Stage() == InCluster {
		h.stopPermanently(fmt.Sprintf("its log lacks the entries up to %d that it has acknowledged, so its data directory is an older copy, "+
			"or its disk loses synced writes", acked.Index))
	}
	return nil
}
