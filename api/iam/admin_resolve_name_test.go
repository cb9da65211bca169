package iam

import (
	"context"
	"strings"
	"testing"

	iamv1 "github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1"
	orgv1 "github.com/yandex-cloud/go-genproto/yandex/cloud/organizationmanager/v1"
	samlv1 "github.com/yandex-cloud/go-genproto/yandex/cloud/organizationmanager/v1/saml"
	resv1 "github.com/yandex-cloud/go-genproto/yandex/cloud/resourcemanager/v1"
	"google.golang.org/grpc/status"

	core "github.com/pemba-authz/pemba/iam"
	pb "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
	"github.com/pemba-authz/pemba/test/harness"
)

const (
	noMatch        = "NotFound"
	severalMatches = "InvalidArgument"
)

// wantName fails the test unless resolving a name gives want, which is an ID or the code of an error.
func (s *stage) wantName(t *testing.T, ctx context.Context, kind, name, want string) {
	t.Helper()
	r, err := s.admin.ResolveName(ctx, &pb.ResolveNameRequest{Kind: kind, Name: name})
	got := r.GetId()
	if err != nil {
		got = status.Code(err).String()
	}
	if got != want {
		t.Errorf("%s %q: got %s (%v), want %s", kind, name, got, err, want)
	}
}

func (s *stage) namedCloud(t *testing.T, name string) string {
	t.Helper()
	op := harness.Must(resv1.NewCloudServiceClient(s.conn).Create(s.ctx, &resv1.CreateCloudRequest{OrganizationId: s.OrganizationID, Name: name}))
	return response[*resv1.Cloud](t, op).GetId()
}

func (s *stage) namedFolder(t *testing.T, cloud, name string) *pb.Resource {
	t.Helper()
	op := harness.Must(resv1.NewFolderServiceClient(s.conn).Create(s.ctx, &resv1.CreateFolderRequest{CloudId: cloud, Name: name}))
	return resource(core.FolderKind, response[*resv1.Folder](t, op).GetId())
}

func (s *stage) accountIn(t *testing.T, folder *pb.Resource, name string) string {
	t.Helper()
	op := harness.Must(s.accounts.Create(s.ctx, &iamv1.CreateServiceAccountRequest{FolderId: folder.GetId(), Name: name}))
	return response[*iamv1.ServiceAccount](t, op).GetId()
}

func (s *stage) renameOrganization(t *testing.T, ctx context.Context, id, name string) {
	t.Helper()
	harness.Must(orgv1.NewOrganizationServiceClient(s.conn).Update(ctx, &orgv1.UpdateOrganizationRequest{
		OrganizationId: id, Name: name, UpdateMask: mask("name"),
	}))
}

func TestResolveName_NeverPicksOneOfSeveral(t *testing.T) {
	w := openStage(t, false)
	w.renameOrganization(t, w.ctx, w.OrganizationID, "acme")
	shop, lab := w.namedCloud(t, "shop"), w.namedCloud(t, "lab")
	production, other := w.namedFolder(t, shop, "production"), w.namedFolder(t, lab, "production")
	ci := w.accountIn(t, production, "ci")
	w.accountIn(t, w.namedFolder(t, lab, "shop"), "ci")
	// These names imitate IDs.
	w.namedFolder(t, shop, other.GetId())
	w.namedFolder(t, w.namedCloud(t, shop), "production")
	imitation := harness.Must(w.admin.CreateRole(w.ctx,
		&pb.CreateRoleRequest{OrganizationId: w.OrganizationID, Name: "viewer", Permissions: []string{"compute.instances.delete"}}))
	ann := w.user(t, "ann")
	joined := harness.Must(w.federations().AddUserAccounts(w.ctx,
		&samlv1.AddFederatedUserAccountsRequest{FederationId: w.federation(t, "staff").GetId(), NameIds: []string{"ann", "staff/ben"}}))
	federated := response[*samlv1.AddFederatedUserAccountsResponse](t, joined).GetUserAccounts()
	for _, c := range []struct{ kind, name, want string }{
		{core.OrganizationKind, "acme", w.OrganizationID},
		{core.FolderKind, "acme/shop/production", production.GetId()},
		{core.FolderKind, "lab/production", other.GetId()},
		{core.FolderKind, "production", severalMatches},
		{core.FolderKind, "acme/production", noMatch},
		{core.FolderKind, "x/acme/shop/production", noMatch},
		{core.FolderKind, "/shop/production", noMatch},
		{core.FolderKind, other.GetId(), other.GetId()},
		{core.FolderKind, shop + "/production", production.GetId()},
		{core.FolderKind, "shop/" + other.GetId(), noMatch},
		{core.ServiceAccountKind, "acme/shop/production/ci", ci},
		{core.ServiceAccountKind, "acme/shop/ci", ci},
		{core.ServiceAccountKind, "shop/ci", severalMatches},
		{core.RoleKind, "viewer", "viewer"},
		{core.RoleKind, "acme/viewer", imitation.GetRole().GetId()},
		{"userAccount", "ann", ann},
		{"federatedUser", "staff/ann", federated[0].GetId()},
		{"federatedUser", "staff/ben", noMatch},
		{"federatedUser", "acme/staff/staff/ben", federated[1].GetId()},
		{core.UserKind, "ann", severalMatches},
	} {
		w.wantName(t, w.ctx, c.kind, c.name, c.want)
	}
}

func TestResolveName_FindsOnlyWhatTheCallerMaySee(t *testing.T) {
	w := openStage(t, false)
	shop := w.namedCloud(t, "shop")
	own, other := w.namedFolder(t, shop, "own"), w.namedFolder(t, shop, "other")
	inside, outside := w.accountIn(t, own, "inside"), w.accountIn(t, other, "outside")
	bound, unbound, ann := w.group(t, "bound"), w.group(t, "unbound"), w.user(t, "ann")
	harness.Must(w.bind(w.ctx, resource(core.CloudKind, shop), plusBinding("auditor", "group", bound)))
	names := []struct{ kind, name, id string }{
		{core.CloudKind, "shop", shop}, {core.FolderKind, "own", own.GetId()}, {core.FolderKind, "other", other.GetId()},
		{core.ServiceAccountKind, "inside", inside}, {core.ServiceAccountKind, "outside", outside},
		{core.GroupKind, "bound", bound}, {core.GroupKind, "unbound", unbound}, {"userAccount", "ann", ann},
	}
	for _, c := range []struct {
		grant   roleGrant
		visible string
	}{
		{roleGrant{"compute.operator", w.folder()}, ""},
		{roleGrant{"resource-manager.clouds.member", resource(core.CloudKind, shop)}, "shop"},
		{roleGrant{"iam.serviceAccounts.tokenCreator", own}, "shop own inside"},
		{roleGrant{"viewer", own}, "shop own inside bound ann"},
		{roleGrant{"admin", own}, "shop own inside outside bound unbound ann"},
	} {
		t.Run(c.grant.role, func(t *testing.T) {
			_, ctx := w.accountWith(t, c.grant.role, c.grant)
			for _, n := range names {
				want := noMatch
				if strings.Contains(" "+c.visible+" ", " "+n.name+" ") {
					want = n.id
				}
				w.wantName(t, ctx, n.kind, n.name, want)
			}
		})
	}
}

func TestResolveName_ShowsNothingOfOtherOrganizations(t *testing.T) {
	w := openStage(t, false)
	b := w.neighbor(t)
	harness.Must(w.admin.AddUser(b.ctx, &pb.AddUserRequest{OrganizationId: b.organization, Login: "stranger"}))
	harness.Must(w.bind(b.ctx, resource(core.OrganizationKind, b.organization), plusBinding("viewer", "system", core.AllAuthenticatedUsers)))
	w.wantName(t, b.ctx, core.FolderKind, "two/default/default", b.folder)
	w.wantName(t, w.ctx, core.FolderKind, "two/default/default", noMatch)
	w.wantName(t, w.ctx, core.CloudKind, b.organization+"/default", noMatch)
	w.wantName(t, w.ctx, "userAccount", "stranger", noMatch)
}
