package iam

import (
	"slices"
	"strings"
	"testing"
	"time"

	iamv1 "github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1"
	"github.com/yandex-cloud/go-genproto/yandex/cloud/operation"
	resv1 "github.com/yandex-cloud/go-genproto/yandex/cloud/resourcemanager/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/types/known/timestamppb"

	core "github.com/pemba-authz/pemba/iam"
	pb "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
	pembav1 "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/test/harness"
)

// The tests in this file check the IAM's restrictions through its public APIs. The rules about owners
// are tested in escalation_owner_test.go, and the kinds on which a role can be granted in
// escalation_boundary_test.go.

// decides calls AccessService and reports whether an account has a permission on a resource.
func (s *stage) decides(t *testing.T, account, permission string, on ...*pb.Resource) bool {
	t.Helper()
	got := harness.Must(s.access.Authorize(s.service, &pb.AuthorizeRequest{
		Identity:   &pb.AuthorizeRequest_Subject{Subject: &pb.Subject{Type: "serviceAccount", Id: account}},
		Permission: permission, ResourcePath: on, Consistency: latestView(),
	}))
	return got.GetDecision() == allowed
}

// Permission to assign roles on a resource extends to the resources below it, but not to its parent or its
// siblings.
func TestRestriction_WhoMayAssignRoles(t *testing.T) {
	w := openStage(t, false)
	ann := w.user(t, "ann")
	robot, group, vm := accountResource(w.robot), resource(core.GroupKind, w.group(t, "crew")), resource("compute.instance", "vm")
	beside := resource(core.FolderKind,
		response[*resv1.Folder](t, harness.Must(w.folders.Create(w.ctx, &resv1.CreateFolderRequest{CloudId: w.CloudID, Name: "beside"}))).GetId())
	harness.Must(w.admin.RegisterResource(w.ctx, &pb.RegisterResourceRequest{Resource: vm, Parent: w.folder()}))
	everything := []*pb.Resource{w.organization(), group, w.cloud(), beside, w.folder(), robot, vm}
	inCloud, inFolder := everything[2:], everything[4:]
	for _, c := range []struct {
		roleGrant
		may []*pb.Resource
	}{
		{roleGrant{"admin", w.folder()}, inFolder}, {roleGrant{"iam.admin", w.folder()}, inFolder}, {roleGrant{"resource-manager.admin", w.folder()}, inFolder},
		{roleGrant{"admin", w.cloud()}, inCloud}, {roleGrant{core.CloudOwner, w.cloud()}, inCloud}, {roleGrant{"resource-manager.admin", w.cloud()}, inCloud},
		{roleGrant{"organization-manager.admin", w.organization()}, everything}, {roleGrant{core.OrganizationOwner, w.organization()}, everything},
		{roleGrant{"admin", w.organization()}, everything},
		{roleGrant{"compute.admin", w.folder()}, []*pb.Resource{vm}}, {roleGrant{"iam.serviceAccounts.admin", w.folder()}, []*pb.Resource{robot}},
		{roleGrant{"organization-manager.groups.admin", w.organization()}, []*pb.Resource{group}},
		{roleGrant{"editor", w.organization()}, nil}, {roleGrant{"viewer", w.organization()}, nil},
		{roleGrant{"iam.serviceAccounts.tokenCreator", w.organization()}, nil},
	} {
		_, ctx := w.accountWith(t, strings.ReplaceAll(strings.ToLower(c.role), ".", "-")+"-"+c.on.GetKind()[strings.LastIndex(c.on.GetKind(), ".")+1:], c.roleGrant)
		for _, on := range everything {
			err := errorOf(w.bind(ctx, on, plusBinding("viewer", "userAccount", ann)))
			if may := slices.Contains(c.may, on); may != (err == nil) || (err != nil && codeOf(err) != "PermissionDenied") {
				t.Errorf("%s of a %s on %s: got %v, want allowed = %v", c.role, c.on.GetKind(), on.GetKind(), err, may)
			}
		}
	}
}

// The roles editor and admin lack certain permissions. They are not blocked by any separate deny rule.
func TestRestriction_ExclusionsAreAbsentPermissions(t *testing.T) {
	w := openStage(t, false)
	for role, c := range map[string]struct{ has, lacks string }{
		"editor": {"compute.instances.delete resource-manager.folders.delete kms.symmetricKeys.create kms.symmetricKeys.update",
			"kms.symmetricKeys.delete organization-manager.organizations.delete organization-manager.organizations.transfer " +
				"resource-manager.clouds.delete compute.instances.updateAccessBindings resource-manager.folders.updateAccessBindings iam.serviceAccounts.createToken"},
		"admin": {"kms.symmetricKeys.delete compute.instances.updateAccessBindings resource-manager.folders.updateAccessBindings iam.serviceAccounts.createToken",
			"organization-manager.organizations.delete organization-manager.organizations.transfer resource-manager.clouds.delete " + core.CloudOwner + " " +
				core.OrganizationOwner},
		core.OrganizationOwner: {"organization-manager.organizations.delete organization-manager.organizations.transfer resource-manager.clouds.delete", ""},
	} {
		id, _ := w.accountWith(t, "with."+strings.ReplaceAll(strings.ToLower(role), ".", "-"), roleGrant{role, w.organization()})
		for permission := range strings.FieldsSeq(c.has) {
			if !w.decides(t, id, permission, w.organization()) {
				t.Errorf("%s lacks %s", role, permission)
			}
		}
		for permission := range strings.FieldsSeq(c.lacks) {
			if w.decides(t, id, permission, w.organization()) {
				t.Errorf("%s has %s", role, permission)
			}
		}
	}
}

// An instance group runs as a service account of its folder. Whoever creates the group must be allowed
// to use that account. The account has its own roles, and cannot be deleted while the group exists.
func TestRestriction_InstanceGroupsAndTheirAccount(t *testing.T) {
	w := openStage(t, false)
	group := resource("compute.instanceGroup", "web")
	_, maker := w.computeRegistrar(t, "maker", roleGrant{"compute.editor", w.folder()})
	r := &pb.RegisterResourceRequest{Resource: group, Parent: w.folder(), ServiceAccountId: w.robot}
	// The role compute.editor does not include the permission to use an account.
	wantDenied(t, errorOf(w.admin.RegisterResource(maker, r)), accounts+"use", accountResource(w.robot))
	_, both := w.computeRegistrar(t, "both", roleGrant{"compute.editor", w.folder()}, roleGrant{"iam.serviceAccounts.user", accountResource(w.robot)})
	harness.Must(w.admin.RegisterResource(both, r))
	if w.decides(t, w.robot, "compute.instances.create", w.folder()) {
		t.Error("the account has the rights of who named it")
	}
	harness.Must(w.bind(w.ctx, w.folder(),
		plusBinding("compute.editor", "serviceAccount", w.robot), plusBinding("load-balancer.editor", "serviceAccount", w.robot)))
	for _, permission := range []string{"compute.instances.create", "compute.instances.delete", "load-balancer.networkLoadBalancers.update"} {
		if !w.decides(t, w.robot, permission, w.folder()) {
			t.Error(permission)
		}
	}
	_, err := w.accounts.Delete(w.ctx, &iamv1.DeleteServiceAccountRequest{ServiceAccountId: w.robot})
	rejected(t, err, "FailedPrecondition RESOURCE_IN_USE/service_account")
	other := response[*resv1.Folder](t, harness.Must(w.folders.Create(w.ctx, &resv1.CreateFolderRequest{CloudId: w.CloudID, Name: "other"}))).GetId()
	_, err = w.admin.RegisterResource(w.ctx,
		&pb.RegisterResourceRequest{Resource: resource("compute.instanceGroup", "far"), Parent: resource(core.FolderKind, other), ServiceAccountId: w.robot})
	rejected(t, err, "FailedPrecondition INVALID_STATE/folder_mismatch")
	harness.Must(w.admin.UnregisterResource(both, &pb.UnregisterResourceRequest{Resource: group}))
	harness.Must(w.accounts.Delete(w.ctx, &iamv1.DeleteServiceAccountRequest{ServiceAccountId: w.robot}))

}

// A token that was issued for another account records who requested it.
func TestRestriction_ImpersonatorsAreNamed(t *testing.T) {
	w := openStage(t, false)
	id, ctx := w.accountWith(t, "creator", roleGrant{"iam.serviceAccounts.tokenCreator", accountResource(w.robot)})
	token := harness.Must(w.tokens.CreateForServiceAccount(ctx, &iamv1.CreateIamTokenForServiceAccountRequest{ServiceAccountId: w.robot})).GetIamToken()
	caller := harness.Must(w.access.Authenticate(w.service, &pb.AuthenticateRequest{IamToken: token})).GetCaller()
	if caller.GetSubject().GetId() != w.robot || caller.GetImpersonator().GetId() != id {
		t.Error(caller)
	}
	harness.Must(w.bind(w.ctx, w.folder(), plusBinding("iam.serviceAccounts.admin", "serviceAccount", w.robot)))
	op := harness.Must(w.accounts.Create(w.as(t, token), &iamv1.CreateServiceAccountRequest{FolderId: w.FolderID, Name: "made"}))
	if op.GetCreatedBy() != w.robot || op.GetDescription() != "Create service account, impersonated by serviceAccount:"+id {
		t.Error(op)
	}
}

// Permissions on a key come from the key's service account, and the key is deleted with the account.
func TestRestriction_KeysInheritFromTheirAccount(t *testing.T) {
	w := openStage(t, false)
	key := w.newKey(t, w.robot)
	_, keeper := w.accountWith(t, "keeper", roleGrant{"iam.serviceAccounts.authorizedKeyAdmin", accountResource(w.robot)})
	_, beside := w.accountWith(t, "beside", roleGrant{"iam.serviceAccounts.authorizedKeyAdmin", accountResource(w.AccountID)})
	r := &iamv1.GetKeyRequest{KeyId: key.ID}
	harness.Must(w.keys.Get(keeper, r))
	wantDenied(t, errorOf(w.keys.Get(beside, r)), "iam.keys.get", resource(core.KeyKind, key.ID))
	// An account may read its own key.
	harness.Must(w.keys.Get(w.robotContext, r))
	harness.Must(w.accounts.Delete(w.ctx, &iamv1.DeleteServiceAccountRequest{ServiceAccountId: w.robot}))
	rejected(t, errorOf(w.keys.Get(keeper, r)), "NotFound RESOURCE_NOT_FOUND")
	if err := w.exchange(t, harness.Must(key.Assertion(time.Now(), audience))); codeOf(err) != "Unauthenticated" {
		t.Error(err)
	}
}

// A change of bindings is visible at once to a check that uses the change's consistency token, and to a
// check with the consistency latest.
func TestRestriction_ChangesTakeEffectAtOnce(t *testing.T) {
	w := openStage(t, false)
	request := &pb.AuthorizeRequest{
		Identity:   &pb.AuthorizeRequest_Subject{Subject: &pb.Subject{Type: "serviceAccount", Id: w.robot}},
		Permission: "viewer", ResourcePath: []*pb.Resource{w.folder()},
	}
	for i := range 20 {
		d, want := plusBinding("viewer", "serviceAccount", w.robot), allowed
		if i%2 == 1 {
			d, want = minusBinding("viewer", "serviceAccount", w.robot), denied
		}
		seen := w.bindSeen(t, d)
		for _, at := range []*pembav1.Consistency{
			latestView(), {Mode: &pembav1.Consistency_AtLeast{AtLeast: seen}}, {Mode: &pembav1.Consistency_Exactly{Exactly: seen}},
		} {
			request.Consistency = at
			if got := harness.Must(w.access.Authorize(w.service, request)); got.GetDecision() != want {
				t.Fatalf("round %d at %v: got %v, want %v", i, at, got, want)
			}
		}
	}
}

// bindSeen changes a binding on the first folder, and returns the consistency token.
func (s *stage) bindSeen(t *testing.T, d *pb.AccessBindingDelta) string {
	t.Helper()
	var header metadata.MD
	_, err := s.admin.UpdateAccessBindings(s.ctx, &pb.UpdateAccessBindingsRequest{Resource: s.folder(), AccessBindingDeltas: []*pb.AccessBindingDelta{d}},
		grpc.Header(&header))
	if err != nil {
		t.Fatal(err)
	}
	return firstValue(header, tokenHeader)
}

// A suspended or expired account keeps its roles but cannot use them.
func TestRestriction_SuspendedAccountsKeepTheirRoles(t *testing.T) {
	w := openStage(t, false)
	id, ctx := w.accountWith(t, "sleeper", roleGrant{"viewer", w.folder()})
	read := func() error { return errorOf(w.folders.Get(ctx, &resv1.GetFolderRequest{FolderId: w.FolderID})) }
	if err := read(); err != nil {
		t.Fatal(err)
	}
	harness.Must(w.accounts.Suspend(w.ctx, &iamv1.SuspendServiceAccountRequest{ServiceAccountId: id}))
	rejected(t, read(), "Unauthenticated ACCOUNT_NOT_ACTIVE/account_suspended")
	_, err := w.access.Authorize(w.service, &pb.AuthorizeRequest{
		Identity: &pb.AuthorizeRequest_Subject{Subject: &pb.Subject{Type: "serviceAccount", Id: id}}, Permission: "viewer",
		ResourcePath: []*pb.Resource{w.folder()}, Consistency: latestView(),
	})
	failed(t, err, "Unauthenticated ACCOUNT_NOT_ACTIVE/account_suspended")
	got := harness.Must(w.accounts.Get(w.ctx, &iamv1.GetServiceAccountRequest{ServiceAccountId: id}))
	if got.GetStatus() != iamv1.ServiceAccount_SUSPENDED {
		t.Error(got)
	}
	harness.Must(w.accounts.Reactivate(w.ctx, &iamv1.ReactivateServiceAccountRequest{ServiceAccountId: id}))
	if err := read(); err != nil {
		t.Error(err)
	}
}

// Folders and clouds are deleted only after a delay, unless the request asks for immediate deletion.
func TestRestriction_DeletionWaits(t *testing.T) {
	w := openStage(t, false)
	folder := func(name string) string {
		return response[*resv1.Folder](t, harness.Must(w.folders.Create(w.ctx, &resv1.CreateFolderRequest{CloudId: w.CloudID, Name: name}))).GetId()
	}
	status := func(id string) resv1.Folder_Status {
		return harness.Must(w.folders.Get(w.ctx, &resv1.GetFolderRequest{FolderId: id})).GetStatus()
	}
	id := folder("later")
	op := harness.Must(w.folders.Delete(w.ctx, &resv1.DeleteFolderRequest{FolderId: id}))
	if got := status(id); got != resv1.Folder_PENDING_DELETION || op.GetDone() {
		t.Errorf("got %v, %v, want PENDING_DELETION and an unfinished operation", got, op)
	}
	rejected(t, errorOf(w.accounts.Create(w.ctx, &iamv1.CreateServiceAccountRequest{FolderId: id, Name: "in-it"})), "FailedPrecondition RESOURCE_BEING_DELETED")
	rejected(t, errorOf(w.admin.RegisterResource(w.ctx,
		&pb.RegisterResourceRequest{Resource: resource("compute.instance", "vm"), Parent: resource(core.FolderKind, id)})),
		"FailedPrecondition RESOURCE_BEING_DELETED")
	harness.Must(w.ops.Cancel(w.ctx, &operation.CancelOperationRequest{OperationId: op.GetId()}))
	if got := status(id); got != resv1.Folder_ACTIVE {
		t.Error(got)
	}
	now := folder("now")
	op = harness.Must(w.folders.Delete(w.ctx, &resv1.DeleteFolderRequest{FolderId: now, DeleteAfter: timestamppb.Now()}))
	if !op.GetDone() {
		t.Error(op)
	}
	rejected(t, errorOf(w.folders.Get(w.ctx, &resv1.GetFolderRequest{FolderId: now})), "NotFound RESOURCE_NOT_FOUND")
}
