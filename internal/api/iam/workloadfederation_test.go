package iam

import (
	"testing"

	"github.com/google/go-cmp/cmp"
	workloadv1 "github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1/workload"
	oidcv1 "github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1/workload/oidc"
	"google.golang.org/protobuf/testing/protocmp"
	"google.golang.org/protobuf/types/known/emptypb"
)

func TestWorkloadFederations_Lifecycle(t *testing.T) {
	s := open(t)
	federations, credentials := oidcv1.NewFederationServiceClient(s.conn), workloadv1.NewFederatedCredentialServiceClient(s.conn)
	op := must(federations.Create(s.ctx, &oidcv1.CreateFederationRequest{
		FolderId: s.FolderID, Name: "github", Description: "jobs", Labels: map[string]string{"team": "ops"}, Audiences: []string{"pemba"},
		Issuer: "https://token.actions.githubusercontent.com", JwksUrl: "https://token.actions.githubusercontent.com/.well-known/jwks",
	}))(t)
	want := &oidcv1.Federation{
		Id: meta[*oidcv1.CreateFederationMetadata](t, op).GetFederationId(), FolderId: s.FolderID, CreatedAt: op.GetCreatedAt(), Name: "github", Description: "jobs",
		Labels: map[string]string{"team": "ops"}, Enabled: true, Audiences: []string{"pemba"},
		Issuer: "https://token.actions.githubusercontent.com", JwksUrl: "https://token.actions.githubusercontent.com/.well-known/jwks",
	}
	if diff := cmp.Diff(want, response[*oidcv1.Federation](t, op), protocmp.Transform()); diff != "" {
		t.Errorf("created (-want +got):\n%s", diff)
	}
	op = must(federations.Update(s.ctx,
		&oidcv1.UpdateFederationRequest{FederationId: want.GetId(), Disabled: true, Name: "ignored", UpdateMask: mask("disabled")}))(t)
	want.Enabled = false
	response[*oidcv1.Federation](t, op)
	if diff := cmp.Diff(want, must(federations.Get(s.ctx, &oidcv1.GetFederationRequest{FederationId: want.GetId()}))(t), protocmp.Transform()); diff != "" {
		t.Errorf("updated (-want +got):\n%s", diff)
	}
	if got := must(federations.List(s.ctx, &oidcv1.ListFederationsRequest{FolderId: s.FolderID}))(t); len(got.GetFederations()) != 1 {
		t.Errorf("listed %v, want 1 federation", got)
	}

	robot, _ := s.account(t, "robot")
	link := &workloadv1.CreateFederatedCredentialRequest{
		ServiceAccountId: robot, FederationId: want.GetId(), ExternalSubjectId: "repo:acme/shop:ref:refs/heads/main",
	}
	op = must(credentials.Create(s.ctx, link))(t)
	made := &workloadv1.FederatedCredential{
		Id: meta[*workloadv1.CreateFederatedCredentialMetadata](t, op).GetFederatedCredentialId(), ServiceAccountId: robot, FederationId: want.GetId(),
		ExternalSubjectId: link.GetExternalSubjectId(), CreatedAt: op.GetCreatedAt(),
	}
	if diff := cmp.Diff(made, response[*workloadv1.FederatedCredential](t, op), protocmp.Transform()); diff != "" {
		t.Errorf("linked (-want +got):\n%s", diff)
	}
	if diff := cmp.Diff(made, must(credentials.Get(s.ctx, &workloadv1.GetFederatedCredentialRequest{FederatedCredentialId: made.GetId()}))(t),
		protocmp.Transform()); diff != "" {
		t.Errorf("read (-want +got):\n%s", diff)
	}
	if got := must(credentials.List(s.ctx, &workloadv1.ListFederatedCredentialsRequest{ServiceAccountId: robot}))(t); len(got.GetFederatedCredentials()) != 1 {
		t.Errorf("listed %v, want 1 credential", got)
	}
	_, err := credentials.Create(s.ctx, link)
	refused(t, err, "AlreadyExists RESOURCE_EXISTS")
	response[*emptypb.Empty](t, must(credentials.Delete(s.ctx, &workloadv1.DeleteFederatedCredentialRequest{FederatedCredentialId: made.GetId()}))(t))
	_, err = credentials.Get(s.ctx, &workloadv1.GetFederatedCredentialRequest{FederatedCredentialId: made.GetId()})
	refused(t, err, "NotFound RESOURCE_NOT_FOUND")
	response[*emptypb.Empty](t, must(federations.Delete(s.ctx, &oidcv1.DeleteFederationRequest{FederationId: want.GetId()}))(t))
	_, err = federations.Get(s.ctx, &oidcv1.GetFederationRequest{FederationId: want.GetId()})
	refused(t, err, "NotFound RESOURCE_NOT_FOUND")
}
