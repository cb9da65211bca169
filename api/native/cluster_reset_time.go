package native

import (
	"context"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/pemba-authz/pemba/api/guard"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// ResetTime previews a reset of the cluster's time watermark. It performs the reset only if the request
// confirms the watermark offset.
func (s *clusterServer) ResetTime(ctx context.Context, r *pembav1.ResetTimeRequest) (*pembav1.ResetTimeResponse, error) {
	plan, err := s.service.PlanTimeReset(ctx)
	if err != nil {
		return nil, err
	}
	if r.GetConfirmedWatermarkOffset() != nil {
		if err := s.service.ResetTime(ctx, guard.CallerOf(ctx), r.GetConfirmedWatermarkOffset().AsDuration()); err != nil {
			return nil, err
		}
	}
	reply := &pembav1.ResetTimeResponse{
		DecisionTime:          timestamppb.New(plan.Time),
		WatermarkOffset:       durationpb.New(plan.WatermarkOffset),
		UnexaminedTenantCount: uint64(plan.Unexamined),
	}
	for _, revived := range plan.Revived {
		reply.RevivedItems = append(reply.RevivedItems, &pembav1.RevivedItems{
			Tenant:      revived.Tenant,
			Description: revived.Description,
			Count:       uint64(revived.Count),
			Complete:    !revived.IsPartial,
		})
	}
	return reply, nil
}
