package native

import (
	"context"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/cluster/member"
	"github.com/pemba-authz/pemba/commitlog"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
)

func protoNode(n commitlog.NodeStatus) *pembav1.NodeStatus {
	out := &pembav1.NodeStatus{
		Id:               n.ID,
		Address:          n.Addr,
		ClientAddress:    n.ClientAddr,
		Voter:            n.Voter,
		Reachable:        n.Problem == "",
		ErrorMessage:     n.Problem,
		State:            stateOf(n.State),
		Version:          n.Version,
		MaxFeatureLevel:  clampInt32(n.Level),
		Ready:            n.Ready,
		Term:             n.Term,
		AppliedRevision:  n.Applied,
		CommitIndex:      n.CommitIndex,
		LastLogIndex:     n.LastLogIndex,
		LagRevisions:     n.Lag,
		LastContactAge:   durationpb.New(n.LastContact),
		MaxDepth:         clampInt32(n.MaxDepth),
		MemoryUsedBytes:  n.Memory.Used,
		MemoryLimitBytes: n.Memory.Limit,
		Alarms:           protoAlarms(n.Alarms),
	}
	out.HashErrorMessage = n.HashProblem
	if n.Hash != nil {
		out.Hash, out.HashRevision = n.Hash.String(), n.Hash.Revision
	}
	return out
}

// RemoveNode removes a member from the cluster.
func (s *clusterServer) RemoveNode(ctx context.Context, r *pembav1.RemoveNodeRequest) (*pembav1.RemoveNodeResponse, error) {
	return &pembav1.RemoveNodeResponse{}, s.changeMember(ctx, member.Operation{Kind: member.Remove, ID: r.GetNodeId(), Force: r.GetForce()})
}

// PromoteNode turns a nonvoting member into a voter.
func (s *clusterServer) PromoteNode(ctx context.Context, r *pembav1.PromoteNodeRequest) (*pembav1.PromoteNodeResponse, error) {
	return &pembav1.PromoteNodeResponse{}, s.changeMember(ctx, member.Operation{Kind: member.Promote, ID: r.GetNodeId()})
}

// DemoteNode turns a voter into a nonvoting member.
func (s *clusterServer) DemoteNode(ctx context.Context, r *pembav1.DemoteNodeRequest) (*pembav1.DemoteNodeResponse, error) {
	return &pembav1.DemoteNodeResponse{}, s.changeMember(ctx, member.Operation{Kind: member.Demote, ID: r.GetNodeId(), Force: r.GetForce()})
}

// TransferLeadership makes another voter the leader.
func (s *clusterServer) TransferLeadership(ctx context.Context, r *pembav1.TransferLeadershipRequest) (*pembav1.TransferLeadershipResponse, error) {
	leader, err := s.operate(ctx, member.Operation{Kind: member.Transfer, ID: r.GetNodeId()})
	if err != nil {
		return nil, err
	}
	return &pembav1.TransferLeadershipResponse{LeaderId: leader}, nil
}

// HoldFeatureLevel stops the cluster from raising its feature level. If the request's Release field is set,
// it lifts the hold instead.
func (s *clusterServer) HoldFeatureLevel(ctx context.Context, r *pembav1.HoldFeatureLevelRequest) (*pembav1.HoldFeatureLevelResponse, error) {
	level, err := s.node.HoldLevel(ctx, actorOf(ctx), !r.GetRelease())
	if err != nil {
		return nil, authz.OperationError(err)
	}
	return &pembav1.HoldFeatureLevelResponse{FeatureLevel: clampInt32(level)}, nil
}

// changeMember asks the leader to perform an operation on the member o.ID.
func (s *clusterServer) changeMember(ctx context.Context, o member.Operation) error {
	if o.ID == "" {
		return missing("node_id", "use the ID of a member from \"pemba cluster status\"")
	}
	o.By = actorOf(ctx)
	_, err := s.operate(ctx, o)
	return err
}

// operate asks the leader to perform o. For a leadership transfer, it returns the new leader's ID.
func (s *clusterServer) operate(ctx context.Context, o member.Operation) (result string, err error) {
	if s.raft == nil {
		return "", errNoMembers
	}
	result, err = s.raft.Operate(ctx, o)
	if err != nil {
		return "", authz.OperationError(err)
	}
	return result, nil
}

// actorOf returns what the audit trail records about the caller of an operation.
func actorOf(ctx context.Context) commitlog.Actor {
	by := guard.CallerOf(ctx)
	return commitlog.Actor{Name: by.Name, Address: by.Address}
}
