package iam

import (
	"context"

	iamv1 "github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1"
	"github.com/yandex-cloud/go-genproto/yandex/cloud/operation"

	core "github.com/pemba-authz/pemba/iam"
)

// accountService serves iam.v1.ServiceAccountService.
type accountService struct{ *interceptor }

func (s accountService) mounted() Mounted {
	return s.service("yandex.cloud.iam.v1.ServiceAccountService", "yandex/cloud/iam/v1/service_account_service.proto",
		append(s.bindings(core.ServiceAccountKind),
			quickRPC("Get", s.get), quickRPC("List", s.list), writeRPC("Create", s.create), writeRPC("Update", s.update), writeRPC("Delete", s.delete),
			quickRPC("ListOperations", s.listOperations), writeRPC("Suspend", s.suspend), writeRPC("Reactivate", s.reactivate),
		)...)
}

func (s accountService) get(ctx context.Context, call *core.Call, r *iamv1.GetServiceAccountRequest) (*iamv1.ServiceAccount, error) {
	a, err := s.iam.Account(ctx, call, r.GetServiceAccountId())
	if err != nil {
		return nil, err
	}
	return protoAccount(a), nil
}

func (s accountService) list(ctx context.Context, call *core.Call, r *iamv1.ListServiceAccountsRequest) (*iamv1.ListServiceAccountsResponse, error) {
	name, err := nameIn(r.GetFilter())
	if err != nil {
		return nil, err
	}
	found, next, err := s.iam.Accounts(ctx, call, r.GetFolderId(), name, pageIn(r))
	return &iamv1.ListServiceAccountsResponse{ServiceAccounts: mapSlice(found, protoAccount), NextPageToken: next}, err
}

func (s accountService) create(ctx context.Context, call *core.Call, r *iamv1.CreateServiceAccountRequest) (*operation.Operation, error) {
	about := core.About{Name: r.GetName(), Description: r.GetDescription(), Labels: r.GetLabels()}
	return operationOf(s.iam.CreateAccount(ctx, call, r.GetFolderId(), about, timeOf(r.GetExpiresAt())))
}

func (s accountService) update(ctx context.Context, call *core.Call, r *iamv1.UpdateServiceAccountRequest) (*operation.Operation, error) {
	return operationOf(s.iam.UpdateAccount(ctx, call, core.AccountUpdate{
		ID:        r.GetServiceAccountId(),
		About:     core.About{Name: r.GetName(), Description: r.GetDescription(), Labels: r.GetLabels()},
		ExpiresAt: timeOf(r.GetExpiresAt()),
		Fields:    updatedFields(r),
	}))
}

func (s accountService) delete(ctx context.Context, call *core.Call, r *iamv1.DeleteServiceAccountRequest) (*operation.Operation, error) {
	return operationOf(s.iam.DeleteAccount(ctx, call, r.GetServiceAccountId()))
}

func (s accountService) listOperations(
	ctx context.Context, call *core.Call, r *iamv1.ListServiceAccountOperationsRequest,
) (*iamv1.ListServiceAccountOperationsResponse, error) {
	found, next, err := s.operationsOn(ctx, call, core.ServiceAccountKind, r.GetServiceAccountId(), r)
	return &iamv1.ListServiceAccountOperationsResponse{Operations: found, NextPageToken: next}, err
}

// suspend suspends a service account. It rejects the request's expires_at field, which is not
// supported. Clients can set the account's expiry with Update instead.
func (s accountService) suspend(ctx context.Context, call *core.Call, r *iamv1.SuspendServiceAccountRequest) (*operation.Operation, error) {
	if r.GetExpiresAt() != nil {
		return nil, unimplemented("suspending a service account does not change its expiry; use Update with expires_at")
	}
	return operationOf(s.iam.SuspendAccount(ctx, call, r.GetServiceAccountId()))
}

func (s accountService) reactivate(ctx context.Context, call *core.Call, r *iamv1.ReactivateServiceAccountRequest) (*operation.Operation, error) {
	return operationOf(s.iam.ReactivateAccount(ctx, call, r.GetServiceAccountId()))
}

func protoAccount(a *core.Account) *iamv1.ServiceAccount {
	state := iamv1.ServiceAccount_ACTIVE
	if a.Suspended {
		state = iamv1.ServiceAccount_SUSPENDED
	}
	return &iamv1.ServiceAccount{
		Id:          a.ID,
		FolderId:    a.FolderID,
		CreatedAt:   protoTime(a.CreatedAt),
		Name:        a.Name,
		Description: a.Description,
		Labels:      a.Labels,
		Status:      state,
		ExpiresAt:   protoTime(a.ExpiresAt),
	}
}
