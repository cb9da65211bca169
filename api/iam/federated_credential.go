package iam

import (
	"context"

	workloadv1 "github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1/workload"
	"github.com/yandex-cloud/go-genproto/yandex/cloud/operation"

	core "github.com/pemba-authz/pemba/iam"
)

// federatedCredentialService serves iam.v1.workload.FederatedCredentialService.
type federatedCredentialService struct{ *interceptor }

func (s federatedCredentialService) mounted() Mounted {
	return s.service("yandex.cloud.iam.v1.workload.FederatedCredentialService", "yandex/cloud/iam/v1/workload/federated_credential_service.proto",
		quickRPC("Get", s.get), quickRPC("List", s.list), writeRPC("Create", s.create), writeRPC("Delete", s.delete))
}

func (s federatedCredentialService) get(
	ctx context.Context, call *core.Call, r *workloadv1.GetFederatedCredentialRequest,
) (*workloadv1.FederatedCredential, error) {
	k, err := s.iam.FederatedCredential(ctx, call, r.GetFederatedCredentialId())
	if err != nil {
		return nil, err
	}
	return protoFederatedCredential(k), nil
}

func (s federatedCredentialService) list(
	ctx context.Context, call *core.Call, r *workloadv1.ListFederatedCredentialsRequest,
) (*workloadv1.ListFederatedCredentialsResponse, error) {
	found, next, err := s.iam.FederatedCredentials(ctx, call, r.GetServiceAccountId(), pageIn(r))
	return &workloadv1.ListFederatedCredentialsResponse{FederatedCredentials: mapSlice(found, protoFederatedCredential), NextPageToken: next}, err
}

func (s federatedCredentialService) create(ctx context.Context, call *core.Call, r *workloadv1.CreateFederatedCredentialRequest) (*operation.Operation, error) {
	return operationOf(s.iam.CreateFederatedCredential(ctx, call, r.GetServiceAccountId(), r.GetFederationId(), r.GetExternalSubjectId()))
}

func (s federatedCredentialService) delete(ctx context.Context, call *core.Call, r *workloadv1.DeleteFederatedCredentialRequest) (*operation.Operation, error) {
	return operationOf(s.iam.DeleteFederatedCredential(ctx, call, r.GetFederatedCredentialId()))
}

func protoFederatedCredential(c *core.FederatedCredential) *workloadv1.FederatedCredential {
	return &workloadv1.FederatedCredential{
		Id:                c.ID,
		ServiceAccountId:  c.AccountID,
		FederationId:      c.FederationID,
		ExternalSubjectId: c.Workload,
		CreatedAt:         protoTime(c.CreatedAt),
	}
}
