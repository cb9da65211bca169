package native

import (
	"context"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/authz"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// Discover describes this node to another node that is looking for a cluster to form or join.
func (s *clusterServer) Discover(context.Context, *pembav1.DiscoverRequest) (*pembav1.DiscoverResponse, error) {
	info := s.service.NodeInfo()
	return &pembav1.DiscoverResponse{
		NodeId: info.NodeID, DiskId: info.DiskID, Address: info.Addr, Stage: string(info.Stage), ClusterId: info.ClusterID,
		Expect: clampInt32(info.Expect), Level: clampInt32(info.Level), LeaderAddress: info.Leader, ProposerId: info.Proposer,
		Generation: info.Generation, Starting: info.Starting, ProcessId: info.Process, Protocol: clampInt32(info.Protocol),
	}, nil
}

func protoNode(n authz.NodeStatus) *pembav1.NodeStatus {
	out := &pembav1.NodeStatus{
		Id: n.ID, Address: n.Addr, ClientAddress: n.ClientAddr, Voter: n.Voter, Problem: n.Problem, State: stateOf(n.State),
		Version: n.Version, Level: clampInt32(n.Level), Ready: n.Ready, Term: n.Term, AppliedRevision: n.Applied,
		CommitIndex: n.CommitIndex, LastLogIndex: n.LastLogIndex, Lag: n.Lag, LastContact: durationpb.New(n.LastContact),
		MaxDepth: clampInt32(n.MaxDepth), MemoryUsedBytes: n.Memory.Used, MemoryLimitBytes: n.Memory.Limit, Alarms: protoAlarms(n.Alarms),
	}
	out.HashProblem = n.HashProblem
	if n.Hash != nil {
		out.Hash, out.HashRevision = n.Hash.String(), n.Hash.Revision
	}
	return out
}

// AddNode adds a new node to the cluster and returns its ID.
func (s *clusterServer) AddNode(ctx context.Context, r *pembav1.AddNodeRequest) (*pembav1.AddNodeResponse, error) {
	if r.GetClientAddress() == "" {
		return nil, missing("client_address", "set it to the client address of the new node, for example 10.0.0.4:50051")
	}
	id, err := s.service.AddNode(ctx, r.GetClientAddress())
	if err != nil {
		return nil, err
	}
	return &pembav1.AddNodeResponse{Id: id}, nil
}

// RemoveNode removes a member from the cluster.
func (s *clusterServer) RemoveNode(ctx context.Context, r *pembav1.RemoveNodeRequest) (*pembav1.RemoveNodeResponse, error) {
	if r.GetId() == "" {
		return nil, missingID()
	}
	return &pembav1.RemoveNodeResponse{}, s.service.RemoveNode(ctx, guard.AuditCaller(ctx), r.GetId(), r.GetForce())
}

// PromoteNode turns a nonvoting member into a voter.
func (s *clusterServer) PromoteNode(ctx context.Context, r *pembav1.PromoteNodeRequest) (*pembav1.PromoteNodeResponse, error) {
	if r.GetId() == "" {
		return nil, missingID()
	}
	return &pembav1.PromoteNodeResponse{}, s.service.PromoteNode(ctx, guard.AuditCaller(ctx), r.GetId())
}

// DemoteNode turns a voter into a nonvoting member.
func (s *clusterServer) DemoteNode(ctx context.Context, r *pembav1.DemoteNodeRequest) (*pembav1.DemoteNodeResponse, error) {
	if r.GetId() == "" {
		return nil, missingID()
	}
	return &pembav1.DemoteNodeResponse{}, s.service.DemoteNode(ctx, guard.AuditCaller(ctx), r.GetId(), r.GetForce())
}

// TransferLeadership makes another voter the leader.
func (s *clusterServer) TransferLeadership(ctx context.Context, r *pembav1.TransferLeadershipRequest) (*pembav1.TransferLeadershipResponse, error) {
	leader, err := s.service.TransferLeadership(ctx, r.GetId())
	if err != nil {
		return nil, err
	}
	return &pembav1.TransferLeadershipResponse{LeaderId: leader}, nil
}

// HoldLevel stops the cluster from raising its feature level, or lets it rise again if the request
// sets release.
func (s *clusterServer) HoldLevel(ctx context.Context, r *pembav1.HoldLevelRequest) (*pembav1.HoldLevelResponse, error) {
	level, err := s.service.HoldLevel(ctx, guard.AuditCaller(ctx), !r.GetRelease())
	if err != nil {
		return nil, err
	}
	return &pembav1.HoldLevelResponse{Level: clampInt32(level)}, nil
}

func missingID() error {
	return missing("id", "use the ID of a member from \"pemba cluster status\"")
}
