package iam

import (
	"context"

	core "github.com/pemba-authz/pemba/iam"
	pb "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
)

func (admin adminServer) listFindings(ctx context.Context, call *core.Call, r *pb.ListFindingsRequest) (*pb.ListFindingsResponse, error) {
	findings, next, err := admin.iam.Review(ctx, call, core.ReviewQuery{
		OrganizationID: r.GetOrganizationId(),
		MaxKeyAge:      r.GetMaxKeyAge().AsDuration(),
		MaxKeyIdle:     r.GetMaxKeyIdleDuration().AsDuration(),
		Page:           pageIn(r),
	})
	return &pb.ListFindingsResponse{Findings: mapSlice(findings, pbFinding), NextPageToken: next}, err
}

func pbFinding(f core.Finding) *pb.Finding {
	return &pb.Finding{
		Kind:          pb.Finding_Kind(f.Kind),
		ResourcePath:  mapSlice(f.Path, pbNamedResource),
		KeyId:         f.KeyID,
		Impersonators: mapSlice(f.Actors, pbNamedSubject),
		Message:       f.Description,
	}
}
