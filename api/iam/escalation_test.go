package iam

import (
	"context"
	"testing"

	"github.com/yandex-cloud/go-genproto/yandex/cloud/access"
	iamv1 "github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1"
	"github.com/yandex-cloud/go-genproto/yandex/cloud/operation"
	resv1 "github.com/yandex-cloud/go-genproto/yandex/cloud/resourcemanager/v1"

	core "github.com/pemba-authz/pemba/iam"
	pb "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
	"github.com/pemba-authz/pemba/test/harness"
)

// An attempt is a call that one caller must not be allowed to make. An authorized caller then makes the same
// call, which proves that the rejection was due to the caller and not to the request.
type attempt struct {
	name   string
	call   func(ctx context.Context) error
	may    context.Context
	mayNot context.Context
	// permission is the permission that the rejected caller lacks.
	permission string
	on         *pb.Resource
}

func (s *stage) run(t *testing.T, attempts []attempt) {
	t.Helper()
	for _, a := range attempts {
		t.Run(a.name, func(t *testing.T) {
			wantDenied(t, a.call(a.mayNot), a.permission, a.on)
			s.wantRecorded(t, a.permission, a.on)
			if err := a.call(a.may); err != nil {
				t.Errorf("who may is refused, too: %v", err)
			}
		})
	}
}

// errorOf returns the error of a call and discards its response.
func errorOf[A any](_ A, err error) error { return err }

const (
	updateOfBindings = "updateAccessBindings"
	clouds           = "resource-manager.clouds."
	folders          = "resource-manager.folders."
	accounts         = "iam.serviceAccounts."
)

func TestEscalation_ByBindings(t *testing.T) {
	w := openStage(t, false)
	id, _ := w.accountWith(t, "somebody")
	_, orgAdmin := w.accountWith(t, "org.admin", roleGrant{"admin", w.organization()}, roleGrant{"organization-manager.admin", w.organization()})
	_, cloudAdmin := w.accountWith(t, "cloud.admin", roleGrant{"admin", w.cloud()}, roleGrant{"resource-manager.admin", w.cloud()})
	_, folderAdmin := w.accountWith(t, "folder.admin", roleGrant{"admin", w.folder()})
	_, editor := w.accountWith(t, "editor", roleGrant{"editor", w.organization()})
	_, cloudOwner := w.accountWith(t, "cloud.owner", roleGrant{core.CloudOwner, w.cloud()})
	_, computeAdmin := w.accountWith(t, "compute.admin", roleGrant{"compute.admin", w.organization()})
	bind := func(on *pb.Resource, deltas ...*pb.AccessBindingDelta) func(context.Context) error {
		return func(ctx context.Context) error { return errorOf(w.bind(ctx, on, deltas...)) }
	}
	viewer := plusBinding("viewer", "serviceAccount", id)
	w.run(t, []attempt{
		{"an admin makes an owner of the organization", bind(w.organization(), plusBinding(core.OrganizationOwner, "serviceAccount", id)),
			w.ctx, orgAdmin, core.OrganizationOwner, w.organization()},
		{"an owner of a cloud makes one of the organization", bind(w.organization(), plusBinding(core.OrganizationOwner, "serviceAccount", id)),
			w.ctx, cloudOwner, "organization-manager.organizations.updateAccessBindings", w.organization()},
		{"an admin makes an owner of a cloud", bind(w.cloud(), plusBinding(core.CloudOwner, "serviceAccount", id)),
			cloudOwner, cloudAdmin, core.CloudOwner, w.cloud()},
		{"an admin revokes an owner", bind(w.cloud(), minusBinding(core.CloudOwner, "serviceAccount", id)),
			cloudOwner, cloudAdmin, core.CloudOwner, w.cloud()},
		{"an admin revokes an owner by setting all bindings", func(ctx context.Context) error {
			return errorOf(w.clouds.SetAccessBindings(ctx, &access.SetAccessBindingsRequest{ResourceId: w.CloudID, AccessBindings: []*access.AccessBinding{
				binding(core.CloudOwner, "serviceAccount", w.AccountID), binding("admin", "serviceAccount", id),
			}}))
		}, w.ctx, cloudAdmin, core.CloudOwner, w.cloud()},
		{"an editor assigns roles", bind(w.folder(), viewer), folderAdmin, editor, folders + updateOfBindings, w.folder()},
		{"an editor sets all bindings", func(ctx context.Context) error {
			return errorOf(w.folders.SetAccessBindings(ctx, &access.SetAccessBindingsRequest{ResourceId: w.FolderID, AccessBindings: []*access.AccessBinding{
				// This binding makes the authorized caller an owner.
				binding("admin", "serviceAccount", w.AccountID),
			}}))
		}, w.ctx, editor, folders + updateOfBindings, w.folder()},
		{"an admin of a folder assigns on its cloud", bind(w.cloud(), viewer), w.ctx, folderAdmin, clouds + updateOfBindings, w.cloud()},
		{"an admin of a cloud assigns on its organization", bind(w.organization(), viewer),
			w.ctx, cloudAdmin, "organization-manager.organizations.updateAccessBindings", w.organization()},
		{"an admin of a service assigns on a folder", bind(w.folder(), plusBinding("compute.admin", "serviceAccount", id)),
			w.ctx, computeAdmin, folders + updateOfBindings, w.folder()},
		{"an editor lists nothing but may not revoke", bind(w.folder(), minusBinding("admin", "serviceAccount", id)),
			w.ctx, editor, folders + updateOfBindings, w.folder()},
	})
}

func TestEscalation_ByAccounts(t *testing.T) {
	w := openStage(t, false)
	robot := accountResource(w.robot)
	_, creator := w.accountWith(t, "creator", roleGrant{"iam.serviceAccounts.tokenCreator", robot})
	_, user := w.accountWith(t, "user", roleGrant{"iam.serviceAccounts.user", robot})
	_, keeper := w.accountWith(t, "keeper", roleGrant{"iam.serviceAccounts.authorizedKeyAdmin", robot})
	_, manager := w.accountWith(t, "manager", roleGrant{"iam.serviceAccounts.admin", w.folder()})
	_, computer := w.computeRegistrar(t, "computer", roleGrant{"compute.admin", w.folder()})
	_, public := sharedKey()

	impersonate := func(id string) func(ctx context.Context) error {
		return func(ctx context.Context) error {
			return errorOf(w.tokens.CreateForServiceAccount(ctx, &iamv1.CreateIamTokenForServiceAccountRequest{ServiceAccountId: id}))
		}
	}
	adds := func(id string) func(ctx context.Context) error {
		return func(ctx context.Context) error {
			return errorOf(w.admin.AddKey(ctx, &pb.AddKeyRequest{ServiceAccountId: id, PublicKey: public}))
		}
	}
	runs := func(group, account string) func(ctx context.Context) error {
		return func(ctx context.Context) error {
			return errorOf(w.admin.RegisterResource(ctx,
				&pb.RegisterResourceRequest{Resource: resource("compute.instanceGroup", group), Parent: w.folder(), ServiceAccountId: account}))
		}
	}

	key := w.newKey(t, w.robot)
	_, both := w.computeRegistrar(t, "both", roleGrant{"compute.admin", w.folder()}, roleGrant{"iam.serviceAccounts.user", w.folder()})
	w.run(t, []attempt{
		{"a token of an account without tokenCreator", impersonate(w.robot), creator, user, accounts + "createToken", robot},
		{"a token of another account of the same folder", impersonate(w.robot), manager, w.robotOf(t, "other"), accounts + "createToken", robot},
		{"who creates tokens changes bindings", func(ctx context.Context) error {
			return errorOf(w.accounts.UpdateAccessBindings(ctx,
				&access.UpdateAccessBindingsRequest{ResourceId: w.robot, AccessBindingDeltas: vendorDeltas("iam.serviceAccounts.admin", w.robot)}))
		}, manager, creator, accounts + updateOfBindings, robot},
		{"who creates tokens makes keys", adds(w.robot), keeper, creator, "iam.keys.create", robot},
		{"who makes keys creates tokens", impersonate(w.robot), creator, keeper, accounts + "createToken", robot},
		{"who uses an account makes keys", adds(w.robot), keeper, user, "iam.keys.create", robot},
		{"who uses an account deletes keys", func(ctx context.Context) error {
			return errorOf(w.keys.Delete(ctx, &iamv1.DeleteKeyRequest{KeyId: key.ID}))
		}, keeper, user, "iam.keys.delete", resource(core.KeyKind, key.ID)},
		{"a resource runs as an account that one may not use", runs("g1", w.robot), both, computer, accounts + "use", robot},
		{"who creates tokens suspends", func(ctx context.Context) error {
			return errorOf(w.accounts.Suspend(ctx, &iamv1.SuspendServiceAccountRequest{ServiceAccountId: w.robot}))
		}, manager, creator, accounts + "suspend", robot},
		{"who creates tokens reactivates", func(ctx context.Context) error {
			return errorOf(w.accounts.Reactivate(ctx, &iamv1.ReactivateServiceAccountRequest{ServiceAccountId: w.robot}))
		}, manager, creator, accounts + "reactivate", robot},
	})

	unused, _ := w.accountWith(t, "unused")
	harness.Must(w.bind(w.ctx, accountResource(unused), plusBinding("iam.serviceAccounts.tokenCreator", "serviceAccount", w.robot)))
	w.run(t, []attempt{{"who creates tokens deletes the account", func(ctx context.Context) error {
		return errorOf(w.accounts.Delete(ctx, &iamv1.DeleteServiceAccountRequest{ServiceAccountId: unused}))
	}, manager, w.robotContext, accounts + "delete", accountResource(unused)}})
}

// robotOf creates a service account without roles and returns a context that calls as that account.
func (s *stage) robotOf(t *testing.T, name string) context.Context {
	t.Helper()
	_, ctx := s.accountWith(t, name)
	return ctx
}

// Permission to create credentials in an owner's folder must not let a caller act as that owner.
func TestEscalation_ByReplacingAnOwner(t *testing.T) {
	w := openStage(t, false)
	_, admin := w.computeRegistrar(t, "admin", roleGrant{"admin", w.folder()})
	_, lord := w.computeRegistrar(t, "lord", roleGrant{core.CloudOwner, w.cloud()})
	rival, _ := w.accountWith(t, "rival", roleGrant{core.CloudOwner, w.cloud()})
	_, public := sharedKey()
	groupOwner, _ := w.accountWith(t, "in-a-group")
	group := w.group(t, "owners")
	if err := w.join(w.ctx, group, groupOwner); err != nil {
		t.Fatal(err)
	}
	harness.Must(w.bind(w.ctx, w.cloud(), plusBinding(core.CloudOwner, "group", group)))
	_, members := w.accountWith(t, "members", roleGrant{"organization-manager.groups.admin", w.organization()})
	token := func(id string) func(ctx context.Context) error {
		return func(ctx context.Context) error {
			return errorOf(w.tokens.CreateForServiceAccount(ctx, &iamv1.CreateIamTokenForServiceAccountRequest{ServiceAccountId: id}))
		}
	}
	key := func(ctx context.Context) error {
		return errorOf(w.admin.AddKey(ctx, &pb.AddKeyRequest{ServiceAccountId: groupOwner, PublicKey: public}))
	}
	run := func(ctx context.Context) error {
		return errorOf(w.admin.RegisterResource(ctx,
			&pb.RegisterResourceRequest{Resource: resource("compute.instanceGroup", "g"), Parent: w.folder(), ServiceAccountId: groupOwner}))
	}
	suspend := func(ctx context.Context) error {
		return errorOf(w.accounts.Suspend(ctx, &iamv1.SuspendServiceAccountRequest{ServiceAccountId: rival}))
	}
	w.run(t, []attempt{
		{"an admin takes a token of an owner", token(groupOwner), lord, admin, core.CloudOwner, w.cloud()},
		{"an admin makes a key of an owner", key, lord, admin, core.CloudOwner, w.cloud()},
		{"an admin runs something as an owner", run, lord, admin, core.CloudOwner, w.cloud()},
		{"an admin suspends an owner", suspend, lord, admin, core.CloudOwner, w.cloud()},
		{"an admin of groups joins the owners", func(ctx context.Context) error { return w.join(ctx, group, w.robot) }, w.ctx, members, core.CloudOwner, w.cloud()},
	})
	// This caller owns a cloud but not the organization.
	wantDenied(t, token(w.AccountID)(lord), core.OrganizationOwner, w.organization())
}

func TestEscalation_ByRolesAndTheRest(t *testing.T) {
	w := openStage(t, false)
	_, admin := w.accountWith(t, "admin", roleGrant{"admin", w.cloud()}, roleGrant{"admin", w.folder()})
	_, orgAdmin := w.accountWith(t, "org.admin", roleGrant{"admin", w.organization()}, roleGrant{"organization-manager.admin", w.organization()})
	_, lord := w.accountWith(t, "lord", roleGrant{core.CloudOwner, w.cloud()})
	_, viewer := w.accountWith(t, "viewer", roleGrant{"viewer", w.organization()})

	maker := harness.Must(w.admin.CreateRole(w.ctx, &pb.CreateRoleRequest{
		OrganizationId: w.OrganizationID, Name: "maker", Permissions: []string{"iam.roles.create", "iam.roles.update", "compute.instances.get"},
	})).GetRole().GetId()
	_, author := w.accountWith(t, "author", roleGrant{maker, w.organization()})
	mine := harness.Must(w.admin.CreateRole(author,
		&pb.CreateRoleRequest{OrganizationId: w.OrganizationID, Name: "mine", Permissions: []string{"compute.instances.get"}})).GetRole().GetId()
	wrecker := harness.Must(w.admin.CreateRole(w.ctx,
		&pb.CreateRoleRequest{OrganizationId: w.OrganizationID, Name: "wrecker", Permissions: []string{"resource-manager.clouds.delete"}})).GetRole().GetId()

	folder := response[*resv1.Folder](t, harness.Must(w.folders.Create(w.ctx, &resv1.CreateFolderRequest{CloudId: w.CloudID, Name: "doomed"}))).GetId()
	deletion := harness.Must(w.folders.Delete(w.ctx, &resv1.DeleteFolderRequest{FolderId: folder}))
	cloud := response[*resv1.Cloud](t, harness.Must(w.clouds.Create(w.ctx, &resv1.CreateCloudRequest{OrganizationId: w.OrganizationID, Name: "doomed"}))).GetId()
	harness.Must(w.bind(w.ctx, w.cloud(), plusBinding("viewer", "serviceAccount", w.robot)))

	w.run(t, []attempt{
		{"a custom role of what its author lacks", func(ctx context.Context) error {
			return errorOf(w.admin.CreateRole(ctx,
				&pb.CreateRoleRequest{OrganizationId: w.OrganizationID, Name: "more", Permissions: []string{"compute.instances.get", "compute.instances.delete"}}))
		}, w.ctx, author, "compute.instances.delete", w.organization()},
		{"a custom role gets what its author lacks", func(ctx context.Context) error {
			return errorOf(w.admin.UpdateRole(ctx,
				&pb.UpdateRoleRequest{RoleId: mine, UpdateMask: mask("permissions"), Permissions: []string{"compute.instances.get", "compute.instances.delete"}}))
		}, w.ctx, author, "compute.instances.delete", w.organization()},
		{"an admin grants a custom role of what only owners have", func(ctx context.Context) error {
			return errorOf(w.bind(ctx, w.cloud(), plusBinding(wrecker, "serviceAccount", w.robot)))
		}, lord, admin, "resource-manager.clouds.delete", w.cloud()},
		{"an admin deletes a cloud", func(ctx context.Context) error {
			return errorOf(w.clouds.Delete(ctx, &resv1.DeleteCloudRequest{CloudId: cloud}))
		}, w.ctx, orgAdmin, "resource-manager.clouds.delete", resource(core.CloudKind, cloud)},
		{"an admin of a cloud makes roles of the organization", func(ctx context.Context) error {
			return errorOf(w.admin.CreateRole(ctx, &pb.CreateRoleRequest{OrganizationId: w.OrganizationID, Name: "own", Permissions: []string{"compute.instances.get"}}))
		}, w.ctx, admin, "iam.roles.create", w.organization()},
		{"who is no operator declares a service", func(ctx context.Context) error {
			return errorOf(w.admin.SetService(ctx, notesService()))
		}, w.ctx, orgAdmin, core.OrganizationOwner, w.organization()},
		{"who is no operator rotates the signing key", func(ctx context.Context) error {
			return errorOf(w.admin.RotateSigningKey(ctx, &pb.RotateSigningKeyRequest{}))
		}, w.ctx, orgAdmin, core.OrganizationOwner, w.organization()},
		{"a viewer cancels what somebody else deletes", func(ctx context.Context) error {
			return errorOf(w.ops.Cancel(ctx, &operation.CancelOperationRequest{OperationId: deletion.GetId()}))
		}, admin, viewer, folders + "delete", resource(core.FolderKind, folder)},
		{"somebody looks at an operation of others", func(ctx context.Context) error {
			return errorOf(w.ops.Get(ctx, &operation.GetOperationRequest{OperationId: deletion.GetId()}))
		}, viewer, w.robotOf(t, "stranger"), folders + "listOperations", resource(core.FolderKind, folder)},
		{"somebody lists bindings", func(ctx context.Context) error {
			return errorOf(w.folders.ListAccessBindings(ctx, &access.ListAccessBindingsRequest{ResourceId: w.FolderID}))
		}, viewer, w.robotOf(t, "stranger2"), folders + "listAccessBindings", w.folder()},
		{"somebody asks what others can do", func(ctx context.Context) error {
			return errorOf(w.admin.ExplainAccess(ctx,
				&pb.ExplainAccessRequest{Subject: &pb.Subject{Type: "serviceAccount", Id: w.AccountID}, Permission: "viewer", Resource: w.folder()}))
		}, viewer, w.robotOf(t, "stranger3"), folders + "listAccessBindings", w.folder()},
		{"somebody makes users", func(ctx context.Context) error {
			return errorOf(w.admin.AddUser(ctx, &pb.AddUserRequest{OrganizationId: w.OrganizationID, Login: "eve"}))
		}, orgAdmin, admin, "organization-manager.users.create", w.organization()},
	})
}
