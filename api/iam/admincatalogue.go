package iam

import (
	"context"

	core "github.com/pemba-authz/pemba/iam"
	"github.com/pemba-authz/pemba/iam/catalogue"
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
	c, err := admin.iam.Catalogue(ctx, call)
	if err != nil {
		return nil, err
	}
	return &pb.ListKindsResponse{Kinds: mapSlice(c.Kinds(), pbKind)}, nil
}

func (admin adminServer) getCatalogue(ctx context.Context, call *core.Call, _ *pb.GetCatalogueRequest) (*pb.GetCatalogueResponse, error) {
	c, err := admin.iam.Catalogue(ctx, call)
	if err != nil {
		return nil, err
	}
	return &pb.GetCatalogueResponse{Source: c.Source()}, nil
}

func (admin adminServer) setService(ctx context.Context, call *core.Call, r *pb.SetServiceRequest) (*pb.SetServiceResponse, error) {
	declared := catalogue.Service{
		Name: r.GetName(), Version: r.GetVersion(), Kinds: map[string]catalogue.ServiceKind{}, Roles: map[string]catalogue.ServiceRole{},
	}
	for id, k := range r.GetKinds() {
		declared.Kinds[id] = catalogue.ServiceKind{Plural: k.GetPlural(), Parents: k.GetParents(), Actions: k.GetActions()}
	}
	for id, role := range r.GetRoles() {
		declared.Roles[id] = catalogue.ServiceRole{Description: role.GetDescription(), Includes: role.GetIncludes(), Permissions: role.GetPermissions()}
	}
	op, err := admin.iam.SetService(ctx, call, declared)
	return responseOf(op, err, func(op *core.Operation) *pb.SetServiceResponse {
		return &pb.SetServiceResponse{OperationId: op.ID}
	})
}
