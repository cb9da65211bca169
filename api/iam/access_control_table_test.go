package iam

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/yandex-cloud/go-genproto/yandex/cloud/access"
	iamv1 "github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1"
	resv1 "github.com/yandex-cloud/go-genproto/yandex/cloud/resourcemanager/v1"
	"google.golang.org/protobuf/types/known/timestamppb"

	core "github.com/pemba-authz/pemba/iam"
	"github.com/pemba-authz/pemba/iam/catalog"
	pb "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
	"github.com/pemba-authz/pemba/test/harness"
)

// The tests in this file check which roles allow which common actions. For each action, the weakest
// sufficient role and the stronger roles must be allowed, and similar but weaker roles must be rejected.

// A tableRow is an action together with the roles that allow it and the roles that do not.
type tableRow struct {
	name string
	on   *pb.Resource
	// passes and rejected are lists of role IDs, separated by spaces.
	passes   string
	rejected string
	call     func(ctx context.Context) error
}

func (s *stage) rows(t *testing.T, rows []tableRow) {
	t.Helper()
	n := 0
	for _, r := range rows {
		t.Run(r.name, func(t *testing.T) {
			for i, roles := range []string{r.rejected, r.passes} {
				for role := range strings.FieldsSeq(roles) {
					n++
					_, ctx := s.accountWith(t, fmt.Sprintf("row-%d", n), roleGrant{role, s.where(t, role, r.on)})
					switch err := r.call(ctx); {
					case i == 0 && codeOf(err) != "PermissionDenied":
						t.Errorf("%s: %v, want a refusal", role, err)
					case i == 1 && err != nil:
						t.Errorf("%s: got %v, want success", role, err)
					}
				}
			}
			n++
			_, ctx := s.accountWith(t, fmt.Sprintf("row-%d", n))
			if err := r.call(ctx); codeOf(err) != "PermissionDenied" {
				t.Errorf("without any role: got %v, want PermissionDenied", err)
			}
		})
	}
}

// where returns the resource on which to grant role. That is the given resource if the role can be granted
// there, and otherwise a suitable ancestor.
func (s *stage) where(t *testing.T, role string, on *pb.Resource) *pb.Resource {
	t.Helper()
	r, known := catalog.Shipped().Role(role)
	path := []*pb.Resource{on, s.folder(), s.cloud(), s.organization()}
	switch on.GetKind() {
	case core.FolderKind, core.CloudKind:
		path = harness.Must(s.admin.ExplainAccess(s.ctx, &pb.ExplainAccessRequest{Permission: "viewer", Resource: on})).GetResourcePath()
	case core.OrganizationKind:
		path = path[:1]
	}
	for _, up := range path {
		if known && r.AllowedOn(up.GetKind()) {
			return up
		}
	}
	t.Fatalf("the role %s is for none of that", role)
	return nil
}

// fresh returns a function that returns a new name with the given prefix on each call.
func fresh(prefix string) func() string {
	n := 0
	return func() string { n++; return fmt.Sprintf("%s-%d", prefix, n) }
}

func (s *stage) newAccount(t *testing.T, name string) string {
	t.Helper()
	op := harness.Must(s.accounts.Create(s.ctx, &iamv1.CreateServiceAccountRequest{FolderId: s.FolderID, Name: name}))
	return response[*iamv1.ServiceAccount](t, op).GetId()
}

// Getting a token and looking up a user require only authentication, and no role.
func TestTable_TokensAndUsersNeedOnlyAuthentication(t *testing.T) {
	w := openStage(t, false)
	ann := w.user(t, "ann")
	key := w.newKey(t, w.robot)
	ctx := w.as(t, w.token(t, key))
	harness.Must(w.users.Get(ctx, &iamv1.GetUserAccountRequest{UserAccountId: ann}))
	harness.Must(w.logins.GetByLogin(ctx, &iamv1.GetUserAccountByLoginRequest{Login: "ann"}))
	_, err := w.users.Get(deadline(t), &iamv1.GetUserAccountRequest{UserAccountId: ann})
	rejected(t, err, "Unauthenticated MISSING_IAM_TOKEN")
	_, err = w.logins.GetByLogin(deadline(t), &iamv1.GetUserAccountByLoginRequest{Login: "ann"})
	rejected(t, err, "Unauthenticated MISSING_IAM_TOKEN")
}

const allPowerful = " editor admin "

func TestTable_ViewingAndAccounts(t *testing.T) {
	w := openStage(t, false)
	robot := accountResource(w.robot)
	vm := resource("compute.instance", "vm")
	harness.Must(w.admin.RegisterResource(w.ctx, &pb.RegisterResourceRequest{Resource: vm, Parent: w.folder()}))
	name := fresh("made")
	_, public := sharedKey()

	w.rows(t, []tableRow{
		{"view an account", robot, "iam.serviceAccounts.user viewer iam.viewer iam.serviceAccounts.admin" + allPowerful,
			"compute.viewer resource-manager.viewer vpc.admin", func(ctx context.Context) error {
				return errorOf(w.accounts.Get(ctx, &iamv1.GetServiceAccountRequest{ServiceAccountId: w.robot}))
			}},
		{"list accounts", w.folder(), "iam.serviceAccounts.user viewer iam.viewer" + allPowerful,
			"compute.viewer iam.serviceAccounts.authorizedKeyAdmin", func(ctx context.Context) error {
				return errorOf(w.accounts.List(ctx, &iamv1.ListServiceAccountsRequest{FolderId: w.FolderID}))
			}},
		{"list an account's operations", robot, "iam.serviceAccounts.user viewer" + allPowerful,
			"compute.viewer iam.serviceAccounts.accessKeyAdmin", func(ctx context.Context) error {
				return errorOf(w.accounts.ListOperations(ctx, &iamv1.ListServiceAccountOperationsRequest{ServiceAccountId: w.robot}))
			}},
		{"view a folder", w.folder(), "iam.auditor iam.viewer resource-manager.viewer viewer" + allPowerful,
			"iam.serviceAccounts.tokenCreator iam.serviceAccounts.accessKeyAdmin", func(ctx context.Context) error {
				return errorOf(w.folders.Get(ctx, &resv1.GetFolderRequest{FolderId: w.FolderID}))
			}},
		{"view a cloud", w.cloud(), "iam.auditor resource-manager.viewer viewer" + allPowerful,
			"iam.serviceAccounts.tokenCreator iam.serviceAccounts.user", func(ctx context.Context) error {
				return errorOf(w.clouds.Get(ctx, &resv1.GetCloudRequest{CloudId: w.CloudID}))
			}},
		{"list folders", w.cloud(), "iam.auditor resource-manager.viewer viewer" + allPowerful,
			"iam.serviceAccounts.tokenCreator iam.serviceAccounts.user", func(ctx context.Context) error {
				return errorOf(w.folders.List(ctx, &resv1.ListFoldersRequest{CloudId: w.CloudID}))
			}},
		{"view any resource", vm, "viewer compute.viewer" + allPowerful, "iam.viewer resource-manager.viewer vpc.viewer", func(ctx context.Context) error {
			return errorOf(w.admin.GetResource(ctx, &pb.GetResourceRequest{Resource: vm}))
		}},
		{"list any resources", w.folder(), "viewer compute.viewer" + allPowerful, "iam.viewer resource-manager.viewer vpc.viewer", func(ctx context.Context) error {
			return errorOf(w.admin.ListResources(ctx, &pb.ListResourcesRequest{Parent: w.folder(), Kind: "compute.instance"}))
		}},
		{"create an account", w.folder(), "iam.serviceAccounts.admin iam.editor" + allPowerful,
			"iam.serviceAccounts.keyAdmin iam.serviceAccounts.user iam.serviceAccounts.tokenCreator viewer compute.editor", func(ctx context.Context) error {
				return errorOf(w.accounts.Create(ctx, &iamv1.CreateServiceAccountRequest{FolderId: w.FolderID, Name: name()}))
			}},
		{"update an account", robot, "iam.serviceAccounts.admin iam.editor" + allPowerful,
			"iam.serviceAccounts.keyAdmin iam.serviceAccounts.user iam.serviceAccounts.tokenCreator viewer", func(ctx context.Context) error {
				return errorOf(w.accounts.Update(ctx, &iamv1.UpdateServiceAccountRequest{ServiceAccountId: w.robot, Description: name(), UpdateMask: mask("description")}))
			}},
		{"create and delete keys", robot, "iam.serviceAccounts.authorizedKeyAdmin iam.serviceAccounts.keyAdmin iam.serviceAccounts.admin iam.editor" + allPowerful,
			"iam.serviceAccounts.apiKeyAdmin iam.serviceAccounts.accessKeyAdmin iam.serviceAccounts.user iam.serviceAccounts.tokenCreator viewer",
			func(ctx context.Context) error {
				made, err := w.admin.AddKey(ctx, &pb.AddKeyRequest{ServiceAccountId: w.robot, PublicKey: public})
				if err != nil {
					return err
				}
				return errorOf(w.keys.Delete(ctx, &iamv1.DeleteKeyRequest{KeyId: made.GetKeyId()}))
			}},
	})

	// An account can be deleted only once, so each role gets an account of its own.
	for _, role := range strings.Fields("viewer iam.serviceAccounts.user iam.serviceAccounts.keyAdmin editor iam.serviceAccounts.admin") {
		id := w.newAccount(t, name())
		_, ctx := w.accountWith(t, name(), roleGrant{role, accountResource(id)})
		_, err := w.accounts.Delete(ctx, &iamv1.DeleteServiceAccountRequest{ServiceAccountId: id})
		if may := role == "editor" || role == "iam.serviceAccounts.admin"; may != (err == nil) {
			t.Errorf("delete as %s: got %v, want allowed = %v", role, err, may)
		} else if !may {
			wantDenied(t, err, accounts+"delete", accountResource(id))
		}
	}
}

func TestTable_Grants(t *testing.T) {
	w := openStage(t, false)
	robot := accountResource(w.robot)
	ann := w.user(t, "ann")
	vm := resource("compute.instance", "vm")
	harness.Must(w.admin.RegisterResource(w.ctx, &pb.RegisterResourceRequest{Resource: vm, Parent: w.folder()}))
	viewer := []*access.AccessBindingDelta{added("viewer", "userAccount", ann)}
	const less = "editor viewer auditor iam.editor compute.editor resource-manager.editor"

	rows := []tableRow{
		{"add a user to a cloud", w.cloud(), "admin iam.admin resource-manager.admin organization-manager.admin " + core.CloudOwner,
			less + " compute.admin", func(ctx context.Context) error {
				return errorOf(w.clouds.UpdateAccessBindings(ctx, &access.UpdateAccessBindingsRequest{
					ResourceId: w.CloudID, AccessBindingDeltas: []*access.AccessBindingDelta{added("resource-manager.clouds.member", "userAccount", ann)},
				}))
			}},
		{"make somebody owner of a cloud", w.cloud(), core.CloudOwner, "admin iam.admin resource-manager.admin organization-manager.admin " + less,
			func(ctx context.Context) error {
				return errorOf(w.clouds.UpdateAccessBindings(ctx, &access.UpdateAccessBindingsRequest{
					ResourceId: w.CloudID, AccessBindingDeltas: []*access.AccessBindingDelta{added(core.CloudOwner, "userAccount", ann)},
				}))
			}},
		{"a token of an account", robot, "iam.serviceAccounts.tokenCreator iam.serviceAccounts.admin iam.admin admin",
			"iam.serviceAccounts.user iam.serviceAccounts.keyAdmin iam.editor editor viewer", func(ctx context.Context) error {
				return errorOf(w.tokens.CreateForServiceAccount(ctx, &iamv1.CreateIamTokenForServiceAccountRequest{ServiceAccountId: w.robot}))
			}},
	}

	// Granting roles on a cloud is covered above.
	for _, on := range []*pb.Resource{w.folder(), robot, vm} {
		rows = append(rows,
			tableRow{"grant and revoke on " + on.GetKind(), on, "admin iam.admin resource-manager.admin organization-manager.admin",
				less, func(ctx context.Context) error {
					if _, err := w.bind(ctx, on, plusBinding("viewer", "userAccount", ann)); err != nil {
						return err
					}
					return errorOf(w.bind(ctx, on, minusBinding("viewer", "userAccount", ann)))
				}},
			// Listing the access bindings of a resource needs only a read permission.
			tableRow{"view roles on " + on.GetKind(), on, "admin auditor viewer editor",
				"iam.serviceAccounts.tokenCreator vpc.viewer", func(ctx context.Context) error {
					return errorOf(w.admin.ListAccessBindings(ctx, &pb.ListAccessBindingsRequest{Resource: on}))
				}})
	}
	w.rows(t, rows)

	// Replacing all bindings removes the caller's own role if the request does not list it.
	id, ctx := w.accountWith(t, "setter", roleGrant{"admin", robot})
	harness.Must(w.accounts.SetAccessBindings(ctx, &access.SetAccessBindingsRequest{
		ResourceId: w.robot, AccessBindings: []*access.AccessBinding{binding("admin", "serviceAccount", id), binding("viewer", "userAccount", ann)},
	}))
	_, err := w.accounts.SetAccessBindings(w.robotContext, &access.SetAccessBindingsRequest{ResourceId: w.robot})
	wantDenied(t, err, accounts+updateOfBindings, robot)

	harness.Must(w.accounts.SetAccessBindings(ctx, &access.SetAccessBindingsRequest{ResourceId: w.robot}))
	_, err = w.accounts.UpdateAccessBindings(ctx, &access.UpdateAccessBindingsRequest{ResourceId: w.robot, AccessBindingDeltas: viewer})
	wantDenied(t, err, accounts+updateOfBindings, robot)
}

// This test covers the roles and actions that are specific to the Resource Manager service.
func TestTable_ResourceManager(t *testing.T) {
	w := openStage(t, false)
	name := fresh("made")
	folder := func() string {
		return response[*resv1.Folder](t, harness.Must(w.folders.Create(w.ctx, &resv1.CreateFolderRequest{CloudId: w.CloudID, Name: name()}))).GetId()
	}
	victim := folder()
	w.rows(t, []tableRow{
		{"create a cloud, not the first one", w.organization(), "editor resource-manager.editor admin " + core.OrganizationOwner,
			"viewer resource-manager.viewer iam.editor", func(ctx context.Context) error {
				return errorOf(w.clouds.Create(ctx, &resv1.CreateCloudRequest{OrganizationId: w.OrganizationID, Name: name()}))
			}},
		{"update a cloud", w.cloud(), "editor resource-manager.editor admin",
			"viewer resource-manager.viewer iam.serviceAccounts.admin compute.admin", func(ctx context.Context) error {
				return errorOf(w.clouds.Update(ctx, &resv1.UpdateCloudRequest{CloudId: w.CloudID, Description: name(), UpdateMask: mask("description")}))
			}},
		{"create a folder", w.cloud(), "editor resource-manager.editor admin", "viewer resource-manager.viewer compute.admin", func(ctx context.Context) error {
			return errorOf(w.folders.Create(ctx, &resv1.CreateFolderRequest{CloudId: w.CloudID, Name: name()}))
		}},
		{"update a folder", w.folder(), "editor resource-manager.editor admin", "viewer resource-manager.viewer compute.admin", func(ctx context.Context) error {
			return errorOf(w.folders.Update(ctx, &resv1.UpdateFolderRequest{FolderId: w.FolderID, Description: name(), UpdateMask: mask("description")}))
		}},
		{"delete a folder", resource(core.FolderKind, victim), "editor resource-manager.editor admin",
			"viewer resource-manager.viewer compute.admin", func(ctx context.Context) error {
				return errorOf(w.folders.Delete(ctx, &resv1.DeleteFolderRequest{FolderId: victim}))
			}},
		{"list bindings of a cloud", w.cloud(), "viewer resource-manager.viewer auditor", "compute.viewer iam.serviceAccounts.user", func(ctx context.Context) error {
			return errorOf(w.clouds.ListAccessBindings(ctx, &access.ListAccessBindingsRequest{ResourceId: w.CloudID}))
		}},
	})
	cloud := response[*resv1.Cloud](t, harness.Must(w.clouds.Create(w.ctx, &resv1.CreateCloudRequest{OrganizationId: w.OrganizationID, Name: "doomed"}))).GetId()
	for _, role := range []string{"editor", "admin", "resource-manager.editor", "resource-manager.admin", core.CloudOwner} {
		_, ctx := w.accountWith(t, name(), roleGrant{role, resource(core.CloudKind, cloud)})
		_, err := w.clouds.Delete(ctx, &resv1.DeleteCloudRequest{CloudId: cloud, DeleteAfter: timestamppb.Now()})
		if role != core.CloudOwner {
			wantDenied(t, err, clouds+"delete", resource(core.CloudKind, cloud))
		} else if err != nil {
			t.Errorf("%s: %v", role, err)
		}
	}
}

// This test covers the checks that a compute service would send to AccessService.
func TestTable_Compute(t *testing.T) {
	w := openStage(t, false)
	for roles, permissions := range map[string]string{
		"compute.viewer compute.operator compute.editor compute.admin": "compute.instances.get compute.instances.list " +
			"compute.instanceGroups.get compute.instances.listAccessBindings",
		"compute.operator compute.editor compute.admin": "compute.instances.start compute.instances.stop " +
			"compute.instances.restart compute.instanceGroups.start compute.instanceGroups.stop compute.instanceGroups.rollingRestart " +
			"compute.instanceGroups.rollingRecreate",
		"compute.editor compute.admin": "compute.instances.create compute.instances.update " +
			"compute.instances.delete compute.instanceGroups.create",
		"compute.admin": "compute.instances.updateAccessBindings compute.instanceGroups.updateAccessBindings",
	} {
		for _, role := range strings.Fields("compute.viewer compute.operator compute.editor compute.admin") {
			for permission := range strings.FieldsSeq(permissions) {
				if want, got := strings.Contains(" "+roles+" ", " "+role+" "), w.holds(t, role, permission); got != want {
					t.Errorf("%s has %s: got %v, want %v", role, permission, got, want)
				}
			}
		}
	}
}

// holds reports whether a subject that has role on the first folder has permission on an instance in
// that folder.
func (s *stage) holds(t *testing.T, role, permission string) bool {
	t.Helper()
	if s.known["role "+role] == "" {
		id, _ := s.accountWith(t, "with."+strings.ReplaceAll(role, ".", "-"), roleGrant{role, s.folder()})
		if s.known == nil {
			s.known = map[string]string{}
		}
		s.known["role "+role] = id
	}
	got := harness.Must(s.access.Authorize(s.service, &pb.AuthorizeRequest{
		Identity:   &pb.AuthorizeRequest_Subject{Subject: &pb.Subject{Type: "serviceAccount", Id: s.known["role "+role]}},
		Permission: permission, ResourcePath: []*pb.Resource{resource("compute.instance", "unregistered"), s.folder()}, Consistency: latestView(),
	}))
	return got.GetDecision() == allowed
}
