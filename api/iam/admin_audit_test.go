package iam

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	iamv1 "github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1"
	"github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1/awscompatibility"
	resv1 "github.com/yandex-cloud/go-genproto/yandex/cloud/resourcemanager/v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/pemba-authz/pemba/audit"
	core "github.com/pemba-authz/pemba/iam"
	pb "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
	"github.com/pemba-authz/pemba/test/harness"
)

// wantRecorded fails the test unless the audit trail records a call that was rejected because the caller
// lacked the given permission on the given resource.
func (s *stage) wantRecorded(t *testing.T, permission string, on *pb.Resource) {
	t.Helper()
	page, err := s.engine.Audit(t.Context(), audit.Query{Limit: 1, Match: func(r *audit.Record) bool {
		var e core.Event
		return r.Kind == audit.Rejected && strings.Contains(r.Message, permission) && json.Unmarshal(r.Event, &e) == nil &&
			len(e.Path) > 0 && e.Path[0] == coreResource(on)
	}})
	if err != nil || len(page.Records) != 1 {
		t.Errorf("the refusal is not in the audit trail: %v", err)
	}
}

// auditEvents returns the audit events on a resource that the caller in ctx can see, as JSON objects.
func (s *stage) auditEvents(t *testing.T, ctx context.Context, on *pb.Resource) []map[string]any {
	t.Helper()
	var all []map[string]any
	for r := (&pb.ListAuditEventsRequest{Resource: on}); ; {
		page := harness.Must(s.admin.ListAuditEvents(ctx, r))
		if !page.GetComplete() {
			t.Errorf("got an incomplete page without the nodes %v, want a complete one", page.GetUnreachableNodeIds())
		}
		for _, e := range page.GetEvents() {
			text, err := protojson.MarshalOptions{UseProtoNames: true}.Marshal(e)
			if err != nil {
				t.Fatal(err)
			}
			var fields map[string]any
			if err := json.Unmarshal(text, &fields); err != nil {
				t.Fatal(err)
			}
			all = append(all, fields)
		}
		r.PageToken = page.GetNextPageToken()
		if r.PageToken == "" {
			return all
		}
	}
}

func TestListAuditEvents_HasTheVendorsForm(t *testing.T) {
	w := openStage(t, false)
	ctx := metadata.AppendToOutgoingContext(w.ctx, "x-request-id", "request-1")
	op := harness.Must(w.accounts.Create(ctx, &iamv1.CreateServiceAccountRequest{FolderId: w.FolderID, Name: "painter", Labels: map[string]string{"a": "b"}}))
	id := response[*iamv1.ServiceAccount](t, op).GetId()
	all := w.auditEvents(t, w.ctx, accountResource(id))
	if len(all) != 1 {
		t.Fatalf("got %d events, want 1", len(all))
	}
	got := all[0]
	for _, varies := range []struct{ in, field string }{
		{"", "event_id"}, {"", "event_time"}, {"request_metadata", "user_agent"}, {"token_info", "iam_token_id"},
	} {
		of := got
		if varies.in == "request_metadata" {
			of = got[varies.in].(map[string]any)
		} else if varies.in != "" {
			of = got["authentication"].(map[string]any)[varies.in].(map[string]any)
		}
		if text, _ := of[varies.field].(string); text == "" {
			t.Errorf("%s is missing", varies.field)
		}
		delete(of, varies.field)
	}
	resource := func(kind, id, name string) any {
		return map[string]any{"resource_type": kind, "resource_id": id, "resource_name": name}
	}
	want := map[string]any{
		"event_source": "iam", "event_type": "yandex.cloud.audit.iam.CreateServiceAccount", "event_status": "DONE",
		"authentication": map[string]any{"authenticated": true, "subject_type": "SERVICE_ACCOUNT", "subject_id": w.AccountID, "subject_name": "default",
			"token_info": map[string]any{"key_id": w.KeyID}},
		"authorization": map[string]any{"authorized": true},
		"resource_metadata": map[string]any{"path": []any{
			resource("organization-manager.organization", w.OrganizationID, "default"), resource("resource-manager.cloud", w.CloudID, "default"),
			resource("resource-manager.folder", w.FolderID, "default"), resource("iam.serviceAccount", id, "painter"),
		}},
		"request_metadata":   map[string]any{"remote_address": "127.0.0.1", "request_id": "request-1"},
		"details":            map[string]any{"service_account_id": id, "service_account_name": "painter"},
		"request_parameters": map[string]any{"folder_id": w.FolderID, "name": "painter", "labels": map[string]any{"a": "b"}},
		"response":           map[string]any{"operation_id": op.GetId()},
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("-want +got:\n%s", diff)
	}
}

// When a service passes along a revoked IAM token, the call is rejected, and the audit event names the
// token's subject.
func TestListAuditEvents_NamesTheSubjectOfARevokedToken(t *testing.T) {
	w := openStage(t, false)
	token := w.token(t, w.newKey(t, w.robot))
	harness.Must(w.tokens.Revoke(t.Context(), &iamv1.RevokeIamTokenRequest{IamToken: token}))
	for range 2 {
		rejected(t, errorOf(w.folders.Get(w.as(t, token), &resv1.GetFolderRequest{FolderId: w.FolderID})), "Unauthenticated IAM_TOKEN_REVOKED/iam_token")
	}
	all := w.auditEvents(t, w.ctx, accountResource(w.robot))
	e := all[len(all)-1]
	who, _ := e["authentication"].(map[string]any)
	if e["event_type"] != "yandex.cloud.audit.resourcemanager.GetFolder" || e["event_status"] != "ERROR" ||
		who["authenticated"] != false || who["subject_id"] != w.robot || !strings.Contains(fmt.Sprint(e["error"]), "IAM_TOKEN_REVOKED") {
		t.Errorf("got %v, want an unauthenticated event of the robot with IAM_TOKEN_REVOKED", e)
	}
}

func TestListAuditEvents_NamesACallWithAnInvalidHeader(t *testing.T) {
	w := openStage(t, false)
	ctx := metadata.AppendToOutgoingContext(deadline(t), "authorization", "")
	rejected(t, errorOf(w.folders.Get(ctx, &resv1.GetFolderRequest{FolderId: w.FolderID})), "Unauthenticated MISSING_IAM_TOKEN/malformed_header")
	all := w.auditEvents(t, w.ctx, w.organization())
	if got, want := all[len(all)-1]["event_type"], "yandex.cloud.audit.resourcemanager.GetFolder"; got != want {
		t.Errorf("got the event type %q, want %q", got, want)
	}
}

func TestListAuditEvents_OfAnotherOrganizationAreRejected(t *testing.T) {
	w := openStage(t, false)
	there := w.neighbor(t)
	w.run(t, []attempt{
		{"an owner reads the events of another organization", func(ctx context.Context) error {
			return errorOf(w.admin.ListAuditEvents(ctx, &pb.ListAuditEventsRequest{Resource: w.organization()}))
		}, w.ctx, there.ctx, "audit-trails.events.list", w.organization()},
	})
	for _, e := range w.auditEvents(t, there.ctx, nil) {
		if text := fmt.Sprint(e["resource_metadata"]); strings.Contains(text, w.OrganizationID) {
			t.Errorf("got %v, want an event that does not name the organization", e)
		}
	}
}

func TestAuditTrail_HasEscalations(t *testing.T) {
	w := openStage(t, false)
	service, ctx := w.computeRegistrar(t, "service")
	limit := int64(1)
	w.run(t, []attempt{
		{"sets a quota", func(ctx context.Context) error {
			return errorOf(w.admin.SetQuotaLimit(ctx, &pb.SetQuotaLimitRequest{Resource: w.cloud(), QuotaId: "resource-manager.folders.count", Limit: &limit}))
		}, w.ctx, w.robotContext, core.OrganizationOwner, w.organization()},
		{"creates a cloud, as pemba iam apply does", func(ctx context.Context) error {
			return errorOf(w.clouds.Create(ctx, &resv1.CreateCloudRequest{OrganizationId: w.OrganizationID, Name: "mine"}))
		}, w.ctx, w.robotContext, clouds + "create", w.organization()},
	})
	// The service passes along the token of a user who may not use the account. Later that token is
	// revoked.
	user := w.token(t, w.newKey(t, w.robot))
	r := &pb.RegisterResourceRequest{Resource: resource("compute.instanceGroup", "web"), Parent: w.folder(), ServiceAccountId: w.AccountID, UserIamToken: user}
	wantDenied(t, errorOf(w.admin.RegisterResource(ctx, r)), accounts+"use", accountResource(w.AccountID))
	w.wantRecorded(t, accounts+"use", accountResource(w.AccountID))
	harness.Must(w.tokens.Revoke(t.Context(), &iamv1.RevokeIamTokenRequest{IamToken: user}))
	rejected(t, errorOf(w.admin.RegisterResource(ctx, r)), "Unauthenticated IAM_TOKEN_REVOKED/iam_token")
	all := w.auditEvents(t, w.ctx, accountResource(service))
	e := all[len(all)-1]
	if text := fmt.Sprint(e["error"], e["details"]); e["event_type"] != "yandex.cloud.audit.iam.RegisterResource" ||
		!strings.Contains(text, "IAM_TOKEN_REVOKED") || !strings.Contains(text, "on_behalf_of:map[subject_id:"+w.robot) {
		t.Errorf("got %v, want IAM_TOKEN_REVOKED on behalf of the robot", e)
	}
}

// Neither the stored audit trail nor the events built from it may contain a credential.
func TestAuditTrail_HasNoSecrets(t *testing.T) {
	w := openStage(t, false)
	private, public := sharedKey()
	key := harness.Must(w.keys.Create(w.ctx, &iamv1.CreateKeyRequest{ServiceAccountId: w.robot}))
	apiKey := harness.Must(iamv1.NewApiKeyServiceClient(w.conn).Create(w.ctx, &iamv1.CreateApiKeyRequest{ServiceAccountId: w.robot}))
	accessKey := harness.Must(awscompatibility.NewAccessKeyServiceClient(w.conn).Create(w.ctx, &awscompatibility.CreateAccessKeyRequest{
		ServiceAccountId: w.robot,
	}))
	token := w.token(t, w.newKey(t, w.robot))
	harness.Must(w.tokens.Revoke(w.ctx, &iamv1.RevokeIamTokenRequest{IamToken: token}))
	_ = errorOf(w.folders.Get(w.as(t, token), &resv1.GetFolderRequest{FolderId: w.FolderID}))                  // rejected
	_ = errorOf(w.folders.Get(w.as(t, apiKey.GetSecret()), &resv1.GetFolderRequest{FolderId: w.FolderID}))     // rejected
	_ = errorOf(w.tokens.Revoke(w.ctx, &iamv1.RevokeIamTokenRequest{IamToken: "t1." + accessKey.GetSecret()})) // rejected
	harness.Must(w.admin.RotateSigningKey(w.ctx, &pb.RotateSigningKeyRequest{}))
	page, err := w.engine.Audit(t.Context(), audit.Query{})
	if err != nil || !page.End {
		t.Fatal(page, err)
	}
	var trail strings.Builder
	for _, r := range page.Records {
		fmt.Fprintf(&trail, "%+v %s\n", r, r.Event)
		var e core.Event
		if json.Unmarshal(r.Event, &e) == nil {
			trail.Write(e.Parameters)
		}
	}
	text, err := json.Marshal(w.auditEvents(t, w.ctx, nil))
	if err != nil {
		t.Fatal(err)
	}
	trail.Write(text)
	line := func(pem string) string { return strings.Split(pem, "\n")[2] }
	for name, secret := range map[string]string{
		"private key": line(key.GetPrivateKey()), "public key": line(key.GetKey().GetPublicKey()), "own private key": line(private), "own public key": line(public),
		"API key": apiKey.GetSecret(), "access key": accessKey.GetSecret(), "IAM token": strings.Split(token, ".")[2],
		"owner's IAM token": strings.Split(w.token(t, w.key), ".")[2],
		"server key":        serviceKey, "sealed secrets": `"sealed"`,
	} {
		if len(secret) < 8 || strings.Contains(trail.String(), secret) {
			t.Errorf("%s: the trail contains %q", name, secret)
		}
	}
	if !strings.Contains(trail.String(), apiKey.GetApiKey().GetId()) {
		t.Error("the trail lacks the ID of the API key")
	}
}

// A failed login appears among the audit events of its federation.
func TestTokenHandler_RecordsRejectedLogins(t *testing.T) {
	w := openTokens(t)
	for reason, change := range map[string]url.Values{
		"INVALID_ID_TOKEN":    {"subject_token": {w.idToken(map[string]any{"sub": "stranger"})}},
		"INVALID_CREDENTIALS": {"grant_type": {grantRefresh}, "refresh_token": {"rt1.x"}},
	} {
		if status, reply := w.post(t, w.exchange(change).Encode()); status != http.StatusBadRequest {
			t.Fatal(status, reply)
		}
		page, err := w.iam.Events(t.Context(), &core.Call{Token: w.token(t, w.key)}, core.EventQuery{})
		if err != nil {
			t.Fatal(err)
		}
		e := page.Events[len(page.Events)-1]
		isThere := e.Path[0] == core.Resource{Kind: core.FederationKind, ID: w.federation}
		if e.Type() != "yandex.cloud.audit.iam.credential.CreateRefreshTokenForSubject" || e.Record.Reason != reason || isThere != (reason == "INVALID_ID_TOKEN") {
			t.Errorf("%s: got %+v %+v, want a refused login with that reason", reason, e, e.Record)
		}
	}
}
