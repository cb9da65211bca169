package iam

import (
	"context"
	"strings"
	"testing"

	iamv1 "github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1"
	orgv1 "github.com/yandex-cloud/go-genproto/yandex/cloud/organizationmanager/v1"
	resv1 "github.com/yandex-cloud/go-genproto/yandex/cloud/resourcemanager/v1"
	"google.golang.org/protobuf/types/known/timestamppb"

	core "github.com/pemba-authz/pemba/iam"
	pb "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
	"github.com/pemba-authz/pemba/test/harness"
)

// Subjects of another organization cannot be granted roles in this one, and this organization's owner has no
// privileges in the other.
func TestEscalation_AcrossOrganizations(t *testing.T) {
	w := openStage(t, false)
	there := w.neighbor(t)
	user := w.user(t, "ann")
	group := w.group(t, "crew")
	for _, b := range [][3]string{
		{"viewer", "serviceAccount", w.robot}, {"viewer", "userAccount", user}, {"viewer", "group", group},
		{"viewer", "system", "group:organization:" + w.OrganizationID + ":users"},
		{"viewer", "system", "allUsers"}, {"viewer", "system", "allAuthenticatedUsers"},
	} {
		if err := errorOf(w.bind(w.ctx, w.folder(), plusBinding(b[0], b[1], b[2]))); err != nil {
			t.Fatal(b, err)
		}
	}
	for _, b := range [][4]string{
		{"viewer", "serviceAccount", there.account, "REFERENCE_NOT_FOUND/subject"},
		{"viewer", "userAccount", there.user, "REFERENCE_NOT_FOUND/subject"},
		{"viewer", "group", there.group, "REFERENCE_NOT_FOUND/subject"},
		{"viewer", "system", "group:organization:" + there.organization + ":users", "REFERENCE_NOT_FOUND/subject"},
		{"viewer", "system", "group:federation:fed2:users", "REFERENCE_NOT_FOUND/subject"},
		{there.role, "serviceAccount", w.robot, "REFERENCE_NOT_FOUND/role"},
	} {
		for _, on := range []*pb.Resource{w.folder(), w.cloud(), w.organization(), accountResource(w.robot)} {
			rejected(t, errorOf(w.bind(w.ctx, on, plusBinding(b[0], b[1], b[2]))), "InvalidArgument "+b[3])
		}
		_, err := w.admin.SetAccessBindings(w.ctx, &pb.SetAccessBindingsRequest{Resource: accountResource(w.robot),
			AccessBindings: []*pb.AccessBinding{{RoleId: b[0], Subject: &pb.Subject{Type: b[1], Id: b[2]}}}})
		rejected(t, err, "InvalidArgument "+b[3])
	}
	for _, member := range []string{there.account, there.user} {
		rejected(t, w.join(w.ctx, group, member), "InvalidArgument REFERENCE_NOT_FOUND/subject")
	}
	folder2, account2 := resource(core.FolderKind, there.folder), accountResource(there.account)
	wantDenied(t, errorOf(w.bind(w.ctx, folder2, plusBinding("admin", "serviceAccount", w.AccountID))), folders+updateOfBindings, folder2)
	wantDenied(t, errorOf(w.tokens.CreateForServiceAccount(w.ctx, &iamv1.CreateIamTokenForServiceAccountRequest{ServiceAccountId: there.account})),
		accounts+"createToken", account2)
	wantDenied(t, errorOf(w.accounts.Create(w.ctx, &iamv1.CreateServiceAccountRequest{FolderId: there.folder, Name: "x"})), accounts+"create", folder2)
	wantDenied(t, errorOf(w.folders.Get(w.ctx, &resv1.GetFolderRequest{FolderId: there.folder})), folders+"get", folder2)
	wantDenied(t, w.join(w.ctx, there.group, w.robot), "organization-manager.groups.updateMembers", resource(core.GroupKind, there.group))
	wantDenied(t, errorOf(w.clouds.Create(w.ctx, &resv1.CreateCloudRequest{OrganizationId: there.organization, Name: "x"})),
		clouds+"create", resource(core.OrganizationKind, there.organization))
	rejected(t, errorOf(w.admin.GetRole(w.ctx, &pb.GetRoleRequest{RoleId: there.role})), "NotFound RESOURCE_NOT_FOUND")
	if got := harness.Must(w.orgs.List(w.ctx, &orgv1.ListOrganizationsRequest{})).GetOrganizations(); len(got) != 1 {
		t.Errorf("listed %v, want 1 organization", got)
	}
	if got := harness.Must(w.clouds.List(w.ctx, &resv1.ListCloudsRequest{})).GetClouds(); len(got) != 1 {
		t.Errorf("listed %v, want 1 cloud", got)
	}
}

// A service cannot register a resource that replaces, or is placed inside, someone else's resource.
func TestEscalation_ByRegisteringResources(t *testing.T) {
	w := openStage(t, false)
	second := response[*resv1.Folder](t, harness.Must(w.folders.Create(w.ctx, &resv1.CreateFolderRequest{CloudId: w.CloudID, Name: "second"}))).GetId()
	in := resource(core.FolderKind, second)
	vm := resource("compute.instance", "vm")
	_, owner := w.accountWith(t, "folder-admin", roleGrant{"compute.admin", in}, roleGrant{"admin", in})
	rejected(t, errorOf(w.admin.RegisterResource(owner, &pb.RegisterResourceRequest{Resource: vm, Parent: in})), "PermissionDenied CALLER_NOT_REGISTRAR")
	_, ctx := w.computeRegistrar(t, "computer")
	harness.Must(w.admin.RegisterResource(w.ctx, &pb.RegisterResourceRequest{Resource: vm, Parent: w.folder()}))
	rejected(t, errorOf(w.admin.UnregisterResource(owner, &pb.UnregisterResourceRequest{Resource: vm})), "PermissionDenied CALLER_NOT_REGISTRAR")
	rejected(t, errorOf(w.admin.RegisterResource(ctx, &pb.RegisterResourceRequest{Resource: vm, Parent: in})), "AlreadyExists RESOURCE_ALREADY_EXISTS")
	harness.Must(w.admin.RegisterResource(ctx, &pb.RegisterResourceRequest{Resource: resource("compute.instance", "vm2"), Parent: in}))
	for _, r := range []*pb.Resource{
		resource(core.FolderKind, "f"), resource(core.CloudKind, "c"), resource(core.OrganizationKind, "o"), resource(core.ServiceAccountKind, "a"),
		resource(core.KeyKind, "k"), resource(core.GroupKind, "g"), resource(core.RoleKind, "r"), resource("iam.resource", "x"), resource("compute.spaceship", "x"),
		resource("compute.instance", "a/b"), resource("compute.instance", "a#b"), resource("compute.instance", ""), resource("compute.instance", "*"),
		resource("compute.instance", strings.Repeat("i", 1000)), resource("", "x"), resource("compute.instance/x", "y"),
	} {
		if code := codeOf(errorOf(w.admin.RegisterResource(w.ctx, &pb.RegisterResourceRequest{Resource: r, Parent: w.folder()}))); code != "InvalidArgument" {
			t.Errorf("%v: got %s, want InvalidArgument", r, code)
		}
	}
	vm3 := resource("compute.instance", "vm3")
	for _, parent := range []*pb.Resource{w.cloud(), w.organization(), vm, accountResource(w.robot)} {
		rejected(t, errorOf(w.admin.RegisterResource(w.ctx, &pb.RegisterResourceRequest{Resource: vm3, Parent: parent})), "InvalidArgument INVALID_FIELD")
	}
	rejected(t, errorOf(w.admin.RegisterResource(w.ctx, &pb.RegisterResourceRequest{Resource: vm3, Parent: resource(core.FolderKind, "none")})),
		"NotFound RESOURCE_NOT_FOUND")
	rejected(t, errorOf(w.admin.RegisterResource(ctx, &pb.RegisterResourceRequest{
		Resource: resource("compute.instanceGroup", "g"), Parent: in, ServiceAccountId: w.robot,
	})), "PermissionDenied PERMISSION_DENIED")
	harness.Must(w.bind(w.ctx, accountResource(w.robot), plusBinding("iam.serviceAccounts.user", "system", "allAuthenticatedUsers")))
	rejected(t, errorOf(w.admin.RegisterResource(ctx, &pb.RegisterResourceRequest{
		Resource: resource("compute.instanceGroup", "g"), Parent: in, ServiceAccountId: w.robot,
	})), "FailedPrecondition INVALID_STATE/folder_mismatch")
	// A check must not succeed if it claims a different parent for the resource.
	who := &pb.Subject{Type: "serviceAccount", Id: w.robot}
	const mismatch = "InvalidArgument INVALID_FIELD/path_mismatch"
	for path, want := range map[*pb.Resource]string{w.folder(): "", in: mismatch, w.cloud(): mismatch} {
		_, err := w.access.Authorize(w.service, &pb.AuthorizeRequest{
			Identity: &pb.AuthorizeRequest_Subject{Subject: who}, Permission: "viewer", ResourcePath: []*pb.Resource{vm, path}, Consistency: latestView(),
		})
		if want == "" && err == nil {
			continue
		}
		failed(t, err, want)
	}
}

// IDs are plain data. No ID may be interpreted as tuple syntax or as the name of another object.
func TestEscalation_ByIDs(t *testing.T) {
	w := openStage(t, false)
	harness.Must(w.bind(w.ctx, w.folder(), plusBinding("viewer", "serviceAccount", w.robot)))
	long := strings.Repeat("i", 1000)

	for _, s := range [][2]string{
		{"serviceAccount", "*"}, {"serviceAccount", w.robot + "#member"}, {"serviceAccount", "a b"}, {"serviceAccount", "a\nb"}, {"serviceAccount", "\x00"},
		{"serviceAccount", long}, {"serviceAccount", ""}, {"serviceAccount", "../" + w.robot},
		{"serviceAccount", w.robot + " "}, {"serviceAccount", strings.ToUpper(w.robot)},
		{"userAccount", w.robot}, {"federatedUser", w.robot}, {"group", w.robot}, {"group", "organization:" + w.OrganizationID + ":users"},
		{"group", "x:users"}, {"group", w.robot + "#member"}, {"iam.serviceAccount", w.robot}, {"iam.group", w.robot}, {"", w.robot}, {"resource", w.FolderID},
		{"system", "group:federation:others:users"}, {"system", "group:organization::users"}, {"system", "group:organization:*:users"}, {"system", "everybody"},
		{"system", "group:organization:" + w.OrganizationID}, {"system", "allUsers "}, {"system", "allusers"},
		{"system", "group:organization:" + w.OrganizationID + ":users:users"}, {"system", w.robot},
	} {
		if code := codeOf(errorOf(w.bind(w.ctx, w.folder(), plusBinding("viewer", s[0], s[1])))); code != "InvalidArgument" {
			t.Errorf("subject %q: got %s, want InvalidArgument", s, code)
		}
	}

	for _, role := range []string{"", "parent", "user", "account", "r.viewer", "c.x0", "viewer ", "Viewer",
		"viewer#member", "*", "compute.instances.get", "member", long,
		"organization_manager.organizations.owner", "resource_manager.clouds.owner"} {
		if code := codeOf(errorOf(w.bind(w.ctx, w.folder(), plusBinding(role, "serviceAccount", w.robot)))); code != "InvalidArgument" {
			t.Errorf("role %q: got %s, want InvalidArgument", role, code)
		}
	}

	for _, on := range []*pb.Resource{
		resource(core.FolderKind, w.FolderID+"#r.viewer"), resource("", w.FolderID), resource("resource-manager", "folder/"+w.FolderID),
		resource(core.FolderKind, "/"+w.FolderID), resource("iam.resource", core.FolderKind+"/"+w.FolderID),
		resource(core.FolderKind, long), resource("iam.expiry", "deletions"),
	} {
		if code := codeOf(errorOf(w.bind(w.ctx, on, plusBinding("viewer", "serviceAccount", w.robot)))); code != "InvalidArgument" && code != "NotFound" {
			t.Errorf("resource %v: got %s, want InvalidArgument or NotFound", on, code)
		}
	}

	authorize := func(who *pb.Subject, permission string, path ...*pb.Resource) (*pb.AuthorizeResponse, error) {
		return w.access.Authorize(w.service,
			&pb.AuthorizeRequest{Identity: &pb.AuthorizeRequest_Subject{Subject: who}, Permission: permission, ResourcePath: path, Consistency: latestView()})
	}
	robot := &pb.Subject{Type: "serviceAccount", Id: w.robot}
	if got := harness.Must(authorize(robot, "viewer", w.folder())); got.GetDecision() != allowed {
		t.Fatal(got)
	}

	for _, permission := range []string{"parent", "user", "r.viewer", "r.admin", "c.x0", "", "account", "compute_instances.get", long} {
		if got, err := authorize(robot, permission, w.folder()); err == nil {
			t.Errorf("permission %q: got %v, want an error", permission, got)
		}
	}

	for _, who := range []*pb.Subject{{Type: "system", Id: "allAuthenticatedUsers"}, {Type: "group", Id: "g"}, {Type: "serviceAccount", Id: "*"},
		{Type: "serviceAccount", Id: w.robot + "#x"}, {Type: "userAccount", Id: w.robot},
		{Type: "iam.serviceAccount", Id: w.robot}, {Type: "serviceAccount", Id: long}} {
		if got, err := authorize(who, "viewer", w.folder()); err == nil {
			t.Errorf("subject %v: got %v, want an error", who, got)
		}
	}

	for _, r := range []*pb.Resource{
		resource(core.FolderKind, w.FolderID+"#parent"), resource(core.FolderKind, w.FolderID+" "), resource("a/b", "c"), resource(core.FolderKind, "*"),
	} {
		if got, err := authorize(robot, "viewer", r); err == nil && got.GetDecision() != denied {
			t.Errorf("resource %v: got %v, want an error or a denial", r, got)
		}
	}
}

// A role can be granted only on the kinds of resources that it is defined for, and not on their parents
// or children.
func TestEscalation_ByGrantingRolesOnOtherKinds(t *testing.T) {
	w := openStage(t, false)
	for _, c := range []struct {
		role       string
		for_, not_ *pb.Resource
	}{
		{core.CloudOwner, w.cloud(), w.organization()}, {core.CloudOwner, w.cloud(), w.folder()}, {"resource-manager.clouds.member", w.cloud(), w.folder()},
		{core.OrganizationOwner, w.organization(), w.cloud()}, {core.OrganizationOwner, w.organization(), accountResource(w.robot)},
		{"iam.userAccounts.refreshTokenViewer", w.organization(), w.cloud()}, {"iam.userAccounts.refreshTokenRevoker", w.organization(), w.folder()},
		{"vpc.publicAdmin", w.folder(), accountResource(w.robot)},
	} {
		rejected(t, errorOf(w.bind(w.ctx, c.not_, plusBinding(c.role, "serviceAccount", w.robot))), "InvalidArgument INVALID_FIELD/role_not_grantable")
		if err := errorOf(w.bind(w.ctx, c.for_, plusBinding(c.role, "serviceAccount", w.robot))); err != nil {
			t.Errorf("%s: %v", c.role, err)
		}
	}
}

func TestEscalation_ByPageTokens(t *testing.T) {
	w := openStage(t, false)
	reader, ctx := w.accountWith(t, "reader", roleGrant{"viewer", w.folder()})
	r := &iamv1.ListServiceAccountsRequest{FolderId: w.FolderID, PageSize: 1}
	token := harness.Must(w.accounts.List(ctx, r)).GetNextPageToken()
	next := func(token string) error {
		return errorOf(w.accounts.List(ctx, &iamv1.ListServiceAccountsRequest{FolderId: w.FolderID, PageSize: 1, PageToken: token}))
	}
	if err := next(token); err != nil || token == "" {
		t.Fatal(token, err)
	}
	for i := range token {
		forged := []byte(token)
		forged[i] = "AB"[map[bool]int{true: 1}[forged[i] == 'A']]
		if string(forged) != token && codeOf(next(string(forged))) != "InvalidArgument" {
			t.Errorf("letter %d may be another: got %v, want InvalidArgument", i, next(string(forged)))
		}
	}
	other := response[*resv1.Folder](t, harness.Must(w.folders.Create(w.ctx, &resv1.CreateFolderRequest{CloudId: w.CloudID, Name: "other"}))).GetId()
	rejected(t, errorOf(w.accounts.List(w.ctx, &iamv1.ListServiceAccountsRequest{FolderId: other, PageToken: token})), "InvalidArgument INVALID_FIELD")
	rejected(t, errorOf(w.folders.List(w.ctx, &resv1.ListFoldersRequest{CloudId: w.CloudID, PageToken: token})), "InvalidArgument INVALID_FIELD")
	rejected(t, errorOf(w.accounts.List(ctx, &iamv1.ListServiceAccountsRequest{FolderId: w.FolderID, Filter: `name="robot"`, PageToken: token})),
		"InvalidArgument INVALID_FIELD")
	harness.Must(w.bind(w.ctx, w.folder(), minusBinding("viewer", "serviceAccount", reader)))
	wantDenied(t, next(token), accounts+"list", w.folder())
}

// Moving a resource must not give anyone a resource from another folder or organization. Queries about access
// must not reveal such resources either.
func TestEscalation_ByMovesAndLists(t *testing.T) {
	w := openStage(t, false)
	there := w.neighbor(t)
	created := harness.Must(w.folders.Create(w.ctx, &resv1.CreateFolderRequest{CloudId: w.CloudID, Name: "second"}))
	second := resource(core.FolderKind, response[*resv1.Folder](t, created).GetId())
	vm := resource("compute.instance", w.registered(t, "compute.instance"))
	thief, thiefContext := w.accountWith(t, "thief", roleGrant{"admin", second})
	thiefToken := w.token(t, w.newKey(t, thief))
	_, registrar := w.computeRegistrar(t, "computer", roleGrant{"admin", w.cloud()})

	move := func(ctx context.Context, folder, userToken string) error {
		return errorOf(w.admin.MoveResource(ctx, &pb.MoveResourceRequest{Resource: vm, FolderId: folder, UserIamToken: userToken}))
	}
	rejected(t, move(thiefContext, second.GetId(), ""), "PermissionDenied CALLER_NOT_REGISTRAR")
	rejected(t, move(there.ctx, there.folder, ""), "PermissionDenied CALLER_NOT_REGISTRAR")
	wantDenied(t, move(registrar, second.GetId(), thiefToken), folders+updateOfBindings, w.folder())
	wantDenied(t, move(registrar, there.folder, ""), folders+updateOfBindings, resource(core.FolderKind, there.folder))
	harness.Must(w.bind(there.ctx, resource(core.FolderKind, there.folder), plusBinding("admin", "system", "allAuthenticatedUsers")))
	rejected(t, move(registrar, there.folder, ""), "InvalidArgument INVALID_FIELD")

	owner := &pb.Subject{Type: "serviceAccount", Id: w.AccountID}
	const listBindings = "compute.instances.listAccessBindings"
	decision := harness.Must(w.access.Authorize(w.service, &pb.AuthorizeRequest{
		Identity: &pb.AuthorizeRequest_Subject{Subject: owner}, Permission: "viewer", ResourcePath: []*pb.Resource{vm}, Consistency: latestView(),
	}))
	past := &pb.PastDecision{ConsistencyToken: decision.GetConsistencyToken(), DecisionTime: timestamppb.Now()}

	for _, ctx := range []context.Context{thiefContext, there.ctx} {
		list := &pb.ListAllowedResourcesRequest{Permission: "viewer", Kind: vm.GetKind(), Parent: w.organization()}
		if got := harness.Must(w.admin.ListAllowedResources(ctx, list)); len(got.GetResources()) > 0 {
			t.Errorf("got the list %v, want an empty one", got)
		}
		list.Subject = owner
		wantDenied(t, errorOf(w.admin.ListAllowedResources(ctx, list)), listBindings, w.organization())

		why := &pb.ExplainAccessRequest{Permission: "viewer", Resource: vm}
		if got := harness.Must(w.admin.ExplainAccess(ctx, why)); len(got.GetSuggestedRoles()) > 0 || len(got.GetResourcePath()) != 1 {
			t.Errorf("got %v, want neither roles nor ancestors", got)
		}
		why.PastDecision = past
		wantDenied(t, errorOf(w.admin.ExplainAccess(ctx, why)), listBindings, vm)
	}

	// The admin of the new folder does not learn who had access in the old one.
	if err := move(registrar, second.GetId(), ""); err != nil {
		t.Fatal(err)
	}
	why := &pb.ExplainAccessRequest{Subject: owner, Permission: "viewer", Resource: vm, PastDecision: past}
	wantDenied(t, errorOf(w.admin.ExplainAccess(thiefContext, why)), listBindings, vm)
	if got := harness.Must(w.admin.ExplainAccess(w.ctx, why)); got.GetResourcePath()[1].GetId() != w.FolderID {
		t.Errorf("got %v, want the path of the past decision", got)
	}
}
