package iam

import (
	"context"

	core "github.com/pemba-authz/pemba/iam"
	pb "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
)

func pbRole(r *core.Role) *pb.Role {
	return &pb.Role{
		Id:              r.ID,
		Description:     r.Description,
		Permissions:     r.Permissions,
		IncludedRoleIds: r.Includes,
		ResourceKinds:   r.Kinds,
		OrganizationId:  r.OrganizationID,
		Name:            r.Name,
		CreateTime:      protoTime(r.CreatedAt),
	}
}

// listedRole converts a role for a list response. It omits the permissions, which would make the list
// very large.
func listedRole(r *core.Role) *pb.Role {
	m := pbRole(r)
	m.Permissions = nil
	return m
}

func (admin adminServer) createRole(ctx context.Context, call *core.Call, r *pb.CreateRoleRequest) (*pb.CreateRoleResponse, error) {
	op, err := admin.iam.CreateRole(ctx, call, r.GetOrganizationId(), r.GetName(), r.GetDescription(), r.GetPermissions())
	return responseOf(op, err, func(op *core.Operation) *pb.CreateRoleResponse {
		return &pb.CreateRoleResponse{Role: pbRole(op.Role), OperationId: op.ID}
	})
}

func (admin adminServer) updateRole(ctx context.Context, call *core.Call, r *pb.UpdateRoleRequest) (*pb.UpdateRoleResponse, error) {
	// The interceptor has rejected a mask with unknown fields.
	fields := r.GetUpdateMask().GetPaths()
	if len(fields) == 0 {
		return nil, invalid(maskName, "the mask is missing", "name the fields to update")
	}
	op, err := admin.iam.UpdateRole(ctx, call, core.RoleUpdate{
		ID:          r.GetRoleId(),
		Name:        r.GetName(),
		Description: r.GetDescription(),
		Permissions: r.GetPermissions(),
		Fields:      fields,
	})
	return responseOf(op, err, func(op *core.Operation) *pb.UpdateRoleResponse {
		return &pb.UpdateRoleResponse{Role: pbRole(op.Role), OperationId: op.ID}
	})
}

func (admin adminServer) deleteRole(ctx context.Context, call *core.Call, r *pb.DeleteRoleRequest) (*pb.DeleteRoleResponse, error) {
	op, err := admin.iam.DeleteRole(ctx, call, r.GetRoleId())
	return responseOf(op, err, func(op *core.Operation) *pb.DeleteRoleResponse {
		return &pb.DeleteRoleResponse{OperationId: op.ID}
	})
}

func (admin adminServer) getRole(ctx context.Context, call *core.Call, r *pb.GetRoleRequest) (*pb.GetRoleResponse, error) {
	role, err := admin.iam.Role(ctx, call, r.GetRoleId())
	if err != nil {
		return nil, err
	}
	return &pb.GetRoleResponse{Role: pbRole(role)}, nil
}

func (admin adminServer) listRoles(ctx context.Context, call *core.Call, r *pb.ListRolesRequest) (*pb.ListRolesResponse, error) {
	if r.GetPredefinedOnly() && r.GetOrganizationId() != "" {
		return nil, invalid("predefined_only", "predefined roles belong to no organization", "set only one of predefined_only and organization_id")
	}
	filter := core.RoleFilter{OrganizationID: r.GetOrganizationId(), PredefinedOnly: r.GetPredefinedOnly()}
	roles, next, err := admin.iam.Roles(ctx, call, filter, pageIn(r))
	return &pb.ListRolesResponse{Roles: mapSlice(roles, listedRole), NextPageToken: next}, err
}
