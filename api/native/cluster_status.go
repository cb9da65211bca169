package native

import (
	"context"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/cluster/member"
	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/internal/work"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/store/backup"
)

// A clusterServer implements pemba.v1.ClusterService.
type clusterServer struct {
	pembav1.UnimplementedClusterServiceServer
	base
	node         Node
	raft         Raft // see Config.Raft
	version      string
	backupRecord func() []byte // see Config.BackupRecord
	// problems is Config.Problems.
	problems func(context.Context, []commitlog.NodeStatus) []commitlog.Problem
	// backups limits each caller to one running backup.
	backups *work.Budget
}

// unknownDiskFree is the value of GetStatusResponse.DiskFreeBytes for a node that has no disk to measure.
const unknownDiskFree = -1

// GetStatus describes the cluster as this node sees it.
func (s *clusterServer) GetStatus(ctx context.Context, r *pembav1.GetStatusRequest) (*pembav1.GetStatusResponse, error) {
	h := s.node.Health()
	reply := &pembav1.GetStatusResponse{
		NodeId:           h.NodeID,
		State:            stateOf(h.State),
		Ready:            h.Ready,
		ClusterId:        h.ClusterID,
		Incarnation:      h.Incarnation,
		LastContactAge:   durationpb.New(h.LastContact),
		DiskFreeBytes:    unknownDiskFree,
		Version:          s.version,
		MemoryUsedBytes:  h.Memory.Used,
		MemoryLimitBytes: h.Memory.Limit,
		FeatureLevel:     clampInt32(h.Level),
		FeatureLevelHeld: h.LevelHeld,
		Backup:           s.backupStatus(),
		Alarms:           protoAlarms(h.Alarms),
	}
	if s.raft != nil {
		addRaftStatus(reply, s.raft.Status())
	}

	if !r.GetIncludeNodes() && !r.GetCompareHashes() {
		reply.Problems = s.protoProblems(ctx, nil)
		return reply, nil
	}

	for _, found := range s.service.OldestSyncs(ctx) {
		reply.Syncs = append(reply.Syncs,
			&pembav1.Sync{Tenant: found.Tenant, Name: found.Name, Age: durationpb.New(found.Age), Lagging: found.IsLagging(), Faults: found.Faults})
	}

	nodes, err := s.nodes(ctx, r.GetCompareHashes())
	if err != nil {
		return nil, err
	}
	reply.Problems = s.protoProblems(ctx, nodes)
	for _, n := range nodes {
		out := protoNode(n)
		if n.Keys.Digest != "" {
			// Identify each key set by a small number. Exposing its digest would let callers brute-force a
			// weak key.
			first := slices.IndexFunc(nodes, func(other commitlog.NodeStatus) bool { return other.Keys.Digest == n.Keys.Digest })
			out.KeySet = clampInt32(first + 1)
			out.KeySetAge = durationpb.New(n.Keys.Age)
		}
		reply.Nodes = append(reply.Nodes, out)
	}
	return reply, nil
}

// addRaftStatus sets the fields of reply that only a member of a Raft cluster has.
func addRaftStatus(reply *pembav1.GetStatusResponse, st member.Status) {
	reply.LeaderId = st.Leader
	reply.Term = st.Term
	reply.CommitIndex = st.CommitIndex
	reply.AppliedRevision = st.Applied
	reply.LastLogIndex = st.LastLogIndex
	reply.OldestRevision = st.Horizon
	reply.SnapshotIndex = st.SnapshotIndex
	reply.LogSizeBytes = st.LogBytes
	reply.DiskFreeBytes = st.DiskFree
	for _, m := range st.Members {
		reply.Members = append(reply.Members, &pembav1.Member{Id: m.ID, Address: m.Addr, Voter: m.Voter})
	}
}

// nodes returns the status of every node, optionally with a hash of each node's state.
func (s *clusterServer) nodes(ctx context.Context, hash bool) ([]commitlog.NodeStatus, error) {
	if !hash {
		return s.node.Nodes(ctx), nil
	}
	if s.service.IsEdge() {
		return nil, authz.NotServedByEdge("an edge holds only some tenants, so it has no hash")
	}
	if s.raft == nil {
		return nil, errNoHashes
	}
	nodes, err := s.raft.HashNodes(ctx)
	if err != nil {
		return nil, authz.OperationError(err)
	}
	return nodes, nil
}

// backupStatus returns the state of the scheduled backups, or nil if there is nothing to report.
func (s *clusterServer) backupStatus() *pembav1.BackupStatus {
	if s.backupRecord == nil {
		return nil
	}
	switch state := backup.ParseState(s.backupRecord()); {
	case state.Archive != "":
		return &pembav1.BackupStatus{BackupTime: timestamppb.New(state.Time), SizeBytes: state.Size, ErrorMessage: state.Error}
	case state.IsFailing():
		return &pembav1.BackupStatus{ErrorMessage: state.Error}
	}
	return nil
}

func (s *clusterServer) protoProblems(ctx context.Context, nodes []commitlog.NodeStatus) (messages []*pembav1.Problem) {
	if s.problems == nil {
		return nil
	}
	for _, p := range s.problems(ctx, nodes) {
		messages = append(messages,
			&pembav1.Problem{Cause: string(p.Cause), Severity: severities[p.Severity], NodeId: p.Node, Message: p.Detail, BlocksRestarts: p.BlocksRestarts})
	}
	return messages
}

func protoAlarms(alarms []commitlog.Alarm) []*pembav1.Alarm {
	var messages []*pembav1.Alarm
	for _, a := range alarms {
		messages = append(messages, &pembav1.Alarm{Cause: string(a.Cause), Message: a.Detail})
	}
	return messages
}

// stateOf converts a state such as "leader" to its API value. An unknown state gets the value 0.
func stateOf(state string) pembav1.NodeState {
	return pembav1.NodeState(pembav1.NodeState_value["NODE_STATE_"+strings.ToUpper(state)])
}

var severities = map[commitlog.Severity]pembav1.Problem_Severity{
	commitlog.Warning:  pembav1.Problem_SEVERITY_WARNING,
	commitlog.Critical: pembav1.Problem_SEVERITY_CRITICAL,
}
