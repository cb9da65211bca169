package iam

import (
	"testing"

	"github.com/google/go-cmp/cmp"
	workloadv1 "github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1/workload"
	oidcv1 "github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1/workload/oidc"
	"google.golang.org/protobuf/testing/protocmp"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/pemba-authz/pemba/test/harness"
)

func TestWorkloadFederations_Lifecycle(t *testing.T) {
	s := open(t)
	federations, credentials := oidcv1.NewFederationServiceClient(s.conn), workloadv1.NewFederatedCredentialServiceClient(s.conn)
	op := harness.Must(federations.Create(s.ctx, &oidcv1.CreateFederationRequest{
		FolderId: s.FolderID, Name: "github", Description: "jobs", Labels: map[string]string{"team": "ops"}, Audiences: []string{"pemba"},
		Issuer: "https://token.actions.githubusercontent.com", JwksUrl: "https://token.actions.githubusercontent.com/.well-known/jwks",
	}))
	want := &oidcv1.Federation{
		Id: meta[*oidcv1.CreateFederationMetadata](t, op).GetFederationId(), FolderId: s.FolderID, CreatedAt: op.GetCreatedAt(), Name: "github", Description: "jobs",
		Labels: map[string]string{"team": "ops"}, Enabled: true, Audiences: []string{"pemba"},
		Issuer: "https://token.actions.githubusercontent.com", JwksUrl: "https://token.actions.githubusercontent.com/.well-known/jwks",
	}
	if diff := cmp.Diff(want, response[*oidcv1.Federation](t, op), protocmp.Transform()); diff != "" {
		t.Errorf("created (-want +got):\n%s", diff)
	}

	op = harness.Must(federations.Update(s.ctx,
		&oidcv1.UpdateFederationRequest{FederationId: want.GetId(), Disabled: true, Name: "ignored", UpdateMask: mask("disabled")}))
	want.Enabled = false
	response[*oidcv1.Federation](t, op)
	if diff := cmp.Diff(want, harness.Must(federations.Get(s.ctx, &oidcv1.GetFederationRequest{FederationId: want.GetId()})), protocmp.Transform()); diff != "" {
		t.Errorf("updated (-want +got):\n%s", diff)
	}
	if got := harness.Must(federations.List(s.ctx, &oidcv1.ListFederationsRequest{FolderId: s.FolderID})); len(got.GetFederations()) != 1 {
		t.Errorf("listed %v, want 1 federation", got)
	}

	robot, _ := s.account(t, "robot")
	link := &workloadv1.CreateFederatedCredentialRequest{
		ServiceAccountId: robot, FederationId: want.GetId(), ExternalSubjectId: "repo:acme/shop:ref:refs/heads/main",
	}
	op = harness.Must(credentials.Create(s.ctx, link))
	made := &workloadv1.FederatedCredential{
		Id: meta[*workloadv1.CreateFederatedCredentialMetadata](t, op).GetFederatedCredentialId(), ServiceAccountId: robot, FederationId: want.GetId(),
		ExternalSubjectId: link.GetExternalSubjectId(), CreatedAt: op.GetCreatedAt(),
	}
	if diff := cmp.Diff(made, response[*workloadv1.FederatedCredential](t, op), protocmp.Transform()); diff != "" {
		t.Errorf("linked (-want +got):\n%s", diff)
	}

	if diff := cmp.Diff(made, harness.Must(credentials.Get(s.ctx, &workloadv1.GetFederatedCredentialRequest{FederatedCredentialId: made.GetId()})),
		protocmp.Transform()); diff != "" {
		t.Errorf("read (-want +got):\n%s", diff)
	}
	if got := harness.Must(credentials.List(s.ctx,
		&workloadv1.ListFederatedCredentialsRequest{ServiceAccountId: robot})); len(got.GetFederatedCredentials()) != 1 {
		t.Errorf("listed %v, want 1 credential", got)
	}

	_, err := credentials.Create(s.ctx, link)
	rejected(t, err, "AlreadyExists RESOURCE_ALREADY_EXISTS")

	response[*emptypb.Empty](t, harness.Must(credentials.Delete(s.ctx, &workloadv1.DeleteFederatedCredentialRequest{FederatedCredentialId: made.GetId()})))
	_, err = credentials.Get(s.ctx, &workloadv1.GetFederatedCredentialRequest{FederatedCredentialId: made.GetId()})
	rejected(t, err, "NotFound RESOURCE_NOT_FOUND")

	response[*emptypb.Empty](t, harness.Must(federations.Delete(s.ctx, &oidcv1.DeleteFederationRequest{FederationId: want.GetId()})))
	_, err = federations.Get(s.ctx, &oidcv1.GetFederationRequest{FederationId: want.GetId()})
	rejected(t, err, "NotFound RESOURCE_NOT_FOUND")
}
