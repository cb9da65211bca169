package iam

import (
	"cmp"
	"context"

	core "github.com/pemba-authz/pemba/iam"
	pb "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
)

func pbUser(u *core.User) *pb.User {
	return &pb.User{
		Id:              u.ID,
		Type:            string(u.Type),
		CreateTime:      protoTime(u.CreatedAt),
		OrganizationIds: u.Organizations,
		FederationId:    u.FederationID,
		Login:           u.Name(),
		Email:           u.Email,
	}
}

func (admin adminServer) addUser(ctx context.Context, call *core.Call, r *pb.AddUserRequest) (*pb.AddUserResponse, error) {
	op, err := admin.iam.AddUser(ctx, call, r.GetOrganizationId(), core.User{
		Type:         cmp.Or(core.SubjectType(r.GetType()), core.UserAccount),
		Login:        r.GetLogin(),
		Email:        r.GetEmail(),
		FederationID: r.GetFederationId(),
	})
	return responseOf(op, err, func(op *core.Operation) *pb.AddUserResponse {
		return &pb.AddUserResponse{User: pbUser(op.User), OperationId: op.ID}
	})
}

func (admin adminServer) getUser(ctx context.Context, call *core.Call, r *pb.GetUserRequest) (*pb.GetUserResponse, error) {
	u, err := admin.iam.User(ctx, call, r.GetUserId())
	if err != nil {
		return nil, err
	}
	return &pb.GetUserResponse{User: pbUser(u)}, nil
}

func (admin adminServer) listUsers(ctx context.Context, call *core.Call, r *pb.ListUsersRequest) (*pb.ListUsersResponse, error) {
	users, next, err := admin.iam.Users(ctx, call, r.GetOrganizationId(), pageIn(r))
	return &pb.ListUsersResponse{Users: mapSlice(users, pbUser), NextPageToken: next}, err
}

func (admin adminServer) removeUser(ctx context.Context, call *core.Call, r *pb.RemoveUserRequest) (*pb.RemoveUserResponse, error) {
	op, err := admin.iam.RemoveUser(ctx, call, r.GetOrganizationId(), r.GetUserId())
	return responseOf(op, err, func(op *core.Operation) *pb.RemoveUserResponse {
		return &pb.RemoveUserResponse{OperationId: op.ID}
	})
}
