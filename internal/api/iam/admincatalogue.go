package iam

import (
	"context"

	core "github.com/pemba-authz/pemba/internal/iam"
	"github.com/pemba-authz/pemba/internal/iam/catalogue"
	pb "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
)

func pbKind(k *catalogue.Kind) *pb.Kind {
	return &pb.Kind{
		Id: k.ID, PermissionPrefix: k.Permissions, ParentKinds: k.Parents,
		ServiceAccount: accountUses[k.Account], NodeServiceAccount: accountUses[k.NodeAccount],
	}
}

var accountUses = map[catalogue.AccountUse]pb.AccountUse{
	catalogue.OptionalAccount: pb.AccountUse_ACCOUNT_USE_OPTIONAL, catalogue.RequiredAccount: pb.AccountUse_ACCOUNT_USE_REQUIRED,
}

func (admin adminServer) listKinds(ctx context.Context, call *core.Call, _ *pb.ListKindsRequest) (*pb.ListKindsResponse, error) {
	kinds, err := admin.iam.Kinds(ctx, call)
	if err != nil {
		return nil, err
	}
	return &pb.ListKindsResponse{Kinds: mapSlice(kinds, pbKind)}, nil
}

func (admin adminServer) getCatalogue(ctx context.Context, call *core.Call, _ *pb.GetCatalogueRequest) (*pb.GetCatalogueResponse, error) {
	source, err := admin.iam.Catalogue(ctx, call)
	if err != nil {
		return nil, err
	}
	return &pb.GetCatalogueResponse{Source: source}, nil
}

func (admin adminServer) setCatalogue(ctx context.Context, call *core.Call, r *pb.SetCatalogueRequest) (*pb.SetCatalogueResponse, error) {
	op, err := admin.iam.SetCatalogue(ctx, call, r.GetSource())
	return responseOf(op, err, func(op *core.Operation) *pb.SetCatalogueResponse {
		return &pb.SetCatalogueResponse{OperationId: op.ID}
	})
}
