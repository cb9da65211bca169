package iam

import (
	"context"
	"slices"

	iamv1 "github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1"
	"github.com/yandex-cloud/go-genproto/yandex/cloud/operation"

	core "github.com/pemba-authz/pemba/iam"
)

// apiKeyService serves iam.v1.ApiKeyService.
type apiKeyService struct{ *interceptor }

func (s apiKeyService) mounted() Mounted {
	return s.service("yandex.cloud.iam.v1.ApiKeyService", "yandex/cloud/iam/v1/api_key_service.proto",
		quickRPC("Get", s.get), quickRPC("List", s.list), writeRPC("Create", s.create), writeRPC("Update", s.update), writeRPC("Delete", s.delete),
		quickRPC("ListOperations", s.listOperations), quickRPC("ListScopes", s.listScopes))
}

func (s apiKeyService) get(ctx context.Context, call *core.Call, r *iamv1.GetApiKeyRequest) (*iamv1.ApiKey, error) {
	k, err := s.iam.APIKey(ctx, call, r.GetApiKeyId())
	if err != nil {
		return nil, err
	}
	return protoAPIKey(k), nil
}

func (s apiKeyService) list(ctx context.Context, call *core.Call, r *iamv1.ListApiKeysRequest) (*iamv1.ListApiKeysResponse, error) {
	found, next, err := s.iam.APIKeys(ctx, call, r.GetServiceAccountId(), pageIn(r))
	return &iamv1.ListApiKeysResponse{ApiKeys: mapSlice(found, protoAPIKey), NextPageToken: next}, err
}

func (s apiKeyService) create(ctx context.Context, call *core.Call, r *iamv1.CreateApiKeyRequest) (*iamv1.CreateApiKeyResponse, error) {
	scopes := r.GetScopes()
	// Older clients send the deprecated "scope" field. Ignoring it would give the key more privileges than
	// the client asked for.
	//nolint:staticcheck // older clients still send this field
	if old := r.GetScope(); old != "" && !slices.Contains(scopes, old) {
		scopes = append(slices.Clone(scopes), old)
	}
	k, secret, err := s.iam.CreateAPIKey(ctx, call, core.APIKey{
		AccountID:   r.GetServiceAccountId(),
		Description: r.GetDescription(),
		Scopes:      scopes,
		ExpiresAt:   timeOf(r.GetExpiresAt()),
	})
	if err != nil {
		return nil, err
	}
	return &iamv1.CreateApiKeyResponse{ApiKey: protoAPIKey(k), Secret: secret}, nil
}

func (s apiKeyService) update(ctx context.Context, call *core.Call, r *iamv1.UpdateApiKeyRequest) (*operation.Operation, error) {
	return operationOf(s.iam.UpdateAPIKey(ctx, call, core.APIKeyUpdate{
		ID:          r.GetApiKeyId(),
		Description: r.GetDescription(),
		Scopes:      r.GetScopes(),
		ExpiresAt:   timeOf(r.GetExpiresAt()),
		Fields:      updatedFields(r),
	}))
}

func (s apiKeyService) delete(ctx context.Context, call *core.Call, r *iamv1.DeleteApiKeyRequest) (*operation.Operation, error) {
	return operationOf(s.iam.DeleteAPIKey(ctx, call, r.GetApiKeyId()))
}

func (s apiKeyService) listOperations(ctx context.Context, call *core.Call, r *iamv1.ListApiKeyOperationsRequest) (*iamv1.ListApiKeyOperationsResponse, error) {
	found, next, err := s.operationsOn(ctx, call, core.APIKeyKind, r.GetApiKeyId(), r)
	return &iamv1.ListApiKeyOperationsResponse{Operations: found, NextPageToken: next}, err
}

func (s apiKeyService) listScopes(ctx context.Context, call *core.Call, r *iamv1.ListApiKeyScopesRequest) (*iamv1.ListApiKeyScopesResponse, error) {
	found, next, err := s.iam.APIKeyScopes(ctx, call, pageIn(r))
	return &iamv1.ListApiKeyScopesResponse{Scopes: found, NextPageToken: next}, err
}

func protoAPIKey(k *core.APIKey) *iamv1.ApiKey {
	return &iamv1.ApiKey{
		Id:               k.ID,
		ServiceAccountId: k.AccountID,
		CreatedAt:        protoTime(k.CreatedAt),
		Description:      k.Description,
		LastUsedAt:       protoTime(k.LastUsedAt),
		Scopes:           k.Scopes,
		ExpiresAt:        protoTime(k.ExpiresAt),
		MaskedSecret:     k.Masked,
	}
}
