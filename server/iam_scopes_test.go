package server

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/pemba-authz/pemba/api/guard"
	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/iam/credential"
	iampb "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
	"github.com/pemba-authz/pemba/test/harness"
)

// A scopedNode is a conformanceNode with the tenants shop and other. Its key "token" is an IAM token of
// the operator's account.
type scopedNode struct {
	*conformanceNode
	account *iampb.InitializeResponse
	token   context.Context
}

func openScoped(t *testing.T) *scopedNode {
	t.Helper()
	n := &scopedNode{conformanceNode: openConformance(t, defaultLimits)}
	private, public, err := credential.GenerateKey(2048)
	if err != nil {
		t.Fatal(err)
	}
	admin := n.as(n.keys.of["admin"])
	n.account, err = iampb.NewSetupServiceClient(n.conn).Initialize(admin, &iampb.InitializeRequest{PublicKey: public})
	if err != nil {
		t.Fatal(err)
	}
	key := credential.KeyFile{ID: n.account.GetKeyId(), ServiceAccountID: n.account.GetServiceAccountId(), PrivateKey: private}
	jwt, err := key.Assertion(time.Now(), credential.VendorAudience)
	if err != nil {
		t.Fatal(err)
	}
	n.keys.of["token"], err = newToken(n.as(""), t, n.conn, jwt)
	if err != nil {
		t.Fatal(err)
	}
	n.token = n.as(n.keys.of["token"])
	for _, name := range []string{"shop", "other"} {
		if _, err := pb.NewTenantServiceClient(n.conn).CreateTenant(admin, &pb.CreateTenantRequest{Name: name}); err != nil {
			t.Fatal(err)
		}
	}
	return n
}

// setScopes gives the account scopes in the tenant shop, or removes its scopes.
func (n *scopedNode) setScopes(scopes ...string) {
	n.t.Helper()
	r := &iampb.SetAccountScopesRequest{ServiceAccountId: n.account.GetServiceAccountId(), Scopes: scopes}
	if len(scopes) > 0 {
		r.Tenants = []string{"shop"}
	}
	if _, err := iampb.NewAdminServiceClient(n.conn).SetAccountScopes(n.token, r); err != nil {
		n.t.Fatal(err)
	}
}

func TestConformance_IAMTokensHaveOnlyTheirScopes(t *testing.T) {
	n := openScoped(t)
	methods := slices.DeleteFunc(n.methods(), func(m guard.Method) bool { return m.Auth != guard.AuthKey || m.Scopes == 0 })
	for _, m := range methods {
		if text, _ := n.call(m, "token", "shop"); !n.takeRejection(m, "INVALID_KEY") && !strings.Contains(text, "has no scopes") {
			t.Errorf("%s without scopes: got %q, want INVALID_KEY", m.Name, text)
		}
	}
	n.setScopes("check", "watch")
	for _, m := range methods {
		text, _ := n.call(m, "token", "shop")
		want := m.Scopes&^(authz.ScopeCheck|authz.ScopeWatch) != 0
		if got := n.takeRejection(m, "MISSING_SCOPE"); got != want || strings.Contains(text, "in place of a key") {
			t.Errorf("%s lacks a scope: got %v (%q), want %v", m.Name, got, text, want)
		}
	}
	for tenant, want := range map[string]string{"other": "TENANT_NOT_FOUND", "_iam": "TENANT_RESERVED", "shop": "SCHEMA_NOT_FOUND"} {
		if got, _ := n.callForTenant(tenant, n.keys.of["token"], pb.PermissionService_Check_FullMethodName); got != want {
			t.Errorf("a check in %s: got %s, want %s", tenant, got, want)
		}
	}
}

// Like a key, an account that is limited to some tenants needs _iam among them to query the bindings of other
// accounts.
func TestIAMTokens_QueryTheIAMOnlyIfAnOperatorHasIncludedIt(t *testing.T) {
	n := openScoped(t)
	for tenants, want := range map[string]bool{"shop": false, "shop _iam": true, "": true} {
		harness.Must(iampb.NewAdminServiceClient(n.conn).SetAccountScopes(n.token,
			&iampb.SetAccountScopesRequest{ServiceAccountId: n.account.GetServiceAccountId(), Scopes: []string{"check"}, Tenants: strings.Fields(tenants)}))
		response, err := iampb.NewAccessServiceClient(n.conn).Authorize(n.token, &iampb.AuthorizeRequest{
			Identity:     &iampb.AuthorizeRequest_Subject{Subject: &iampb.Subject{Type: "serviceAccount", Id: n.account.GetServiceAccountId()}},
			Permission:   "resource-manager.folders.get",
			ResourcePath: []*iampb.Resource{{Kind: "resource-manager.folder", Id: n.account.GetFolderId()}},
		})
		if (err == nil) != want || (want && response.GetDecision() != pb.Decision_DECISION_ALLOWED) {
			t.Errorf("with the tenants %q: got %v and %v, want an answer: %v", tenants, response, err, want)
		}
		harness.Must(iampb.NewAdminServiceClient(n.conn).GetCaller(n.token, &iampb.GetCallerRequest{}))
	}
}

func TestIAMTokens_AreTheAuthorAndSeeOnlyTheirTenantsTrail(t *testing.T) {
	n := openScoped(t)
	n.setScopes("schema", "audit", "check")
	if _, err := pb.NewSchemaServiceClient(n.conn).WriteSchema(n.token, &pb.WriteSchemaRequest{Tenant: "shop", Schema: "definition user {}"}); err != nil {
		t.Fatal(err)
	}
	trail, err := pb.NewAuditServiceClient(n.conn).ReadAuditTrail(n.token, &pb.ReadAuditTrailRequest{})
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for page, err := trail.Recv(); err == nil; page, err = trail.Recv() {
		for _, r := range page.GetRecords() {
			got = append(got, r.GetTenant()+" "+r.GetCaller())
		}
	}
	if want := []string{"shop admin", "shop serviceAccount:" + n.account.GetServiceAccountId()}; !slices.Equal(got, want) {
		t.Errorf("got the records %q, want %q", got, want)
	}
}

func TestIAMTokens_StreamsEndWithTheScopes(t *testing.T) {
	n := openScoped(t)
	tuples := pb.NewTupleServiceClient(n.conn)
	for want, scopes := range map[string][]string{"INVALID_KEY": nil, "MISSING_SCOPE": {"check"}, "PRIVILEGES_CHANGED": {"watch", "check"}} {
		n.setScopes("watch")
		watch, err := tuples.Watch(n.token, &pb.WatchRequest{Tenant: "shop"})
		if err == nil {
			_, err = watch.Recv()
		}
		if err != nil {
			t.Fatal(err)
		}
		n.setScopes(scopes...)
		for err == nil {
			_, err = watch.Recv()
		}
		if got := infoOf(err).GetReason(); got != want {
			t.Errorf("after the scopes became %q: got %v, want %s", scopes, err, want)
		}
	}
}
