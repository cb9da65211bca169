package iam

import (
	"context"

	core "github.com/pemba-authz/pemba/iam"
	pb "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
)

func (admin adminServer) setAccountScopes(ctx context.Context, call *core.Call, r *pb.SetAccountScopesRequest) (*pb.SetAccountScopesResponse, error) {
	set, err := admin.iam.SetAccountScopes(ctx, call, r.GetServiceAccountId(), core.ScopeGrant{Names: r.GetScopes(), Tenants: r.GetTenants()})
	if err != nil {
		return nil, err
	}
	return &pb.SetAccountScopesResponse{OperationId: set.OperationID, Credentials: pbResources(set.Credentials), Complete: set.Complete}, nil
}

func (admin adminServer) listAccountScopes(ctx context.Context, call *core.Call, r *pb.ListAccountScopesRequest) (*pb.ListAccountScopesResponse, error) {
	found, next, err := admin.iam.ScopedAccounts(ctx, call, r.GetOrganizationId(), pageIn(r))
	return &pb.ListAccountScopesResponse{
		NextPageToken: next,
		Accounts: mapSlice(found, func(a *core.Account) *pb.AccountScopes {
			return &pb.AccountScopes{ServiceAccountId: a.ID, Name: a.Name, FolderId: a.FolderID, Scopes: a.Scopes.Names, Tenants: a.Scopes.Tenants}
		}),
	}, err
}
