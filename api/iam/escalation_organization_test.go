package iam

import (
	"context"
	"testing"

	"github.com/yandex-cloud/go-genproto/yandex/cloud/access"
	iamv1 "github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1"
	orgv1 "github.com/yandex-cloud/go-genproto/yandex/cloud/organizationmanager/v1"
	resv1 "github.com/yandex-cloud/go-genproto/yandex/cloud/resourcemanager/v1"

	core "github.com/pemba-authz/pemba/iam"
	pb "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
	"github.com/pemba-authz/pemba/test/harness"
)

// Owning another organization does not make a caller an operator of the installation.
func TestEscalation_ByTheOwnerOfAnotherOrganization(t *testing.T) {
	w := openStage(t, false)
	there := w.neighbor(t)
	_, public := sharedKey()
	doomed := harness.Must(w.admin.CreateOrganization(w.ctx, &pb.CreateOrganizationRequest{Name: "doomed", PublicKey: public})).GetOrganizationId()

	vm := &pb.RegisterResourceRequest{Resource: resource("compute.instance", "vm"), Parent: resource(core.FolderKind, there.folder)}
	rejected(t, errorOf(w.admin.RegisterResource(there.ctx, vm)), "PermissionDenied CALLER_NOT_REGISTRAR")

	w.run(t, []attempt{
		{"creates organizations", func(ctx context.Context) error {
			return errorOf(w.admin.CreateOrganization(ctx, &pb.CreateOrganizationRequest{Name: "three", PublicKey: public}))
		}, w.ctx, there.ctx, core.OrganizationOwner, w.organization()},
		{"deletes organizations", func(ctx context.Context) error {
			return errorOf(w.admin.DeleteOrganization(ctx, &pb.DeleteOrganizationRequest{OrganizationId: doomed}))
		}, w.ctx, there.ctx, core.OrganizationOwner, w.organization()},
		{"declares a service", func(ctx context.Context) error {
			return errorOf(w.admin.SetService(ctx, notesService()))
		}, w.ctx, there.ctx, core.OrganizationOwner, w.organization()},
		{"rotates the signing key", func(ctx context.Context) error {
			return errorOf(w.admin.RotateSigningKey(ctx, &pb.RotateSigningKeyRequest{}))
		}, w.ctx, there.ctx, core.OrganizationOwner, w.organization()},
		{"makes its own account a registrar", func(ctx context.Context) error {
			return errorOf(w.admin.AddRegistrar(ctx, &pb.AddRegistrarRequest{Registrar: &pb.Registrar{Service: "compute", ServiceAccountId: there.account}}))
		}, w.ctx, there.ctx, core.OrganizationOwner, w.organization()},
		{"gives its own account scopes", func(ctx context.Context) error {
			return errorOf(w.admin.SetAccountScopes(ctx, &pb.SetAccountScopesRequest{ServiceAccountId: there.account, Scopes: []string{"check"}}))
		}, w.ctx, there.ctx, core.OrganizationOwner, w.organization()},
		{"lists all accounts with scopes", func(ctx context.Context) error {
			return errorOf(w.admin.ListAccountScopes(ctx, &pb.ListAccountScopesRequest{}))
		}, w.ctx, there.ctx, core.OrganizationOwner, w.organization()},
		{"lists registrars", func(ctx context.Context) error {
			return errorOf(w.admin.ListRegistrars(ctx, &pb.ListRegistrarsRequest{}))
		}, w.ctx, there.ctx, core.OrganizationOwner, w.organization()},
		{"creates a key for the operator", func(ctx context.Context) error {
			return errorOf(w.admin.AddKey(ctx, &pb.AddKeyRequest{ServiceAccountId: w.AccountID, PublicKey: public}))
		}, w.ctx, there.ctx, "iam.keys.create", accountResource(w.AccountID)},
		{"makes its own account the owner", func(ctx context.Context) error {
			return errorOf(w.orgs.UpdateAccessBindings(ctx,
				&access.UpdateAccessBindingsRequest{ResourceId: w.OrganizationID, AccessBindingDeltas: vendorDeltas(core.OrganizationOwner, w.robot)}))
		}, w.ctx, there.ctx, "organization-manager.organizations.updateAccessBindings", w.organization()},
		{"renames the first organization", func(ctx context.Context) error {
			return errorOf(w.orgs.Update(ctx, &orgv1.UpdateOrganizationRequest{OrganizationId: w.OrganizationID, Description: "x", UpdateMask: mask("description")}))
		}, w.ctx, there.ctx, "organization-manager.organizations.update", w.organization()},
		{"lists the groups of an account", func(ctx context.Context) error {
			return errorOf(w.groups.ListEffective(ctx, &orgv1.ListEffectiveRequest{SubjectId: w.robot, OrganizationId: w.OrganizationID}))
		}, w.ctx, there.ctx, "organization-manager.groups.listMembers", w.organization()},
		{"lists users", func(ctx context.Context) error {
			return errorOf(w.admin.ListUsers(ctx, &pb.ListUsersRequest{OrganizationId: w.OrganizationID}))
		}, w.ctx, there.ctx, "organization-manager.users.list", w.organization()},
	})

	harness.Must(w.admin.SetAccountScopes(w.ctx, &pb.SetAccountScopesRequest{ServiceAccountId: w.robot, Scopes: []string{"check"}}))
	_, err := w.admin.ListAccountScopes(there.ctx, &pb.ListAccountScopesRequest{OrganizationId: w.OrganizationID})
	wantDenied(t, err, "iam.serviceAccounts.list", w.organization())
	scoped := harness.Must(w.admin.ListAccountScopes(there.ctx, &pb.ListAccountScopesRequest{OrganizationId: there.organization})).GetAccounts()
	if len(scoped) != 1 || scoped[0].GetServiceAccountId() != there.account {
		t.Errorf("listed %v, want only the account of the caller's organization", scoped)
	}

	// Conversely, an operator has no role in the other organization.
	wantDenied(t, errorOf(w.folders.Get(w.ctx, &resv1.GetFolderRequest{FolderId: there.folder})), folders+"get", resource(core.FolderKind, there.folder))
	if got := harness.Must(w.orgs.List(there.ctx, &orgv1.ListOrganizationsRequest{})).GetOrganizations(); len(got) != 1 || got[0].GetId() != there.organization {
		t.Errorf("listed %v, want only the caller's organization", got)
	}
}

// A token obtained by impersonation must not create an organization, because the key of the new
// organization's owner would stay valid after the token is revoked.
func TestEscalation_ByCreatingAnOrganizationWithATokenFromImpersonation(t *testing.T) {
	w := openStage(t, false)
	_, public := sharedKey()
	operator, _ := w.accountWith(t, "operator", roleGrant{core.OrganizationOwner, w.organization()})
	token := harness.Must(w.tokens.CreateForServiceAccount(w.ctx, &iamv1.CreateIamTokenForServiceAccountRequest{ServiceAccountId: operator})).GetIamToken()
	rejected(t, errorOf(w.admin.CreateOrganization(w.as(t, token), &pb.CreateOrganizationRequest{Name: "three", PublicKey: public})),
		"PermissionDenied DELEGATION_NOT_ALLOWED/impersonation_chain")
}
