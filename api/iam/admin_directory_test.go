package iam

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/proto"

	core "github.com/pemba-authz/pemba/iam"
	pb "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
	"github.com/pemba-authz/pemba/test/harness"
)

func grantTexts(grants []*pb.NamedGrant) []string {
	return mapSlice(grants, func(g *pb.NamedGrant) string {
		return fmt.Sprint(g.GetRoleId(), " ", g.GetSubject().GetName(), " ", g.GetResourcePath()[0].GetResource().GetKind(), " ", len(g.GetResourcePath()))
	})
}

func TestDirectory_ServesTheAdminOfOneFolder(t *testing.T) {
	w := openStage(t, false)
	id, ctx := w.accountWith(t, "ann-bot")
	group, user := w.group(t, "planners"), w.user(t, "Joanna")
	if err := w.join(w.ctx, group, id); err != nil {
		t.Fatal(err)
	}
	harness.Must(w.bind(w.ctx, w.folder(), plusBinding("admin", "group", group)))
	harness.Must(w.bind(w.ctx, w.cloud(), plusBinding("auditor", "userAccount", user)))

	self := harness.Must(w.admin.GetCaller(ctx, &pb.GetCallerRequest{}))
	if self.GetName() != "ann-bot" || self.GetCaller().GetSubject().GetId() != id || len(self.GetOrganizations()) != 1 ||
		self.GetOrganizations()[0].GetName() == "" {
		t.Errorf("the caller is %v", self)
	}
	own := grantTexts(harness.Must(w.admin.ListCallerGrants(ctx, &pb.ListCallerGrantsRequest{})).GetGrants())
	if diff := cmp.Diff([]string{"admin planners resource-manager.folder 3"}, own); diff != "" {
		t.Error(diff)
	}
	first := harness.Must(w.admin.ListGrants(ctx, &pb.ListGrantsRequest{Resource: w.folder(), PageSize: 1}))
	rest := harness.Must(w.admin.ListGrants(ctx, &pb.ListGrantsRequest{Resource: w.folder(), PageToken: first.GetNextPageToken()}))
	if got := grantTexts(append(first.GetGrants(), rest.GetGrants()...)); len(got) != 4 || got[0] != own[0] ||
		got[1] != "auditor Joanna resource-manager.cloud 2" {
		t.Errorf("the folder has %q", got)
	}
	for query, want := range map[string][]string{"ANN": {"Joanna", "ann-bot", "planners"}, group: {"planners"}, "nobody": {}} {
		found := harness.Must(w.admin.SearchSubjects(ctx, &pb.SearchSubjectsRequest{OrganizationId: w.OrganizationID, Query: query}))
		if diff := cmp.Diff(want, mapSlice(found.GetSubjects(), (*pb.NamedSubject).GetName)); diff != "" {
			t.Error(query, diff)
		}
	}
	_, editor := w.accountWith(t, "editor", roleGrant{"editor", w.organization()})
	failed(t, errorOf(w.admin.SearchSubjects(editor, &pb.SearchSubjectsRequest{OrganizationId: w.OrganizationID})), "PermissionDenied PERMISSION_DENIED")
}

func TestListCallerPermissions_AgreesWithAuthorize(t *testing.T) {
	w := openStage(t, false)
	custom := harness.Must(w.admin.CreateRole(w.ctx,
		&pb.CreateRoleRequest{OrganizationId: w.OrganizationID, Name: "minter", Permissions: []string{"iam.serviceAccounts.createToken"}}))
	id, ctx := w.accountWith(t, "ann", roleGrant{"iam.viewer", w.cloud()}, roleGrant{"iam.editor", w.folder()}, roleGrant{custom.GetRole().GetId(), w.folder()})
	harness.Must(w.bind(w.ctx, w.cloud(), plusBinding("iam.workloadIdentityFederations.viewer", "system", core.AllAuthenticatedUsers)))
	permissions := func(ctx context.Context, on *pb.Resource) []string {
		return harness.Must(w.admin.ListCallerPermissions(ctx, &pb.ListCallerPermissionsRequest{Resource: on, Prefix: "iam.", PageSize: 1000})).GetPermissions()
	}
	// The context w.ctx calls as the owner.
	all := permissions(w.ctx, w.folder())
	for _, on := range []*pb.Resource{w.organization(), w.cloud(), w.folder(), accountResource(w.robot)} {
		got := permissions(ctx, on)
		for _, p := range all {
			reply := harness.Must(w.access.Authorize(w.service, &pb.AuthorizeRequest{
				Identity:   &pb.AuthorizeRequest_Subject{Subject: &pb.Subject{Type: "serviceAccount", Id: id}},
				Permission: p, ResourcePath: []*pb.Resource{on}, Consistency: latestView(),
			}))
			if slices.Contains(got, p) != (reply.GetDecision() == allowed) {
				t.Errorf("%s on %s is %v", p, on.GetKind(), reply.GetDecision())
			}
		}
	}
	if len(all) < 50 {
		t.Errorf("the owner has only %v, want at least 50 permissions", all)
	}
}

func TestDirectory_ShowsNothingOfOtherOrganizations(t *testing.T) {
	w := openStage(t, false)
	b := w.neighbor(t)
	folder, organization := resource(core.FolderKind, b.folder), resource(core.OrganizationKind, b.organization)
	harness.Must(w.admin.AddUser(w.ctx, &pb.AddUserRequest{OrganizationId: w.OrganizationID, Login: "shared"}))
	harness.Must(w.admin.AddUser(b.ctx, &pb.AddUserRequest{OrganizationId: b.organization, Login: "shared", Email: "shared@two"}))
	harness.Must(w.bind(b.ctx, folder, plusBinding(b.role, "group", b.group), plusBinding("viewer", "userAccount", b.user)))
	harness.Must(w.bind(b.ctx, resource(core.ServiceAccountKind, b.account), plusBinding("iam.serviceAccounts.user", "system", core.AllAuthenticatedUsers)))

	_, admin := w.accountWith(t, "admin", roleGrant{"admin", w.organization()})
	for _, reply := range []proto.Message{
		harness.Must(w.admin.GetCaller(admin, &pb.GetCallerRequest{})),
		harness.Must(w.admin.ListCallerGrants(admin, &pb.ListCallerGrantsRequest{})),
		harness.Must(w.admin.ListGrants(admin, &pb.ListGrantsRequest{Resource: w.folder()})),
		harness.Must(w.admin.SearchSubjects(admin, &pb.SearchSubjectsRequest{OrganizationId: w.OrganizationID})),
		harness.Must(w.admin.SearchSubjects(admin, &pb.SearchSubjectsRequest{OrganizationId: w.OrganizationID, Query: b.user})),
		harness.Must(w.admin.ListAuditEvents(admin, &pb.ListAuditEventsRequest{NewestFirst: true, SubjectId: b.account})),
	} {
		for _, foreign := range []string{b.organization, b.cloud, b.folder, b.account, b.group, b.user, b.role, `two"`} {
			if strings.Contains(fmt.Sprint(reply), foreign) {
				t.Errorf("%T shows %s: %v", reply, foreign, reply)
			}
		}
	}
	for _, on := range []*pb.Resource{folder, organization, resource(core.FolderKind, "missing")} {
		if got := harness.Must(w.admin.ListCallerPermissions(admin, &pb.ListCallerPermissionsRequest{Resource: on})); proto.Size(got) > 0 {
			t.Errorf("%v: got %v, want an empty response", on, got)
		}
	}
	wantDenied(t, errorOf(w.admin.ListGrants(admin, &pb.ListGrantsRequest{Resource: folder})), "resource-manager.folders.listAccessBindings", folder)
	for _, id := range []string{b.organization, "missing"} {
		failed(t, errorOf(w.admin.SearchSubjects(admin, &pb.SearchSubjectsRequest{OrganizationId: id})), "PermissionDenied PERMISSION_DENIED")
	}
}

func TestListAuditEvents_NewestFirstAndBySubject(t *testing.T) {
	w := openStage(t, false)
	id, ctx := w.accountWith(t, "ann", roleGrant{"admin", w.folder()})
	harness.Must(w.bind(ctx, w.folder(), plusBinding("viewer", "serviceAccount", w.robot)))
	wantDenied(t, errorOf(w.bind(ctx, w.cloud(), plusBinding("viewer", "serviceAccount", id))), "resource-manager.clouds.updateAccessBindings", w.cloud())
	var statuses []string
	for r := (&pb.ListAuditEventsRequest{NewestFirst: true, SubjectId: id, PageSize: 1}); ; {
		page := harness.Must(w.admin.ListAuditEvents(w.ctx, r))
		statuses = append(statuses, mapSlice(page.GetEvents(), (*pb.AuditEvent).GetEventStatus)...)
		r.PageToken = page.GetNextPageToken()
		if r.GetPageToken() == "" {
			break
		}
	}
	if diff := cmp.Diff([]string{"ERROR", "DONE"}, statuses); diff != "" {
		t.Error(diff)
	}
}
