package iam

import (
	"context"

	"github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1/awscompatibility"
	"github.com/yandex-cloud/go-genproto/yandex/cloud/operation"
	"google.golang.org/protobuf/types/known/timestamppb"

	core "github.com/pemba-authz/pemba/iam"
)

// accessKeyService serves iam.v1.awscompatibility.AccessKeyService.
type accessKeyService struct{ *interceptor }

func (s accessKeyService) mounted() Mounted {
	return s.service("yandex.cloud.iam.v1.awscompatibility.AccessKeyService", "yandex/cloud/iam/v1/awscompatibility/access_key_service.proto",
		quickRPC("List", s.list), quickRPC("Get", s.get), writeRPC("Create", s.create), writeRPC("Update", s.update), writeRPC("Delete", s.delete),
		quickRPC("ListOperations", s.listOperations))
}

func (s accessKeyService) get(ctx context.Context, call *core.Call, r *awscompatibility.GetAccessKeyRequest) (*awscompatibility.AccessKey, error) {
	k, err := s.iam.AccessKey(ctx, call, r.GetAccessKeyId())
	if err != nil {
		return nil, err
	}
	return protoAccessKey(k), nil
}

func (s accessKeyService) list(
	ctx context.Context, call *core.Call, r *awscompatibility.ListAccessKeysRequest,
) (*awscompatibility.ListAccessKeysResponse, error) {
	found, next, err := s.iam.AccessKeys(ctx, call, r.GetServiceAccountId(), pageIn(r))
	return &awscompatibility.ListAccessKeysResponse{AccessKeys: mapSlice(found, protoAccessKey), NextPageToken: next}, err
}

func (s accessKeyService) create(
	ctx context.Context, call *core.Call, r *awscompatibility.CreateAccessKeyRequest,
) (*awscompatibility.CreateAccessKeyResponse, error) {
	k, secret, err := s.iam.CreateAccessKey(ctx, call, r.GetServiceAccountId(), r.GetDescription())
	if err != nil {
		return nil, err
	}
	return &awscompatibility.CreateAccessKeyResponse{AccessKey: protoAccessKey(k), Secret: secret}, nil
}

func (s accessKeyService) update(ctx context.Context, call *core.Call, r *awscompatibility.UpdateAccessKeyRequest) (*operation.Operation, error) {
	return operationOf(s.iam.UpdateAccessKey(ctx, call, r.GetAccessKeyId(), r.GetDescription(), updatedFields(r)))
}

func (s accessKeyService) delete(ctx context.Context, call *core.Call, r *awscompatibility.DeleteAccessKeyRequest) (*operation.Operation, error) {
	return operationOf(s.iam.DeleteAccessKey(ctx, call, r.GetAccessKeyId()))
}

func (s accessKeyService) listOperations(
	ctx context.Context, call *core.Call, r *awscompatibility.ListAccessKeyOperationsRequest,
) (*awscompatibility.ListAccessKeyOperationsResponse, error) {
	found, next, err := s.operationsOn(ctx, call, core.AccessKeyKind, r.GetAccessKeyId(), r)
	return &awscompatibility.ListAccessKeyOperationsResponse{Operations: found, NextPageToken: next}, err
}

func protoAccessKey(k *core.AccessKey) *awscompatibility.AccessKey {
	return &awscompatibility.AccessKey{
		Id:               k.ID,
		ServiceAccountId: k.AccountID,
		CreatedAt:        protoTime(k.CreatedAt),
		Description:      k.Description,
		KeyId:            k.KeyID(),
		LastUsedAt:       protoTime(k.LastUsedAt),
	}
}

// temporaryKeyService serves iam.v1.awscompatibility.TemporaryAccessKeyService.
type temporaryKeyService struct{ *interceptor }

func (s temporaryKeyService) mounted() Mounted {
	return s.service("yandex.cloud.iam.v1.awscompatibility.TemporaryAccessKeyService", "yandex/cloud/iam/v1/awscompatibility/temporary_access_key_service.proto",
		writeRPC("CreateEphemeral", s.createEphemeral))
}

func (s temporaryKeyService) createEphemeral(
	ctx context.Context, call *core.Call, r *awscompatibility.CreateEphemeralAccessKeyRequest,
) (*awscompatibility.CreateEphemeralAccessKeyResponse, error) {
	k, err := s.iam.CreateEphemeralKey(ctx, call, core.EphemeralKeyRequest{
		AccountID:   r.GetSubjectId(),
		SessionName: r.GetSessionName(),
		Policy:      r.GetPolicy(),
		Duration:    r.GetDuration().AsDuration(),
	})
	if err != nil {
		return nil, err
	}
	return &awscompatibility.CreateEphemeralAccessKeyResponse{
		AccessKeyId:  k.ID,
		Secret:       k.Secret,
		SessionToken: k.SessionToken,
		ExpiresAt:    &timestamppb.Timestamp{Seconds: k.ExpiresAt},
	}, nil
}
