package iam

import (
	"context"
	"regexp"
	"time"

	"github.com/yandex-cloud/go-genproto/yandex/cloud/operation"
	orgv1 "github.com/yandex-cloud/go-genproto/yandex/cloud/organizationmanager/v1"
	samlv1 "github.com/yandex-cloud/go-genproto/yandex/cloud/organizationmanager/v1/saml"
	"google.golang.org/protobuf/types/known/durationpb"

	core "github.com/pemba-authz/pemba/iam"
)

const noDomains = "domains of federations are not supported"

// federationService serves organizationmanager.v1.saml.FederationService. It stores a federation's
// SAML settings but does not use them. Users sign in with OpenID Connect, which is configured with
// AdminService.SetIdentityProvider.
type federationService struct{ *interceptor }

func (s federationService) mounted() Mounted {
	methods := []method{
		quickRPC("Get", s.get), quickRPC("List", s.list), writeRPC("Create", s.create), writeRPC("Update", s.update), writeRPC("Delete", s.delete),
		quickRPC("ListOperations", s.listOperations), quickRPC("ListUserAccounts", s.listUsers), writeRPC("AddUserAccounts", s.addUsers),
		writeRPC("DeleteUserAccounts", s.deleteUsers), writeRPC("SuspendUserAccounts", s.suspendUsers), writeRPC("ReactivateUserAccounts", s.reactivateUsers),
	}
	return s.service("yandex.cloud.organizationmanager.v1.saml.FederationService", "yandex/cloud/organizationmanager/v1/saml/federation_service.proto",
		append(methods, unsupported(noDomains, "GetDomain", "ListDomains", "AddDomain", "ValidateDomain", "DeleteDomain")...)...)
}

func (s federationService) get(ctx context.Context, call *core.Call, r *samlv1.GetFederationRequest) (*samlv1.Federation, error) {
	f, err := s.iam.Federation(ctx, call, r.GetFederationId())
	if err != nil {
		return nil, err
	}
	return protoFederation(f), nil
}

func (s federationService) list(ctx context.Context, call *core.Call, r *samlv1.ListFederationsRequest) (*samlv1.ListFederationsResponse, error) {
	name, err := nameIn(r.GetFilter())
	if err != nil {
		return nil, err
	}
	found, next, err := s.iam.Federations(ctx, call, r.GetOrganizationId(), name, pageIn(r))
	return &samlv1.ListFederationsResponse{Federations: mapSlice(found, protoFederation), NextPageToken: next}, err
}

// federationFields has the getters that CreateFederationRequest and UpdateFederationRequest share.
type federationFields interface {
	GetName() string
	GetDescription() string
	GetLabels() map[string]string
	GetAutoCreateAccountOnLogin() bool
	GetCaseInsensitiveNameIds() bool
	GetIssuer() string
	GetSsoUrl() string
	GetSsoBinding() samlv1.BindingType
	GetCookieMaxAge() *durationpb.Duration
	GetSecuritySettings() *samlv1.FederationSecuritySettings
}

func coreFederation(f federationFields) core.Federation {
	return core.Federation{
		About:       core.About{Name: f.GetName(), Description: f.GetDescription(), Labels: f.GetLabels()},
		CreateUsers: f.GetAutoCreateAccountOnLogin(),
		IgnoreCase:  f.GetCaseInsensitiveNameIds(),
		SAML: core.SAMLSettings{
			Issuer:              f.GetIssuer(),
			URL:                 f.GetSsoUrl(),
			Binding:             int32(f.GetSsoBinding()),
			CookieMaxAge:        int64(f.GetCookieMaxAge().AsDuration()),
			EncryptedAssertions: f.GetSecuritySettings().GetEncryptedAssertions(),
			ForceAuthentication: f.GetSecuritySettings().GetForceAuthn(),
		},
	}
}

func (s federationService) create(ctx context.Context, call *core.Call, r *samlv1.CreateFederationRequest) (*operation.Operation, error) {
	f := coreFederation(r)
	f.OrganizationID = r.GetOrganizationId()
	return operationOf(s.iam.CreateFederation(ctx, call, f))
}

func (s federationService) update(ctx context.Context, call *core.Call, r *samlv1.UpdateFederationRequest) (*operation.Operation, error) {
	u := core.FederationUpdate{Federation: coreFederation(r), Fields: updatedFields(r)}
	u.ID = r.GetFederationId()
	return operationOf(s.iam.UpdateFederation(ctx, call, u))
}

func (s federationService) delete(ctx context.Context, call *core.Call, r *samlv1.DeleteFederationRequest) (*operation.Operation, error) {
	return operationOf(s.iam.DeleteFederation(ctx, call, r.GetFederationId()))
}

func (s federationService) listOperations(
	ctx context.Context, call *core.Call, r *samlv1.ListFederationOperationsRequest,
) (*samlv1.ListFederationOperationsResponse, error) {
	found, next, err := s.operationsOn(ctx, call, core.FederationKind, r.GetFederationId(), r)
	return &samlv1.ListFederationOperationsResponse{Operations: found, NextPageToken: next}, err
}

// nameIDPattern matches name_id="NAME", the only filter that lists of federated users support.
var nameIDPattern = regexp.MustCompile(`^\s*name_id\s*=\s*(?:"([^"]+)"|'([^']+)')\s*$`)

func (s federationService) listUsers(
	ctx context.Context, call *core.Call, r *samlv1.ListFederatedUserAccountsRequest,
) (*samlv1.ListFederatedUserAccountsResponse, error) {
	name := ""
	if r.GetFilter() != "" {
		m := nameIDPattern.FindStringSubmatch(r.GetFilter())
		if m == nil {
			return nil, invalid("filter", "this list does not support the filter expression", `write name_id="NAME"`)
		}
		name = m[1] + m[2]
	}
	found, next, err := s.iam.FederationUsers(ctx, call, r.GetFederationId(), name, pageIn(r))
	return &samlv1.ListFederatedUserAccountsResponse{UserAccounts: mapSlice(found, orgUser), NextPageToken: next}, err
}

func (s federationService) addUsers(ctx context.Context, call *core.Call, r *samlv1.AddFederatedUserAccountsRequest) (*operation.Operation, error) {
	return operationOf(s.iam.AddFederationUsers(ctx, call, r.GetFederationId(), r.GetNameIds()))
}

func (s federationService) deleteUsers(ctx context.Context, call *core.Call, r *samlv1.DeleteFederatedUserAccountsRequest) (*operation.Operation, error) {
	return operationOf(s.iam.DeleteFederationUsers(ctx, call, r.GetFederationId(), r.GetSubjectIds()))
}

func (s federationService) suspendUsers(ctx context.Context, call *core.Call, r *samlv1.SuspendFederatedUserAccountsRequest) (*operation.Operation, error) {
	return operationOf(s.iam.SuspendFederationUsers(ctx, call, r.GetFederationId(), r.GetSubjectIds(), r.GetReason()))
}

func (s federationService) reactivateUsers(
	ctx context.Context, call *core.Call, r *samlv1.ReactivateFederatedUserAccountsRequest,
) (*operation.Operation, error) {
	return operationOf(s.iam.ReactivateFederationUsers(ctx, call, r.GetFederationId(), r.GetSubjectIds()))
}

func protoFederation(f *core.Federation) *samlv1.Federation {
	out := &samlv1.Federation{
		Id:                       f.ID,
		OrganizationId:           f.OrganizationID,
		CreatedAt:                protoTime(f.CreatedAt),
		Name:                     f.Name,
		Description:              f.Description,
		Labels:                   f.Labels,
		AutoCreateAccountOnLogin: f.CreateUsers,
		CaseInsensitiveNameIds:   f.IgnoreCase,
		Issuer:                   f.SAML.Issuer,
		SsoUrl:                   f.SAML.URL,
		SsoBinding:               samlv1.BindingType(f.SAML.Binding),
		SecuritySettings:         &samlv1.FederationSecuritySettings{EncryptedAssertions: f.SAML.EncryptedAssertions, ForceAuthn: f.SAML.ForceAuthentication},
	}
	if f.SAML.CookieMaxAge != 0 {
		out.CookieMaxAge = durationpb.New(time.Duration(f.SAML.CookieMaxAge))
	}
	return out
}

// orgUser converts a federated user to an organizationmanager.v1.UserAccount.
func orgUser(u *core.User) *orgv1.UserAccount {
	account := &orgv1.SamlUserAccount{FederationId: u.FederationID, NameId: u.Name()}
	return &orgv1.UserAccount{Id: u.ID, UserAccount: &orgv1.UserAccount_SamlUserAccount{SamlUserAccount: account}}
}
