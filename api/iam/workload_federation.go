package iam

import (
	"context"

	oidcv1 "github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1/workload/oidc"
	"github.com/yandex-cloud/go-genproto/yandex/cloud/operation"

	core "github.com/pemba-authz/pemba/iam"
)

// workloadFederationService serves iam.v1.workload.oidc.FederationService.
type workloadFederationService struct{ *interceptor }

func (s workloadFederationService) mounted() Mounted {
	return s.service("yandex.cloud.iam.v1.workload.oidc.FederationService", "yandex/cloud/iam/v1/workload/oidc/federation_service.proto",
		append(s.bindings(core.WorkloadFederationKind),
			quickRPC("Get", s.get), quickRPC("List", s.list), writeRPC("Create", s.create), writeRPC("Update", s.update), writeRPC("Delete", s.delete))...)
}

func (s workloadFederationService) get(ctx context.Context, call *core.Call, r *oidcv1.GetFederationRequest) (*oidcv1.Federation, error) {
	f, err := s.iam.WorkloadFederation(ctx, call, r.GetFederationId())
	if err != nil {
		return nil, err
	}
	return protoWorkloadFederation(f), nil
}

func (s workloadFederationService) list(ctx context.Context, call *core.Call, r *oidcv1.ListFederationsRequest) (*oidcv1.ListFederationsResponse, error) {
	found, next, err := s.iam.WorkloadFederations(ctx, call, r.GetFolderId(), pageIn(r))
	return &oidcv1.ListFederationsResponse{Federations: mapSlice(found, protoWorkloadFederation), NextPageToken: next}, err
}

func (s workloadFederationService) create(ctx context.Context, call *core.Call, r *oidcv1.CreateFederationRequest) (*operation.Operation, error) {
	return operationOf(s.iam.CreateWorkloadFederation(ctx, call, core.WorkloadFederation{
		FolderID:  r.GetFolderId(),
		About:     core.About{Name: r.GetName(), Description: r.GetDescription(), Labels: r.GetLabels()},
		Issuer:    r.GetIssuer(),
		KeySetURL: r.GetJwksUrl(),
		Audiences: r.GetAudiences(),
		Disabled:  r.GetDisabled(),
	}))
}

func (s workloadFederationService) update(ctx context.Context, call *core.Call, r *oidcv1.UpdateFederationRequest) (*operation.Operation, error) {
	return operationOf(s.iam.UpdateWorkloadFederation(ctx, call, core.WorkloadFederationUpdate{
		WorkloadFederation: core.WorkloadFederation{
			ID:        r.GetFederationId(),
			About:     core.About{Name: r.GetName(), Description: r.GetDescription(), Labels: r.GetLabels()},
			KeySetURL: r.GetJwksUrl(),
			Audiences: r.GetAudiences(),
			Disabled:  r.GetDisabled(),
		},
		Fields: updatedFields(r),
	}))
}

func (s workloadFederationService) delete(ctx context.Context, call *core.Call, r *oidcv1.DeleteFederationRequest) (*operation.Operation, error) {
	return operationOf(s.iam.DeleteWorkloadFederation(ctx, call, r.GetFederationId()))
}

func protoWorkloadFederation(f *core.WorkloadFederation) *oidcv1.Federation {
	return &oidcv1.Federation{
		Id:          f.ID,
		FolderId:    f.FolderID,
		CreatedAt:   protoTime(f.CreatedAt),
		Name:        f.Name,
		Description: f.Description,
		Labels:      f.Labels,
		Enabled:     !f.Disabled,
		Audiences:   f.Audiences,
		Issuer:      f.Issuer,
		JwksUrl:     f.KeySetURL,
	}
}
