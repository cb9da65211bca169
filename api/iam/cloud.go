package iam

import (
	"context"

	"github.com/yandex-cloud/go-genproto/yandex/cloud/operation"
	resv1 "github.com/yandex-cloud/go-genproto/yandex/cloud/resourcemanager/v1"

	core "github.com/pemba-authz/pemba/iam"
)

// noPolicies is the error message that the methods in policyMethods return. Yandex Cloud's access policies
// deny actions that roles would grant, and pemba does not implement them.
const noPolicies = "access policies are not supported; an action is denied unless a role allows it"

// policyMethods lists the access policy methods of organizations, clouds and folders.
var policyMethods = []string{"ListAccessPolicyBindings", "BindAccessPolicy", "UnbindAccessPolicy", "UpdateAccessPolicyBindingParameters"}

// cloudService serves resourcemanager.v1.CloudService.
type cloudService struct{ *interceptor }

func (s cloudService) mounted() Mounted {
	methods := append(s.bindings(core.CloudKind),
		quickRPC("Get", s.get), quickRPC("List", s.list), writeRPC("Create", s.create), writeRPC("Update", s.update), writeRPC("Delete", s.delete),
		quickRPC("ListOperations", s.listOperations))
	return s.service("yandex.cloud.resourcemanager.v1.CloudService", "yandex/cloud/resourcemanager/v1/cloud_service.proto",
		append(methods, unsupported(noPolicies, policyMethods...)...)...)
}

func (s cloudService) get(ctx context.Context, call *core.Call, r *resv1.GetCloudRequest) (*resv1.Cloud, error) {
	c, err := s.iam.Cloud(ctx, call, r.GetCloudId())
	if err != nil {
		return nil, err
	}
	return protoCloud(c), nil
}

func (s cloudService) list(ctx context.Context, call *core.Call, r *resv1.ListCloudsRequest) (*resv1.ListCloudsResponse, error) {
	name, err := nameIn(r.GetFilter())
	if err != nil {
		return nil, err
	}
	found, next, err := s.iam.Clouds(ctx, call, r.GetOrganizationId(), name, pageIn(r))
	return &resv1.ListCloudsResponse{Clouds: mapSlice(found, protoCloud), NextPageToken: next}, err
}

func (s cloudService) create(ctx context.Context, call *core.Call, r *resv1.CreateCloudRequest) (*operation.Operation, error) {
	return operationOf(s.iam.CreateCloud(ctx, call, r.GetOrganizationId(), core.About{Name: r.GetName(), Description: r.GetDescription(), Labels: r.GetLabels()}))
}

func (s cloudService) update(ctx context.Context, call *core.Call, r *resv1.UpdateCloudRequest) (*operation.Operation, error) {
	return operationOf(s.iam.UpdateCloud(ctx, call, core.AboutUpdate{
		ID:     r.GetCloudId(),
		About:  core.About{Name: r.GetName(), Description: r.GetDescription(), Labels: r.GetLabels()},
		Fields: updatedFields(r),
	}))
}

func (s cloudService) delete(ctx context.Context, call *core.Call, r *resv1.DeleteCloudRequest) (*operation.Operation, error) {
	return operationOf(s.iam.DeleteCloud(ctx, call, r.GetCloudId(), timeOf(r.GetDeleteAfter())))
}

func (s cloudService) listOperations(ctx context.Context, call *core.Call, r *resv1.ListCloudOperationsRequest) (*resv1.ListCloudOperationsResponse, error) {
	found, next, err := s.operationsOn(ctx, call, core.CloudKind, r.GetCloudId(), r)
	return &resv1.ListCloudOperationsResponse{Operations: found, NextPageToken: next}, err
}

func protoCloud(c *core.Cloud) *resv1.Cloud {
	return &resv1.Cloud{
		Id:             c.ID,
		CreatedAt:      protoTime(c.CreatedAt),
		Name:           c.Name,
		Description:    c.Description,
		OrganizationId: c.OrganizationID,
		Labels:         c.Labels,
	}
}
