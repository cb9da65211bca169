package iam

import (
	"context"

	core "github.com/pemba-authz/pemba/iam"
	"github.com/pemba-authz/pemba/iam/catalog"
	pb "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
)

func pbResourceKind(k *catalog.Kind) *pb.ResourceKind {
	return &pb.ResourceKind{
		Id:                            k.ID,
		PermissionPrefix:              k.Permissions,
		ParentKinds:                   k.Parents,
		ServiceAccountRequirement:     accountRequirements[k.Account],
		NodeServiceAccountRequirement: accountRequirements[k.NodeAccount],
	}
}

var accountRequirements = map[catalog.AccountUse]pb.ServiceAccountRequirement{
	catalog.NoAccount:       pb.ServiceAccountRequirement_SERVICE_ACCOUNT_REQUIREMENT_NOT_SUPPORTED,
	catalog.OptionalAccount: pb.ServiceAccountRequirement_SERVICE_ACCOUNT_REQUIREMENT_OPTIONAL,
	catalog.RequiredAccount: pb.ServiceAccountRequirement_SERVICE_ACCOUNT_REQUIREMENT_REQUIRED,
}

func (admin adminServer) listResourceKinds(ctx context.Context, call *core.Call, _ *pb.ListResourceKindsRequest) (*pb.ListResourceKindsResponse, error) {
	c, err := admin.iam.Catalog(ctx, call)
	if err != nil {
		return nil, err
	}
	return &pb.ListResourceKindsResponse{ResourceKinds: mapSlice(c.Kinds(), pbResourceKind)}, nil
}

func (admin adminServer) getCatalog(ctx context.Context, call *core.Call, _ *pb.GetCatalogRequest) (*pb.GetCatalogResponse, error) {
	c, err := admin.iam.Catalog(ctx, call)
	if err != nil {
		return nil, err
	}
	return &pb.GetCatalogResponse{Source: c.Source()}, nil
}

func (admin adminServer) setService(ctx context.Context, call *core.Call, r *pb.SetServiceRequest) (*pb.SetServiceResponse, error) {
	declared := catalog.Service{
		Name:    r.GetName(),
		Version: r.GetExpectedVersion(),
		Kinds:   map[string]catalog.ServiceKind{},
		Roles:   map[string]catalog.ServiceRole{},
	}
	for id, k := range r.GetKinds() {
		declared.Kinds[id] = catalog.ServiceKind{Plural: k.GetPlural(), Parents: k.GetParents(), Actions: k.GetActions()}
	}
	for id, role := range r.GetRoles() {
		declared.Roles[id] = catalog.ServiceRole{Description: role.GetDescription(), Includes: role.GetIncludes(), Permissions: role.GetPermissions()}
	}
	op, err := admin.iam.SetService(ctx, call, declared)
	return responseOf(op, err, func(op *core.Operation) *pb.SetServiceResponse {
		return &pb.SetServiceResponse{OperationId: op.ID}
	})
}
