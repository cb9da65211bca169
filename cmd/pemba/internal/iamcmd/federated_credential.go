package iamcmd

import (
	"context"

	"github.com/spf13/cobra"
	workloadpb "github.com/yandex-cloud/go-genproto/yandex/cloud/iam/v1/workload"

	"github.com/pemba-authz/pemba/cmd/pemba/internal/cli"
)

func newFederatedCredentialCommand(env *cli.Env) *cobra.Command {
	return resourceGroup("federated-credential", "Manage federated credentials, which let workloads act as service accounts",
		newFederatedCredentialListCommand(env),
		newFederatedCredentialCreateCommand(env), newFederatedCredentialDeleteCommand(env))
}

var newFederatedCredentials = workloadpb.NewFederatedCredentialServiceClient

func newFederatedCredentialListCommand(env *cli.Env) *cobra.Command {
	return authenticatedCommand(env, arguments{accountArg}, &cobra.Command{Use: "list", Short: "List the federated credentials of a service account"},
		func(ctx context.Context, s *cli.Servers, args []string) error {
			return printRows(env.IO, "ID FEDERATION SUBJECT", func(token string) ([]*workloadpb.FederatedCredential, string, error) {
				r, err := newFederatedCredentials(s).List(ctx,
					&workloadpb.ListFederatedCredentialsRequest{ServiceAccountId: args[0], PageSize: pageSize, PageToken: token})
				return r.GetFederatedCredentials(), r.GetNextPageToken(), err
			}, func(k *workloadpb.FederatedCredential) []string {
				return []string{k.GetId(), k.GetFederationId(), k.GetExternalSubjectId()}
			})
		})
}

func newFederatedCredentialCreateCommand(env *cli.Env) *cobra.Command {
	var r workloadpb.CreateFederatedCredentialRequest
	cmd := authenticatedCommand(env, nil, &cobra.Command{
		Use:   "create --service-account ACCOUNT --workload-federation WORKLOAD-FEDERATION --external-subject TEXT",
		Short: "Let a workload act as a service account; print the ID of the credential",
		Long: `Let a workload act as a service account; print the ID of the credential. The external
subject is the claim "sub" of the workload's ID tokens. It must match exactly.`,
		Example: `  pemba iam federated-credential create --service-account ci --workload-federation github \
    --external-subject repo:acme/shop:ref:refs/heads/main`,
	}, func(ctx context.Context, s *cli.Servers, _ []string) error {
		op, err := callOperation(ctx, s, "creating the credential", newFederatedCredentials, workloadpb.FederatedCredentialServiceClient.Create, &r)
		return printCreated(env.IO, op, err, &workloadpb.FederatedCredential{})
	})
	accountArg.addFlag(cmd, &r.ServiceAccountId, "service-account", "the service %s")
	workloadFederationArg.addFlag(cmd, &r.FederationId, "workload-federation", "the %s whose issuer signs the tokens")
	cmd.Flags().StringVar(&r.ExternalSubjectId, "external-subject", "", "`TEXT` that identifies the workload at the issuer")
	return requireFlags(cmd, "service-account", "workload-federation", "external-subject")
}

func newFederatedCredentialDeleteCommand(env *cli.Env) *cobra.Command {
	return authenticatedCommand(env, arguments{textArg("ID")}, &cobra.Command{
		Use:   "delete",
		Short: "Delete a federated credential and invalidate the tokens created with it",
	}, func(ctx context.Context, s *cli.Servers, args []string) error {
		op, err := callOperation(ctx, s, "deleting the credential", newFederatedCredentials, workloadpb.FederatedCredentialServiceClient.Delete,
			&workloadpb.DeleteFederatedCredentialRequest{FederatedCredentialId: args[0]})
		return printOperation(env.IO, op, err)
	})
}
