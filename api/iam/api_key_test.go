package iam

import (
	"context"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	iamv1 "github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/fieldmaskpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	core "github.com/pemba-authz/pemba/iam"
	pb "github.com/pemba-authz/pemba/proto/pemba/iam/v1"
	"github.com/pemba-authz/pemba/test/harness"
)

func TestAPIKeys_Lifecycle(t *testing.T) {
	s := open(t)
	keys := iamv1.NewApiKeyServiceClient(s.conn)
	id, _ := s.account(t, "robot")
	until := timestamppb.New(time.Now().Add(time.Hour))
	made := harness.Must(keys.Create(s.ctx, &iamv1.CreateApiKeyRequest{ServiceAccountId: id, Description: "first", ExpiresAt: until}))
	key := made.GetApiKey()
	if key.GetServiceAccountId() != id || key.GetDescription() != "first" || key.GetCreatedAt() == nil || !key.GetExpiresAt().AsTime().Equal(until.AsTime()) {
		t.Errorf("made %v, want the fields of the request", key)
	}
	// If the response had no scopes, Terraform would plan to read them again in every run.
	if !slices.Contains(key.GetScopes(), "yc.monitoring.manage") {
		t.Errorf("got the scopes %q, want the default ones", key.GetScopes())
	}
	// Secret scanners recognize API keys by this pattern.
	if !regexp.MustCompile(`^AQVN[A-Za-z0-9_-]{35,38}$`).MatchString(made.GetSecret()) {
		t.Errorf("secret %s, want AQVN and 35 to 38 more characters", made.GetSecret())
	}
	op := harness.Must(keys.Update(s.ctx, &iamv1.UpdateApiKeyRequest{
		ApiKeyId: key.GetId(), Description: "second", UpdateMask: &fieldmaskpb.FieldMask{Paths: []string{"description", "expires_at"}},
	}))
	if got := response[*iamv1.ApiKey](t, op); got.GetDescription() != "second" || got.GetExpiresAt() != nil ||
		meta[*iamv1.UpdateApiKeyMetadata](t, op).GetApiKeyId() != key.GetId() {
		t.Errorf("updated to %v, want the description second", got)
	}
	if got := harness.Must(keys.Get(s.ctx, &iamv1.GetApiKeyRequest{ApiKeyId: key.GetId()})); got.GetMaskedSecret() != key.GetMaskedSecret() ||
		got.GetDescription() != "second" {
		t.Errorf("read %v, want the description second", got)
	}
	if got := harness.Must(keys.List(s.ctx, &iamv1.ListApiKeysRequest{ServiceAccountId: id})); len(got.GetApiKeys()) != 1 {
		t.Errorf("listed %v, want 1 key", got)
	}
	if got := harness.Must(keys.ListOperations(s.ctx, &iamv1.ListApiKeyOperationsRequest{ApiKeyId: key.GetId()})); len(got.GetOperations()) != 2 {
		t.Errorf("operations %v, want 2 operations", got)
	}
	op = harness.Must(keys.Delete(s.ctx, &iamv1.DeleteApiKeyRequest{ApiKeyId: key.GetId()}))
	response[*emptypb.Empty](t, op)
	_, err := keys.Get(s.ctx, &iamv1.GetApiKeyRequest{ApiKeyId: key.GetId()})
	rejected(t, err, "NotFound RESOURCE_NOT_FOUND")
}

func TestAPIKeys_CheckScopesAndExpiry(t *testing.T) {
	s := open(t)
	keys := iamv1.NewApiKeyServiceClient(s.conn)
	for _, r := range []*iamv1.CreateApiKeyRequest{
		{Scopes: []string{"none"}}, {Scope: "none"}, {ExpiresAt: timestamppb.New(time.Now().Add(-time.Hour))}, {ExpiresAt: &timestamppb.Timestamp{}},
	} {
		_, err := keys.Create(s.ctx, r)
		rejected(t, err, "InvalidArgument INVALID_FIELD")
	}
}

func TestAccess_AcceptsAPIKeys(t *testing.T) {
	s := openAdminSite(t)
	made := harness.Must(iamv1.NewApiKeyServiceClient(s.conn).Create(s.ctx, &iamv1.CreateApiKeyRequest{Scopes: []string{"yc.logging.write"}}))
	secret := made.GetSecret()
	caller := harness.Must(s.access.Authenticate(s.service, &pb.AuthenticateRequest{ApiKey: secret, Consistency: latestView()})).GetCaller()
	if caller.GetSubject().GetId() != s.AccountID || caller.GetKeyId() != made.GetApiKey().GetId() {
		t.Errorf("caller %v, want the owner and the ID of the key", caller)
	}
	path := []*pb.Resource{s.folder()}
	request := &pb.AuthorizeRequest{Identity: &pb.AuthorizeRequest_ApiKey{ApiKey: secret}, Permission: "logging.records.write", ResourcePath: path, Explain: true}
	if got := harness.Must(s.access.Authorize(s.service, request)); got.GetDecision() != allowed || got.GetMissingScope() != nil || got.GetGrant() == nil {
		t.Errorf("got %v, want allowed with a grant", got)
	}
	request.Permission = "logging.records.read"
	if got := harness.Must(s.access.Authorize(s.service, request)); got.GetDecision() != denied ||
		!slices.Equal(got.GetMissingScope().GetAnyOf(), []string{"pemba.services"}) {
		t.Errorf("got %v, want the missing scope pemba.services", got)
	}
	got := harness.Must(s.access.BatchAuthorize(s.service, &pb.BatchAuthorizeRequest{
		Identity: &pb.BatchAuthorizeRequest_ApiKey{ApiKey: secret}, Explain: true,
		Matrix: &pb.ActionMatrix{Permissions: []string{"logging.records.write", "viewer"}, ResourcePaths: []*pb.ResourcePath{{Resources: path}}},
	})).GetResults()
	if len(got) != 2 || got[0].GetDecision() != allowed || got[1].GetDecision() != denied || got[1].GetMissingScope() == nil {
		t.Errorf("got %v, want allowed, then denied with a missing scope", got)
	}
	for want, r := range map[string]*pb.AuthenticateRequest{
		"InvalidArgument INVALID_FIELD": {ApiKey: secret, IamToken: "t1.x.y"}, "Unauthenticated INVALID_CREDENTIALS/invalid_api_key": {ApiKey: "AQVN"},
	} {
		failed(t, errorOf(s.access.Authenticate(s.service, r)), want)
	}
	failed(t, errorOf(s.access.Authenticate(s.service, &pb.AuthenticateRequest{ApiKey: strings.Repeat("x", 257)})), "InvalidArgument INVALID_FIELD")
	failed(t, errorOf(s.access.Authorize(s.service, &pb.AuthorizeRequest{Identity: &pb.AuthorizeRequest_ApiKey{}, Permission: "viewer", ResourcePath: path})),
		"InvalidArgument MISSING_FIELD")
}

func TestEscalation_ByAPIKeys(t *testing.T) {
	w := openStage(t, false)
	keys := iamv1.NewApiKeyServiceClient(w.conn)
	_, editor := w.accountWith(t, "editor", roleGrant{"editor", w.organization()})
	_, user := w.accountWith(t, "user", roleGrant{"iam.serviceAccounts.user", accountResource(w.robot)})
	create := func(id string) func(context.Context) error {
		return func(ctx context.Context) error {
			return errorOf(keys.Create(ctx, &iamv1.CreateApiKeyRequest{ServiceAccountId: id}))
		}
	}
	until := timestamppb.New(time.Now().Add(time.Hour))
	owners := harness.Must(keys.Create(w.ctx, &iamv1.CreateApiKeyRequest{Scopes: []string{"yc.logging.write"}, ExpiresAt: until}))
	update := func(r *iamv1.UpdateApiKeyRequest, field string) func(context.Context) error {
		r.ApiKeyId, r.UpdateMask = owners.GetApiKey().GetId(), &fieldmaskpb.FieldMask{Paths: []string{field}}
		return func(ctx context.Context) error { return errorOf(keys.Update(ctx, r)) }
	}
	w.run(t, []attempt{
		{"an editor creates a key of an owner", create(w.AccountID), w.ctx, editor, core.OrganizationOwner, w.organization()},
		{"who may use an account creates a key of it", create(w.robot), editor, user, "iam.apiKeys.create", accountResource(w.robot)},
		{"an editor widens the scope of an owner's key", update(&iamv1.UpdateApiKeyRequest{Scopes: []string{"pemba.services"}}, "scopes"),
			w.ctx, editor, core.OrganizationOwner, w.organization()},
		{"an editor extends an owner's key", update(&iamv1.UpdateApiKeyRequest{}, "expires_at"), w.ctx, editor, core.OrganizationOwner, w.organization()},
		{"an editor deletes an owner's key", func(ctx context.Context) error {
			return errorOf(keys.Delete(ctx, &iamv1.DeleteApiKeyRequest{ApiKeyId: owners.GetApiKey().GetId()}))
		}, w.ctx, editor, core.CloudOwner, w.cloud()},
	})

	// A token obtained by impersonation can neither create an API key nor widen the scopes of one.
	mine := harness.Must(keys.Create(w.ctx, &iamv1.CreateApiKeyRequest{ServiceAccountId: w.robot, Scopes: []string{"yc.logging.write"}}))
	token := harness.Must(w.tokens.CreateForServiceAccount(w.ctx, &iamv1.CreateIamTokenForServiceAccountRequest{ServiceAccountId: w.robot}))
	harness.Must(w.bind(w.ctx, accountResource(w.robot), plusBinding("editor", "serviceAccount", w.robot)))
	robot := w.as(t, token.GetIamToken())
	rejected(t, create("")(robot), "PermissionDenied DELEGATION_NOT_ALLOWED/impersonation_chain")
	rejected(t, errorOf(keys.Update(robot, &iamv1.UpdateApiKeyRequest{ApiKeyId: mine.GetApiKey().GetId(), Scopes: []string{"pemba.services"}})),
		"PermissionDenied DELEGATION_NOT_ALLOWED/impersonation_chain")

	// The management API does not accept API keys under any authorization scheme.
	for _, scheme := range []string{"Api-Key ", "Bearer "} {
		ctx := metadata.AppendToOutgoingContext(deadline(t), "authorization", scheme+mine.GetSecret())
		if err := create("")(ctx); status.Code(err) != codes.Unauthenticated || !strings.Contains(err.Error(), "IAM token") {
			t.Errorf("%s: got %v, want Unauthenticated with a hint about IAM tokens", scheme, err)
		}
	}
}
