package cluster

import "context"

// Service handles the requests of other members; see Peers.Serve. It never forwards a request. Its methods
// are safe for concurrent use.
type Service struct{ node *Node }

// Submit queues the commands of a forwarded batch, in order. It blocks only to confirm a late batch with its
// sender. The returned function waits for the results, one per command.
func (s *Service) Submit(ctx context.Context, b Batch) (results func() []Result) {
	return s.node.proposer.submitBatch(ctx, b)
}

// Timestamp returns this process's monotonic clock, in nanoseconds. Other nodes do not interpret the value,
// but echo it in Batch.Timestamp.
func (s *Service) Timestamp() int64 { return s.node.proposer.timestamp() }

// AwaitedCommands reports, for each command of a batch that this node has forwarded, whether its caller is
// still waiting. It returns nil if the batch is no longer in flight.
func (s *Service) AwaitedCommands(batchID uint64) []bool {
	return s.node.proposer.awaitedCommands(batchID)
}

// ReadIndex returns the revision that a linearizable read on another member must wait for. It works only on
// the leader.
//
// The TermReport holds the calling member's current term. The result is valid for all reads that began before
// that report was made.
func (s *Service) ReadIndex(ctx context.Context, caller TermReport) (uint64, error) {
	if rev, ok := s.node.reader.confirmWith(caller); ok {
		return rev, nil
	}
	if !s.node.IsLeader() {
		return 0, ErrNotLeader
	}
	return s.node.reader.joinRound(ctx)
}

// Info describes this node.
func (s *Service) Info() NodeInfo { return s.node.Info() }

// Name returns this node's name. It changes only while the node has no data.
func (s *Service) Name() NodeName { return s.node.nameOf(s.node.cfg.NodeID) }

// Term reports this node's current term. It does not wait for Raft or the disk.
func (s *Service) Term() TermReport { return s.node.termReport() }

// Status returns this node's status.
func (s *Service) Status(context.Context) (NodeStatus, error) { return s.node.ownStatus(), nil }

// Promise durably commits this node to the plan p. It returns a *RejectedError if the node cannot
// take part, for example because it belongs to a cluster or has promised another plan.
func (s *Service) Promise(ctx context.Context, p BootstrapPlan) error {
	return s.node.joiner.promise(ctx, p)
}

// Join adds a member or updates its description. It works only on the leader.
//
// A fresh node must call Join at least twice. The first call only records its ID and disk. The node then
// saves its acceptance, which allows it to receive Raft messages. A later call adds it to Raft's
// configuration.
func (s *Service) Join(ctx context.Context, r JoinRequest) (Joined, error) {
	return s.node.membership.admit(ctx, r)
}

// Operate performs o. It runs on the leader.
func (s *Service) Operate(ctx context.Context, o Operation) (string, error) {
	return s.node.membership.perform(ctx, o)
}

// Disk reports on this node's disk. If probe is true, it first makes a synced write to measure the current
// latency. In that case, it blocks until the write completes, and returns any write error.
func (s *Service) Disk(ctx context.Context, probe bool) (DiskReport, error) {
	return s.node.health.reportDisk(ctx, probe)
}

// ReportRollback checks that this node still has an entry that it has acknowledged to the leader. If the
// entry is missing, the node stops permanently. A joining node keeps running, because it does not vote and
// can fetch the entries again.
func (s *Service) ReportRollback(acked LogPosition) error {
	return s.node.health.checkRollback(acked)
}

// Mark makes this node hash its state when it applies the command that writes the given marker. It is
// idempotent.
func (s *Service) Mark(_ context.Context, marker string) error {
	return s.node.verifier.mark(marker)
}

// Hash waits until this node has hashed its state for a marker that was passed to Mark, and returns the
// result.
func (s *Service) Hash(ctx context.Context, marker string) (HashReport, error) {
	return s.node.verifier.hash(ctx, marker)
}
