package iam

import (
	"context"

	core "github.com/pemba-authz/pemba/iam"
	pb "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
)

func (admin adminServer) createOrganization(ctx context.Context, call *core.Call, r *pb.CreateOrganizationRequest) (*pb.CreateOrganizationResponse, error) {
	if r.GetName() == "" {
		return nil, invalid("name", "it is missing", "set it to the name of the new organization")
	}
	op, err := admin.iam.CreateOrganization(ctx, call, core.InitializeRequest{
		OrganizationName: r.GetName(),
		CloudName:        r.GetCloudName(),
		FolderName:       r.GetFolderName(),
		AccountName:      r.GetServiceAccountName(),
		PublicPEM:        r.GetPublicKey(),
	})
	return responseOf(op, err, func(op *core.Operation) *pb.CreateOrganizationResponse {
		created := op.Initialized
		return &pb.CreateOrganizationResponse{
			OrganizationId:   created.OrganizationID,
			CloudId:          created.CloudID,
			FolderId:         created.FolderID,
			ServiceAccountId: created.AccountID,
			KeyId:            created.KeyID,
			OperationId:      op.ID,
		}
	})
}

func (admin adminServer) deleteOrganization(ctx context.Context, call *core.Call, r *pb.DeleteOrganizationRequest) (*pb.DeleteOrganizationResponse, error) {
	op, err := admin.iam.DeleteOrganization(ctx, call, r.GetOrganizationId(), timeOf(r.GetDeleteTime()))
	return responseOf(op, err, func(op *core.Operation) *pb.DeleteOrganizationResponse {
		return &pb.DeleteOrganizationResponse{OperationId: op.ID}
	})
}
