package native

import (
	"context"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/pemba-authz/pemba/commitlog"
	"github.com/pemba-authz/pemba/internal/work"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/store/backup"
)

// A clusterServer implements pemba.v1.ClusterService.
type clusterServer struct {
	pembav1.UnimplementedClusterServiceServer
	base
	version      string
	backupRecord func() []byte // see Config.BackupRecord
	diagnose     DiagnoseFunc  // see Config.Diagnose
	// backups has one place for each caller.
	backups *work.Budget
}

// Status describes the cluster as this node sees it.
func (s *clusterServer) Status(ctx context.Context, r *pembav1.StatusRequest) (*pembav1.StatusResponse, error) {
	st := s.service.Status()
	reply := &pembav1.StatusResponse{
		NodeId:           st.NodeID,
		State:            stateOf(st.State),
		Ready:            st.Ready,
		LeaderId:         st.Leader,
		Term:             st.Term,
		CommitIndex:      st.CommitIndex,
		AppliedRevision:  st.Applied,
		LastLogIndex:     st.LastLogIndex,
		HorizonRevision:  st.Horizon,
		ClusterId:        st.ClusterID,
		Incarnation:      st.Incarnation,
		LastContact:      durationpb.New(st.LastContact),
		SnapshotIndex:    st.SnapshotIndex,
		LogBytes:         st.LogBytes,
		DiskFreeBytes:    st.DiskFree,
		Version:          s.version,
		MemoryUsedBytes:  st.Memory.Used,
		MemoryLimitBytes: st.Memory.Limit,
		Level:            clampInt32(st.Level),
		LevelHeld:        st.LevelHeld,
		Backup:           s.backupStatus(),
		Alarms:           protoAlarms(st.Alarms),
	}
	for _, m := range st.Members {
		reply.Members = append(reply.Members, &pembav1.Member{Id: m.ID, Address: m.Addr, Voter: m.Voter})
	}
	if !r.GetNodes() && !r.GetHash() {
		return reply, nil
	}
	nodes, err := s.service.Nodes(ctx, r.GetHash())
	if err != nil {
		return nil, err
	}
	for _, n := range nodes {
		out := protoNode(n)
		if n.Keys.Digest != "" {
			// Callers get a number, because a digest would let them test guesses of a weak key.
			first := slices.IndexFunc(nodes, func(other commitlog.NodeStatus) bool { return other.Keys.Digest == n.Keys.Digest })
			out.KeySet = clampInt32(first + 1)
			out.KeySetAge = durationpb.New(n.Keys.Age)
		}
		reply.Nodes = append(reply.Nodes, out)
	}
	return reply, nil
}

// backupStatus returns the state of the scheduled backups, or nil if there is nothing to report.
func (s *clusterServer) backupStatus() *pembav1.BackupStatus {
	if s.backupRecord == nil {
		return nil
	}
	switch state := backup.ParseState(s.backupRecord()); {
	case state.Archive != "":
		return &pembav1.BackupStatus{Time: timestamppb.New(state.Time), SizeBytes: state.Size, Error: state.Error}
	case state.IsFailing():
		return &pembav1.BackupStatus{Error: state.Error}
	}
	return nil
}

func protoAlarms(alarms []commitlog.Alarm) []*pembav1.Alarm {
	var messages []*pembav1.Alarm
	for _, a := range alarms {
		messages = append(messages, &pembav1.Alarm{Cause: string(a.Cause), Detail: a.Detail})
	}
	return messages
}

// stateOf converts a state such as "leader" to its API value. An unknown state gets the value 0.
func stateOf(state string) pembav1.NodeState {
	return pembav1.NodeState(pembav1.NodeState_value["NODE_STATE_"+strings.ToUpper(state)])
}
