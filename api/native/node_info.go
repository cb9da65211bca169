package native

import (
	"context"
	"time"

	"github.com/pemba-authz/pemba/cluster/member"
	internalpb "github.com/pemba-authz/pemba/proto/pemba/internalapi/v1"
)

// A DiagnoseFunc collects diagnostic data of the given kind, which the caller has validated. The duration
// applies only to CPU profiles, and is 0 for other kinds.
type DiagnoseFunc func(ctx context.Context, kind internalpb.Diagnostic, d time.Duration) ([]byte, error)

// MaxProfileDuration is the longest time that a CPU profile may measure.
const MaxProfileDuration = 30 * time.Second

// A nodeInfoServer implements pemba.internalapi.v1.NodeInfoService.
type nodeInfoServer struct {
	internalpb.UnimplementedNodeInfoServiceServer
	node     Node
	raft     Raft         // see Config.Raft
	diagnose DiagnoseFunc // see Config.Diagnose
}

// Discover describes this node to another node that is looking for a cluster to form or join.
func (s *nodeInfoServer) Discover(context.Context, *internalpb.DiscoverRequest) (*internalpb.DiscoverResponse, error) {
	var info member.NodeInfo
	if s.raft != nil {
		info = s.raft.Info()
	} else {
		info = member.OutsiderInfo(s.node.Health().NodeID)
	}
	return &internalpb.DiscoverResponse{
		NodeId:          info.NodeID,
		DiskId:          info.DiskID,
		Address:         info.Addr,
		Stage:           string(info.Stage),
		ClusterId:       info.ClusterID,
		BootstrapExpect: clampInt32(info.Expect),
		FeatureLevel:    clampInt32(info.Level),
		LeaderAddress:   info.Leader,
		ProposerId:      info.Proposer,
		RecoveryEpoch:   info.RecoveryEpoch,
		Starting:        info.Starting,
		ProcessId:       info.Process,
		ProtocolVersion: clampInt32(info.Protocol),
	}, nil
}

// Diagnose returns the settings, the metrics or a profile of this node.
func (s *nodeInfoServer) Diagnose(ctx context.Context, r *internalpb.DiagnoseRequest) (*internalpb.DiagnoseResponse, error) {
	kind := r.GetDiagnostic()
	d := r.GetDuration().AsDuration()
	isCPU := kind == internalpb.Diagnostic_DIAGNOSTIC_CPU_PROFILE
	switch {
	case kind == internalpb.Diagnostic_DIAGNOSTIC_UNSPECIFIED:
		return nil, missing("diagnostic", "set it, for example to DIAGNOSTIC_METRICS")
	case internalpb.Diagnostic_name[int32(kind)] == "":
		return nil, invalid("diagnostic", kind.String(), "use a value that this version knows, for example DIAGNOSTIC_METRICS")
	case isCPU && (d <= 0 || d > MaxProfileDuration):
		return nil, invalid("duration", d.String(), "use a positive duration of at most "+MaxProfileDuration.String())
	case !isCPU && r.GetDuration() != nil:
		return nil, invalid("duration", d.String(), "omit it, because only a CPU profile has a duration")
	case s.diagnose == nil:
		return s.UnimplementedNodeInfoServiceServer.Diagnose(ctx, r)
	}
	data, err := s.diagnose(ctx, kind, d)
	if err != nil {
		return nil, err
	}
	return &internalpb.DiagnoseResponse{Data: data}, nil
}
