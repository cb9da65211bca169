package iam

import (
	"context"

	"github.com/yandex-cloud/go-genproto/yandex/cloud/operation"
	orgv1 "github.com/yandex-cloud/go-genproto/yandex/cloud/organizationmanager/v1"

	core "github.com/pemba-authz/pemba/iam"
)

// organizationService serves organizationmanager.v1.OrganizationService.
type organizationService struct{ *interceptor }

func (s organizationService) mounted() Mounted {
	methods := append(s.bindings(core.OrganizationKind),
		quickRPC("Get", s.get), quickRPC("List", s.list), writeRPC("Update", s.update), quickRPC("ListOperations", s.listOperations))
	return s.service("yandex.cloud.organizationmanager.v1.OrganizationService", "yandex/cloud/organizationmanager/v1/organization_service.proto",
		append(methods, unsupported(noPolicies, policyMethods...)...)...)
}

func (s organizationService) get(ctx context.Context, call *core.Call, r *orgv1.GetOrganizationRequest) (*orgv1.Organization, error) {
	o, err := s.iam.Organization(ctx, call, r.GetOrganizationId())
	if err != nil {
		return nil, err
	}
	return protoOrganization(o), nil
}

func (s organizationService) list(ctx context.Context, call *core.Call, r *orgv1.ListOrganizationsRequest) (*orgv1.ListOrganizationsResponse, error) {
	name, err := nameIn(r.GetFilter())
	if err != nil {
		return nil, err
	}
	found, next, err := s.iam.Organizations(ctx, call, name, pageIn(r))
	return &orgv1.ListOrganizationsResponse{Organizations: mapSlice(found, protoOrganization), NextPageToken: next}, err
}

func (s organizationService) update(ctx context.Context, call *core.Call, r *orgv1.UpdateOrganizationRequest) (*operation.Operation, error) {
	return operationOf(s.iam.UpdateOrganization(ctx, call, core.OrganizationUpdate{
		ID:     r.GetOrganizationId(),
		About:  core.About{Name: r.GetName(), Description: r.GetDescription(), Labels: r.GetLabels()},
		Title:  r.GetTitle(),
		Fields: updatedFields(r),
	}))
}

func (s organizationService) listOperations(
	ctx context.Context, call *core.Call, r *orgv1.ListOrganizationOperationsRequest,
) (*orgv1.ListOrganizationOperationsResponse, error) {
	found, next, err := s.operationsOn(ctx, call, core.OrganizationKind, r.GetOrganizationId(), r)
	return &orgv1.ListOrganizationOperationsResponse{Operations: found, NextPageToken: next}, err
}

func protoOrganization(o *core.Organization) *orgv1.Organization {
	return &orgv1.Organization{
		Id:          o.ID,
		CreatedAt:   protoTime(o.CreatedAt),
		Name:        o.Name,
		Description: o.Description,
		Title:       o.Title,
		Labels:      o.Labels,
	}
}
