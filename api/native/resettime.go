package native

import (
	"context"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/pemba-authz/pemba/api/guard"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// ResetTime describes a reset of the time, and performs it if the request confirms it.
func (s *clusterServer) ResetTime(ctx context.Context, r *pembav1.ResetTimeRequest) (*pembav1.ResetTimeResponse, error) {
	plan, err := s.service.PlanTimeReset(ctx)
	if err != nil {
		return nil, err
	}
	if r.GetConfirm() != nil {
		if err := s.service.ResetTime(ctx, guard.CallerOf(ctx), r.GetConfirm().AsDuration()); err != nil {
			return nil, err
		}
	}
	reply := &pembav1.ResetTimeResponse{
		Time: timestamppb.New(plan.Time), Ahead: durationpb.New(plan.Ahead), UnexaminedTenants: uint64(plan.Unexamined),
	}
	for _, revived := range plan.Revived {
		reply.Revived = append(reply.Revived, &pembav1.Revived{
			Tenant: revived.Tenant, Kind: revived.Kind, Count: uint64(revived.Count), Partial: revived.IsPartial,
		})
	}
	return reply, nil
}
