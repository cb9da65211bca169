package iam

import (
	"context"

	core "github.com/pemba-authz/pemba/iam"
	pb "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
)

func pbRegisteredResource(r *core.Registered) *pb.RegisteredResource {
	return &pb.RegisteredResource{
		Resource:             pbResource(r.Resource),
		Parent:               pbResource(r.Parent),
		ServiceAccountId:     r.AccountID,
		NodeServiceAccountId: r.NodeAccountID,
	}
}

func (admin adminServer) registerResource(ctx context.Context, call *core.Call, r *pb.RegisterResourceRequest) (*pb.RegisterResourceResponse, error) {
	resource, err := requireResource("resource", r.GetResource())
	if err != nil {
		return nil, err
	}
	parent, err := requireResource("parent", r.GetParent())
	if err != nil {
		return nil, err
	}
	if err := actFor(call, r.GetUserIamToken()); err != nil {
		return nil, err
	}
	op, err := admin.iam.Register(ctx, call, resource, parent, core.RunsAs{AccountID: r.GetServiceAccountId(), NodeAccountID: r.GetNodeServiceAccountId()})
	return responseOf(op, err, func(op *core.Operation) *pb.RegisterResourceResponse {
		return &pb.RegisterResourceResponse{OperationId: op.ID}
	})
}

// actFor records that a service is calling on behalf of the user with the given IAM token. The token is empty
// if the service acts for itself.
func actFor(call *core.Call, userToken string) error {
	if len(userToken) > maxIAMToken {
		return invalid("user_iam_token", "it is too long to be an IAM token", "send the user's token without \"Bearer\"")
	}
	call.UserToken = userToken
	return nil
}

func (admin adminServer) updateResource(ctx context.Context, call *core.Call, r *pb.UpdateResourceRequest) (*pb.UpdateResourceResponse, error) {
	resource, err := requireResource("resource", r.GetResource())
	if err != nil {
		return nil, err
	}
	fields := r.GetUpdateMask().GetPaths()
	for _, f := range fields {
		if f != core.FieldAccount && f != core.FieldNodeAccount {
			return nil, invalid(maskName, "the field "+shorten(f)+" cannot be updated", `use "service_account_id" or "node_service_account_id"`)
		}
	}
	if len(fields) == 0 {
		return nil, invalid(maskName, "the mask is missing", "name the fields to update")
	}
	if err := actFor(call, r.GetUserIamToken()); err != nil {
		return nil, err
	}
	op, err := admin.iam.UpdateResource(ctx, call, resource, core.RunsAs{AccountID: r.GetServiceAccountId(), NodeAccountID: r.GetNodeServiceAccountId()}, fields)
	return responseOf(op, err, func(op *core.Operation) *pb.UpdateResourceResponse {
		return &pb.UpdateResourceResponse{OperationId: op.ID}
	})
}

func (admin adminServer) moveResource(ctx context.Context, call *core.Call, r *pb.MoveResourceRequest) (*pb.MoveResourceResponse, error) {
	resource, err := requireResource("resource", r.GetResource())
	if err != nil {
		return nil, err
	}
	if err := actFor(call, r.GetUserIamToken()); err != nil {
		return nil, err
	}
	op, err := admin.iam.Move(ctx, call, resource, r.GetFolderId())
	return responseOf(op, err, func(op *core.Operation) *pb.MoveResourceResponse { return &pb.MoveResourceResponse{OperationId: op.ID} })
}

func (admin adminServer) unregisterResource(ctx context.Context, call *core.Call, r *pb.UnregisterResourceRequest) (*pb.UnregisterResourceResponse, error) {
	resource, err := requireResource("resource", r.GetResource())
	if err != nil {
		return nil, err
	}
	op, err := admin.iam.Unregister(ctx, call, resource)
	return responseOf(op, err, func(op *core.Operation) *pb.UnregisterResourceResponse {
		return &pb.UnregisterResourceResponse{OperationId: op.ID}
	})
}

func (admin adminServer) getResource(ctx context.Context, call *core.Call, r *pb.GetResourceRequest) (*pb.GetResourceResponse, error) {
	resource, err := requireResource("resource", r.GetResource())
	if err != nil {
		return nil, err
	}
	placed, err := admin.iam.Resource(ctx, call, resource)
	if err != nil {
		return nil, err
	}
	return &pb.GetResourceResponse{Resource: pbRegisteredResource(placed)}, nil
}

func (admin adminServer) listResources(ctx context.Context, call *core.Call, r *pb.ListResourcesRequest) (*pb.ListResourcesResponse, error) {
	parent, err := requireResource("parent", r.GetParent())
	if err != nil {
		return nil, err
	}
	placed, next, err := admin.iam.Resources(ctx, call, parent, r.GetKind(), pageIn(r))
	return &pb.ListResourcesResponse{Resources: mapSlice(placed, pbRegisteredResource), NextPageToken: next}, err
}
