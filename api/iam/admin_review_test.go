package iam

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	iamv1 "github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1"
	"github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1/awscompatibility"
	workloadv1 "github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1/workload"
	oidcv1 "github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1/workload/oidc"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	core "github.com/pemba-authz/pemba/iam"
	pb "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
	"github.com/pemba-authz/pemba/test/harness"
)

// review fetches all security findings, with the smallest possible page size. It returns one line per
// finding, sorted, with the finding's kind, resource names and impersonator names.
func (s *stage) review(t *testing.T, ctx context.Context, r *pb.ListFindingsRequest) []string {
	t.Helper()
	r.OrganizationId = s.OrganizationID
	r.PageSize = 1
	var lines []string
	for isFirst := true; isFirst || r.GetPageToken() != ""; isFirst = false {
		page := harness.Must(s.admin.ListFindings(ctx, r))
		for _, f := range page.GetFindings() {
			lines = append(lines, fmt.Sprint(f.GetKind(), " ", f.GetResourcePath()[0].GetName(), " ", mapSlice(f.GetImpersonators(), (*pb.NamedSubject).GetName)))
		}
		r.PageToken = page.GetNextPageToken()
	}
	slices.Sort(lines)
	return lines
}

func (s *stage) ownerName(t *testing.T) string {
	t.Helper()
	return harness.Must(s.admin.GetCaller(s.ctx, &pb.GetCallerRequest{})).GetName()
}

// There are several ways to act as a service account. For each way, both the warning and the review must name
// the subjects that can use it.
func TestEscalation_ThroughAnAccountOfTheFolderIsReported(t *testing.T) {
	w := openStage(t, false)
	shop := w.namedCloud(t, "shop")
	home, elsewhere := w.namedFolder(t, shop, "home"), w.namedFolder(t, shop, "elsewhere")
	terraform := w.accountIn(t, home, "terraform")
	trust := harness.Must(oidcv1.NewFederationServiceClient(w.conn).Create(w.ctx, &oidcv1.CreateFederationRequest{
		FolderId: elsewhere.GetId(), Name: "ci", Issuer: "https://example.com", JwksUrl: "https://example.com/keys", Audiences: []string{"a"},
	}))
	harness.Must(workloadv1.NewFederatedCredentialServiceClient(w.conn).Create(w.ctx, &workloadv1.CreateFederatedCredentialRequest{
		ServiceAccountId: terraform, FederationId: meta[*oidcv1.CreateFederationMetadata](t, trust).GetFederationId(), ExternalSubjectId: "job",
	}))
	actors := []string{w.ownerName(t)}
	for _, g := range []roleGrant{
		{"editor", home}, {"resource-manager.admin", resource(core.CloudKind, shop)}, {"iam.serviceAccounts.tokenCreator", accountResource(terraform)},
		{"iam.serviceAccounts.user", home}, {"iam.serviceAccounts.apiKeyAdmin", home}, {"iam.workloadIdentityFederations.editor", elsewhere},
	} {
		harness.Must(w.bind(w.ctx, g.on, plusBinding(g.role, "userAccount", w.user(t, g.role))))
		actors = append(actors, g.role)
	}
	slices.Sort(actors)
	harness.Must(w.bind(w.ctx, home, plusBinding("viewer", "userAccount", w.user(t, "bystander"))))

	if got := harness.Must(w.bind(w.ctx, home, plusBinding("admin", "serviceAccount", terraform))).GetWarnings(); len(got) > 0 {
		t.Errorf("a role in the account's folder: got the warnings %q, want none", got)
	}
	warning := strings.Join(harness.Must(w.bind(w.ctx, w.organization(), plusBinding("admin", "serviceAccount", terraform))).GetWarnings(), "\n")
	for _, name := range append([]string{"bystander"}, actors...) {
		if got, want := strings.Contains(warning, ":"+name), name != "bystander"; got != want {
			t.Errorf("%q names %s: got %v, want %v", warning, name, got, want)
		}
	}
	if diff := cmp.Diff([]string{fmt.Sprint("KIND_CROSS_FOLDER_ACCOUNT terraform ", actors)}, w.review(t, w.ctx, &pb.ListFindingsRequest{})); diff != "" {
		t.Error(diff)
	}

	// Only operators can act as an account with scopes.
	harness.Must(w.admin.SetAccountScopes(w.ctx, &pb.SetAccountScopesRequest{
		ServiceAccountId: terraform, Scopes: []string{"check"}, Tenants: []string{"default"},
	}))
	want := []string{"KIND_CROSS_FOLDER_ACCOUNT terraform [" + w.ownerName(t) + "]", "KIND_SCOPED_ACCOUNT terraform []"}
	if diff := cmp.Diff(want, w.review(t, w.ctx, &pb.ListFindingsRequest{})); diff != "" {
		t.Error(diff)
	}
}

func TestWarning_FollowsGroupsAndNamesOnlyWhomTheCallerMaySee(t *testing.T) {
	w := openStage(t, false)
	home := w.namedFolder(t, w.CloudID, "home")
	harness.Must(w.bind(w.ctx, home, plusBinding("editor", "userAccount", w.user(t, "hidden"))))
	group := w.group(t, "robots")
	if err := w.join(w.ctx, group, w.accountIn(t, home, "member")); err != nil {
		t.Fatal(err)
	}
	_, admin := w.accountWith(t, "admin", roleGrant{"admin", w.folder()})
	got := harness.Must(w.bind(admin, w.folder(), plusBinding("viewer", "group", group))).GetWarnings()
	if len(got) != 1 || !strings.Contains(got[0], "service account member gets viewer") || strings.Contains(got[0], "hidden") {
		t.Errorf("got the warnings %q, want one about the member that does not name the editor", got)
	}
	if got := w.review(t, w.ctx, &pb.ListFindingsRequest{}); len(got) != 1 || !strings.HasPrefix(got[0], "KIND_CROSS_FOLDER_ACCOUNT member") {
		t.Errorf("got the findings %q, want the member", got)
	}
}

func TestListFindings_ListsStaleKeysOfAllKinds(t *testing.T) {
	w := openStage(t, false)
	id := w.accountIn(t, w.folder(), "keys")
	w.newKey(t, id)
	apiKeys := iamv1.NewApiKeyServiceClient(w.conn)
	harness.Must(apiKeys.Create(w.ctx, &iamv1.CreateApiKeyRequest{ServiceAccountId: id}))
	harness.Must(apiKeys.Create(w.ctx, &iamv1.CreateApiKeyRequest{ServiceAccountId: id, ExpiresAt: timestamppb.New(time.Now().Add(time.Hour))}))
	harness.Must(awscompatibility.NewAccessKeyServiceClient(w.conn).Create(w.ctx, &awscompatibility.CreateAccessKeyRequest{ServiceAccountId: id}))
	w.ahead.Add(int64(2 * time.Hour))
	hour := durationpb.New(time.Hour)
	for want, r := range map[string]*pb.ListFindingsRequest{
		"": {}, strings.Repeat("KIND_OLD_KEY keys []", 3): {MaxKeyAge: hour}, strings.Repeat("KIND_UNUSED_KEY keys []", 3): {MaxKeyIdleDuration: hour},
	} {
		got := slices.DeleteFunc(w.review(t, w.ctx, r), func(line string) bool { return !strings.Contains(line, " keys ") })
		if strings.Join(got, "") != want {
			t.Errorf("%v: got %q, want %q", r, got, want)
		}
	}
}

func TestListFindings_NeedsToSeeEverythingAndShowsOneOrganization(t *testing.T) {
	w := openStage(t, false)
	b := w.neighbor(t)
	theirs := resource(core.OrganizationKind, b.organization)
	harness.Must(w.bind(b.ctx, theirs, plusBinding("compute.viewer", "system", core.AllUsers)))
	harness.Must(w.bind(w.ctx, w.namedFolder(t, w.CloudID, "open"), plusBinding("compute.viewer", "system", core.AllAuthenticatedUsers)))
	if diff := cmp.Diff([]string{"KIND_PUBLIC_BINDING open []"}, w.review(t, w.ctx, &pb.ListFindingsRequest{})); diff != "" {
		t.Error(diff)
	}
	request := &pb.ListFindingsRequest{OrganizationId: w.OrganizationID}
	_, auditor := w.accountWith(t, "auditor", roleGrant{"auditor", w.organization()})
	harness.Must(w.admin.ListFindings(auditor, request))
	_, cloudAdmin := w.accountWith(t, "cloud-admin", roleGrant{"admin", w.cloud()})
	_, withoutKeys := w.accountWith(t, "without-keys", roleGrant{"organization-manager.viewer", w.organization()})
	for _, ctx := range []context.Context{b.ctx, cloudAdmin, withoutKeys} {
		failed(t, errorOf(w.admin.ListFindings(ctx, request)), "PermissionDenied PERMISSION_DENIED")
	}
}
